//! What is compared with what.

mod agent;
pub(crate) mod alibaba_openapi;
mod audit;
mod aws;
mod batch;
mod builds;
mod callers;
mod console;
mod control;
mod external;
mod fairness;
pub(crate) mod footprint;
mod front_ends;
mod groups;
mod hotpath;
mod instance_api;
mod instances;
pub(crate) mod key_count;
mod library;
mod overload;
mod peers;
mod production;
pub(crate) mod requests;
mod secrets;
mod sign;
mod stream;
mod unary;
mod variants;
mod vault;
pub(crate) mod wide;

use std::time::Duration;

use futures::future::LocalBoxFuture;

use crate::bench::Bench;

/// One comparison, or several of a kind.
pub(crate) struct Cell {
    /// Its name, for `--only`.
    pub(crate) name: &'static str,
    /// What it does, in a line.
    pub(crate) what: &'static str,
    /// Measures, and adds figures to the report.
    pub(crate) run: for<'a> fn(&'a mut Bench) -> LocalBoxFuture<'a, anyhow::Result<()>>,
}

impl Cell {
    /// Returns the time after which the cell is considered stuck.
    pub(crate) fn time_limit(&self) -> Duration {
        Duration::from_mins(if self.name == "million" { 90 } else { 20 })
    }
}

/// Names each cell with its module's function.
macro_rules! cells {
    ($($name:literal $what:literal $run:path;)*) => {
        /// All cells in the order in which they run.
        pub(crate) const ALL: &[Cell] =
            &[$(Cell { name: $name, what: $what, run: |bench| Box::pin($run(bench)) }),*];
    };
}

cells! {
    "unary" "Encrypt of 1 KiB, 64 in flight, beside the unary echo" unary::gate;
    "grid" "Encrypt and Decrypt by size and calls in flight, beside the unary echo" unary::grid;
    "variants" "the echo with the node's allocator and runtime, beside the echo" variants::run;
    "follower" "Encrypt at a follower, beside the leader" unary::follower;
    "front-ends" "Encrypt by alias and as JSON, beside gRPC by key id" front_ends::run;
    "http1" "Encrypt over HTTP/1.1 through each front end, beside unary gRPC" front_ends::http1;
    "instance-api"
        "Encrypt over Alibaba Cloud's instance API, beside RSA verification and an empty HTTPS call"
        instance_api::run;
    "openapi" "Encrypt over Alibaba's OpenAPI, beside unary gRPC" alibaba_openapi::run;
    "compat-aws" "Encrypt over the AWS KMS API, beside unary gRPC" aws::run;
    "compat-vault" "transit encrypt and KV read over the Vault API, beside Vault with file audit"
        vault::same_api;
    "wide" "every frequent operation through every interface, beside Vault on Raft storage"
        wide::run;
    "logins"
        "AppRole logins beside Vault with file audit, and calls with short-lived and stored tokens"
        vault::logins;
    "stream" "one bidirectional stream" stream::run;
    "batch" "batches of 100 × 32 B beside the bare envelope" batch::run;
    "sign" "signatures and data keys, beside the bare library" sign::run;
    "ml-dsa" "ML-DSA-65 signatures on the stream, beside the bare library" stream::ml_dsa;
    "library" "Encrypt through the client library" library::run;
    "peers" "other key management on the same core" peers::run;
    "vault" "Encrypt beside Vault's transit engine, with and without its file audit" vault::run;
    "createkey" "CreateKey on five nodes beside etcd's put on three and five" control::run;
    "overload" "three times the capacity, in an open loop" overload::run;
    "fairness" "Encrypt beside a caller who signs with RSA-4096" fairness::run;
    "instances" "enabling, quotas, 1,000 instances and DNS failover, on a second cluster"
        instances::run;
    "audit" "the memory of delivery, bytes of a stored record, search" audit::run;
    "production" "Encrypt with a bearer token, a policy and audit delivery, on a second cluster"
        production::run;
    "groups" "Encrypt with a JWT that lists 200 groups, on a second cluster" groups::run;
    "external" "Encrypt with an external key, beside its 5 ms proxy, on a second cluster"
        external::run;
    "secrets"
        "reading one of 100,000 secrets, and the cost of policies and JWTs, on a second cluster"
        secrets::run;
    "console" "the console's key list with 100,000 keys beside 1,000, on a second cluster"
        console::run;
    "agent" "Encrypt through the agent, beside a node and with a silent zone, on a second cluster"
        agent::run;
    "key-count" "Encrypt over 100,000 keys beside 1,000, on a second cluster" key_count::spread;
    "hotpath" "system calls and context switches of one Encrypt" hotpath::run;
    "against" "the main calls, beside the build that --against names" builds::against;
    "instructions" "instructions and allocations per call under callgrind, also of that build"
        builds::instructions;
    "footprint" "start, memory, memory of a connection" footprint::run;
    "million" "memory and restart with 1,000,000 keys, on a second cluster" key_count::million;
}
