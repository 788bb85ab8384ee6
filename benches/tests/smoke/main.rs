//! Short runs of each benchmark program.

mod failover;
mod learners;
mod quick;
mod scale;
