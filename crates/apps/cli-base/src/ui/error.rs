//! The parts of an error that decide its hint and its exit code.

use std::fmt;

/// How a caller gets a certificate.
pub const NEW_CERTIFICATE: &str = "an admin can issue a new certificate with `twinkeep \
                                          access issue-certificate`. If no admin is left, see \
                                          `twinkeep recover admin-order --help`";

/// An error context: what failed, and a hint that only the call site knows.
#[derive(Debug, Clone, Copy)]
pub struct Advice {
    /// What failed.
    pub what: &'static str,
    /// What to try next.
    pub hint: &'static str,
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.what)
    }
}

/// A usage error that the argument parser cannot detect.
#[derive(Debug)]
pub struct Usage(pub String);

impl std::error::Error for Usage {}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
