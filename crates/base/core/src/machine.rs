//! The host status that a witness reports to its peers, because it serves no callers itself.

/// A node's disk and certificate status. It is self-reported, and is only shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// How many syncs of the log the next field is about.
    pub log_syncs: u64,
    /// The time that 99 of 100 of them took at most, in microseconds.
    pub log_sync_p99_us: u64,
    /// Size of the file system under its data, in bytes; 0 if it does not know.
    pub disk_size_bytes: u64,
    /// Free room there, in bytes.
    pub disk_free_bytes: u64,
    /// Last second of the validity of its node certificate, unix seconds.
    pub certificate_end_unix_s: u64,
}
