//! Tests of the client over real TLS, against fake nodes that die, stall, misbehave and move.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test, in helpers too")]

mod certificates;
mod data_keys;
mod failover;
mod fake;
mod health;
mod incarnation;
#[path = "../../../../tests/release/0.5.0/client.rs"]
mod release_0_5_0;
mod retries;
mod routing;
mod streams;
mod verdicts;
mod zone_loss;
