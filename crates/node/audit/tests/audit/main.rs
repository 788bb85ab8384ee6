//! The audit log on real disks and in processes that are killed.

mod full_disk;
mod gaps;
mod kill;
mod support;
