//! Parses and validates input: request fields, page tokens, JWTs and policy documents. Nothing here
//! does I/O.

pub mod aws_policy;
pub mod checksum;
pub mod database_credential;
pub mod field;
pub mod jwt;
pub mod login_token;
pub mod page_token;
pub mod policy_document;
pub mod policy_line;
pub mod reference;
pub mod secret_json;
pub mod secret_metadata;
pub mod wire;
