//! The local machine: files, signals, sockets and other programs.

pub(crate) mod draft;

pub(crate) use twinkeep_cli_base::system::{admin_socket, backup, interrupt, private, programs};
