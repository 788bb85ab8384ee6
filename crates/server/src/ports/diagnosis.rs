//! Diagnostics of the node's machine and of its peers, for `twinkeep doctor`.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::sleep;
use twinkeep_core::clock::Clock;
use twinkeep_core::id::NodeId;
use twinkeep_core::machine::Machine;
use twinkeep_core::record::ClusterRecord;
use twinkeep_pipeline::ports::{Certificate, Diagnosis, PeerDiagnosis};
use twinkeep_pki::Credential;
use twinkeep_raft::Node;
use twinkeep_raft::timing::HEARTBEAT;
use twinkeep_storage::LogDb;

use crate::config::{Config, DoctorConfig};
use crate::telemetry::Disk;

/// How often a witness samples its machine.
const MACHINE_INTERVAL: Duration = Duration::from_secs(2);
/// How the path of the recovery directory of `twinkeep setup` ends.
const SETUP_RECOVERY: &str = "setup/recovery";

/// The sources of a node's diagnosis.
pub(crate) struct Diagnostics {
    /// The Raft log. Weak, so that it closes with Raft.
    pub(crate) log: Weak<LogDb>,
    pub(crate) disk: Disk,
    /// The node certificate, presented to peers.
    pub(crate) node: Arc<Credential>,
    /// The endpoint certificate, presented to callers.
    pub(crate) endpoint: Arc<Credential>,
    /// The certificate that HTTPS callers get instead, if the operator supplied one.
    pub(crate) https: Option<Arc<twinkeep_pki::supplied::SuppliedCertificate>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) jobs: twinkeep_jobs::Supervisor,
    pub(crate) doctor: DoctorConfig,
    /// The result of [`comparable_settings`].
    pub(crate) settings: Vec<(&'static str, Vec<String>)>,
}

impl Diagnostics {
    /// Returns the state of the node's machine, and the latest reports from its peers.
    pub(super) fn diagnose(&self, node: &Node) -> Diagnosis {
        let timing = node.config().timing;
        let syncs = self.log.upgrade().map(|log| log.recent_syncs()).unwrap_or_default();
        let certificate = |kind, credential: &Credential| Certificate {
            kind,
            not_after_unix: credential.facts().not_after_unix,
        };
        let https = self.https.as_ref().and_then(|supplied| supplied.not_after_unix());
        Diagnosis {
            unix_ms: self.clock.unix_ms(),
            virtual_machine: is_virtual_machine(),
            timing_profile: timing.profile,
            heartbeat: HEARTBEAT,
            election_min: timing.election_min,
            election_max: timing.election_max,
            log_syncs: syncs.count,
            log_sync_p99: syncs.p99,
            disk: self.disk.size_and_free(),
            peers: peers(node),
            certificates: [
                certificate("node", &self.node),
                certificate("endpoint", &self.endpoint),
            ]
            .into_iter()
            .chain(https.map(|not_after_unix| Certificate { kind: "https", not_after_unix }))
            .collect(),
            endpoint_generation: self.endpoint.facts().generation,
            // An unreadable log stops the node, and the error is reported there.
            log_end: node.log_end().ok().flatten().map(|end| end.last),
            takes_part: node.is_participating(),
            public_key: self.node.public_key().map(|key| key.spki()).unwrap_or_default(),
            settings: self.settings.clone(),
            job_problems: self.jobs.problems(),
            erasure_waits_for: node.status().erasure_waits_for,
            operator_key_files: remaining(&self.doctor.operator_key_files),
            mounts: match self.doctor.backup_copied_off_host {
                true => Vec::new(),
                // Unlike `statfs`, this does not block on an unreachable file server.
                false => mounts(&String::from_utf8_lossy(
                    &std::fs::read("/proc/self/mounts").unwrap_or_default(),
                )),
            },
        }
    }
}

/// Returns the files that are not known to be gone. The keys of `twinkeep setup` stand for their
/// whole directory, which also has the shares and the only recovery bundle. That directory is
/// returned with a trailing slash.
fn remaining(files: &[PathBuf]) -> Vec<String> {
    let mut found = Vec::new();
    for file in files.iter().take(ClusterRecord::OPERATORS_MAX) {
        let directory = file.parent().filter(|parent| parent.ends_with(SETUP_RECOVERY));
        let (path, slash) = directory.map_or((file.as_path(), ""), |directory| (directory, "/"));
        let shown = format!("{}{slash}", path.display());
        if !found.contains(&shown) && path.try_exists().unwrap_or(true) {
            found.push(shown);
        }
    }
    found
}

/// Returns each mount point of the kernel's table, and whether its file system is a local one.
fn mounts(table: &str) -> Vec<(PathBuf, bool)> {
    const LOCAL: [&str; 11] = [
        "ext2",
        "ext3",
        "ext4",
        "xfs",
        "btrfs",
        "zfs",
        "f2fs",
        "bcachefs",
        "overlay",
        "fuse.fuse-overlayfs",
        "tmpfs",
    ];
    let mount = |line: &str| {
        let mut fields = line.split(' ').skip(1);
        Some((PathBuf::from(fields.next()?.replace(r"\040", " ")), LOCAL.contains(&fields.next()?)))
    };
    table.lines().filter_map(mount).collect()
}

