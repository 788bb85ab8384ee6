//! Parses and validates input: request fields, page tokens, JWTs and policy documents. Nothing here
//! does I/O.

pub mod aws_policy;
pub(crate) mod checksum;
pub mod database_credential;
pub(crate) mod field;
pub mod jwt;
pub mod page_token;
pub mod policy_document;
pub mod policy_line;
pub(crate) mod reference;
pub(crate) mod secret_metadata;
pub(crate) mod wire;
