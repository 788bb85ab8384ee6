//! The command line, the client examples and the documented procedures, against real clusters.

mod cluster_status;
mod command_line;
mod doctor;
mod drill;
mod examples;
mod files;
mod operations;
mod other_languages;
mod pitfalls;
