//! The command line, the client examples and the documented procedures, against real clusters.

mod access_writes;
mod approvals;
mod bootstrap;
mod cluster_status;
mod command_line;
mod console;
mod doctor;
mod drill;
mod examples;
mod file_forms;
mod files;
mod first_use;
mod operations;
mod other_languages;
mod pitfalls;
mod python_client;
mod slow_databases;
mod slow_demo;
mod slow_year;
mod terraform;
mod tutorial;
