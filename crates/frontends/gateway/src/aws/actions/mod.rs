//! The translation of each action.

mod aliases;
mod data_keys;
mod encrypt;
mod grants;
mod import;
mod import_token;
mod keys;
mod metadata;
mod policies;
mod rotation;
mod shared_secrets;
mod sign;
pub(super) mod table;
mod tags;
mod values;

use super::error::{Code, Error, Reply, revoked};
use super::params::{Params, invalid, missing};
use super::session::Session;
