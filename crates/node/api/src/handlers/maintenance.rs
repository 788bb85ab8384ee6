//! The parts of the handlers that background jobs run too. They authorize nobody.

pub use super::backup_chain::{current_head, folder, has_snapshot, is_usable, newest_snapshot};
pub use super::bucket::stored as stored_bucket;
pub use super::cluster::expiring::{EXPIRING_KINDS, refresh_expiring};
pub use super::cluster::expiry::{Expiry, expiry, find_admins};
pub use super::databases::load as load_connection;
pub use super::dependencies::Dependencies;
pub use super::hsm::sweep_orphans;
pub use super::instances::{exchange_reports, renewed, show_metrics};
pub use super::keys::{
    held_by_secrets, is_exposed, prepare_rotation, rotate_exposed_secret_keys, rotate_if_exposed,
};
pub use super::material::random_id;
pub use super::objects::{EncryptionCounter, ObjectFactory, Pending, WORK_MAX, propose};
pub use super::secrets::{
    ROTATION_PROBLEMS, RotationTarget, SecretValues, connect_with_either, generate_password,
    is_clone, rotations_until, scan_rotations, unusable,
};
