//! Everything that a release stored opens with this code. `scripts/release-fixture` wrote the
//! fixtures.

mod backups;
mod ceremonies;
mod clients;
mod data_folders;
mod fixture;
mod host;
mod migration;
mod samples;
