//! The local machine: files, signals, sockets and other programs.

pub(crate) mod admin_socket;
pub(crate) mod backup;
pub(crate) mod draft;
pub(crate) mod interrupt;
pub(crate) mod private;
pub(crate) mod programs;
pub(crate) mod work_dir;
