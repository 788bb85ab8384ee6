//! Features of a cluster of real processes, through its public API.

mod admin_recovery;
mod admission;
mod ceremony;
mod certificates;
mod clocks;
mod health;
mod hosts;
mod hsm;
mod import;
mod json_api;
mod leadership;
mod lifecycle;
mod membership;
mod observability;
mod read_your_writes;
mod refusals;
mod release;
mod rotation;
mod secrets;
mod snapshot;
mod threads;
mod topologies;
mod traces;
mod versions;
