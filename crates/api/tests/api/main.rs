//! The API over ports in memory, called through real gRPC on loopback.

#![expect(clippy::unwrap_used, reason = "an unwrap that fails is a test that fails")]

mod access;
mod aliases;
mod audit;
mod audit_changes;
mod batch;
mod cluster;
mod crypto;
mod ground;
mod json;
mod keys;
mod layers;
mod lifecycle;
mod limits;
mod node;
mod permissions;
mod reasons;
mod rotation;
mod scopes;
mod stale;
mod stream;
