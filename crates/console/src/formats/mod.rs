//! Files that users give to both the CLI and the console, so that both accept the same ones.

pub mod jwt_rules;
pub mod key_material;
pub mod unseal_secret;