/// Returns the settings that usually agree on all data nodes, without the parts that are specific
/// to this node.
pub(crate) fn comparable_settings(config: &Config) -> Vec<(&'static str, Vec<String>)> {
    let flag = |is_set: bool| if is_set { vec!["set".to_owned()] } else { Vec::new() };
    let https_port =
        config.https.address.iter().map(|address| format!("port {}", address.socket().port()));
    let proxies = config.api.trusted_proxies.iter().map(|range| range.trunc().to_string());
    vec![
        ("https.address", https_port.collect()),
        ("https.certificate-file", flag(config.https.certificate_file.is_some())),
        ("dns.address", flag(config.dns.address.is_some())),
        ("metrics.address", flag(config.metrics.address.is_some())),
        ("api.trusted-proxies", proxies.collect()),
        ("unseal.from-peers", flag(config.unseal.from_peers)),
        ("unseal.credential", flag(config.unseal.credential.is_some())),
        ("hsm.seal-endpoint", flag(config.hsm.seal_endpoint.is_some())),
        ("leadership.fail-back-after", vec![format!("{:?}", config.leadership.fail_back_after)]),
        ("replication.stall-timeout", vec![format!("{:?}", config.replication.stall_timeout)]),
    ]
}

/// Reports the machine's statistics to Raft, for the node's health and for its peers:
/// `twinkeep doctor` cannot call a witness.
pub(crate) async fn report_machine_stats(
    node: &Node,
    log: &Weak<LogDb>,
    disk: &Disk,
    credential: &Credential,
) -> ! {
    loop {
        let syncs = log.upgrade().map(|log| log.recent_syncs()).unwrap_or_default();
        let (disk_size_bytes, disk_free_bytes) = disk.size_and_free().unwrap_or_default();
        node.set_machine(Machine {
            log_syncs: syncs.count as u64,
            log_sync_p99_us: u64::try_from(syncs.p99.as_micros()).unwrap_or(u64::MAX),
            disk_size_bytes,
            disk_free_bytes,
            certificate_end_unix_s: credential.facts().not_after_unix,
        });
        sleep(MACHINE_INTERVAL).await;
    }
}

fn peers(node: &Node) -> Vec<PeerDiagnosis> {
    let me = node.id();
    let members = node.status().members.into_iter().filter(|member| member.node != me);
    let peer = |member: twinkeep_raft::Member| {
        let read = member.peer_status?;
        Some(PeerDiagnosis {
            node: NodeId::new(member.node).ok()?,
            read_ago: read.ago,
            round_trip: read.round_trip,
            clock_ahead_ms: member.clock_ahead_ms.unwrap_or(0),
            sealed: read.is_sealed,
            timing_profile: read.timing_profile,
            software_version: member.version.unwrap_or_default(),
            machine: read.machine,
        })
    };
    members.filter_map(peer).collect()
}

/// Tells whether the machine runs on a hypervisor, which may pause it without its clocks advancing.
/// Twinkeep reads no hypervisor clock.
fn is_virtual_machine() -> bool {
    let has_flag =
        std::fs::read_to_string("/proc/cpuinfo").is_ok_and(|text| has_hypervisor_flag(&text));
    has_flag
        || ["/sys/hypervisor/type", "/proc/device-tree/hypervisor"]
            .iter()
            .any(|p| Path::new(p).exists())
}

/// Looks for the CPU flag of x86 guests. Other architectures are detected through files.
fn has_hypervisor_flag(cpuinfo: &str) -> bool {
    let mut flags = cpuinfo.lines().filter(|line| line.starts_with("flags"));
    flags.any(|line| line.split_ascii_whitespace().any(|flag| flag == "hypervisor"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_file_systems_are_not_local() {
        let table = "/dev/sda1 / ext4 rw 0 0\nnas:/kms /mnt/my\\040nas nfs4 rw 0 0\n";
        assert_eq!(mounts(table), [("/".into(), true), ("/mnt/my nas".into(), false)]);
        let fuse = "overlay / fuse.fuse-overlayfs rw 0 0\nnas: /mnt fuse.sshfs rw 0 0\n";
        assert_eq!(mounts(fuse), [("/".into(), true), ("/mnt".into(), false)]);
    }

    #[test]
    fn virtual_machine_is_detected_only_by_the_cpu_flag() {
        assert!(has_hypervisor_flag("model name\t: X\nflags\t\t: fpu sse hypervisor lahf_lm\n"));
        assert!(!has_hypervisor_flag("model name\t: hypervisor\nflags\t\t: fpu sse\n"));
    }
}
