//! The configuration file, whose format the client library defines.

pub(crate) use twinkeep_client::contexts::{Config, DEFAULT, DEV, Endpoint, File, check_name};

pub(crate) use twinkeep_ops::caller_files::builder;
