//! The progress of a root key rotation.

use std::fmt;

use serde::Serialize;
use twinkeep_client::v1;

/// The progress of the re-wrap after a root key rotation.
#[derive(Clone, Debug, Serialize)]
pub struct Rewrap {
    done: u64,
    left: Option<u64>,
}

impl From<v1::RewrapProgress> for Rewrap {
    fn from(progress: v1::RewrapProgress) -> Self {
        Self { done: progress.done, left: progress.left }
    }
}

impl fmt::Display for Rewrap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.left {
            Some(left) => write!(f, "{} records done, {left} left", self.done),
            None => f.write_str("counting the records"),
        }
    }
}
