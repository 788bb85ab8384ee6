//! `twinkeep dev` and `twinkeep drill`: a development cluster on this machine, and failure drills
//! against it.

#[macro_use(eprintln)]
extern crate twinkeep_cli_base;

mod cluster;
mod drill;
mod layout;

pub use cluster::Dev;
pub use cluster::load::{Application, Call, write_pause};
pub use cluster::loss::end_backoff;
pub use cluster::sync_fault::SyncFault;
pub use drill::{Drill, HealthCheck, ZoneLoss};
pub use layout::{CONSOLE_SOCKET, DevNode, Layout};

#[cfg(test)]
mod tests {
    use twinkeep_testkit::layers::assert_layered;

    #[test]
    fn imports_point_to_lower_layers() {
        assert_layered(
            concat!(env!("CARGO_MANIFEST_DIR"), "/src"),
            &[&["layout"], &["cluster"], &["drill"]],
        );
    }
}
