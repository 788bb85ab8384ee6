//! The local machine: files, signals, sockets and other programs.

pub mod admin_socket;
pub mod backup;
pub mod console_socket;
pub mod interrupt;
pub mod private;
pub mod programs;
