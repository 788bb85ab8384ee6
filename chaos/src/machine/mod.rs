//! A node's container: the machine that runs `twinkeepd`, with fault injection for its disk and
//! wall clock.
//!
//! Each fault is *held* under an id, and the machine's state is the combination of all held faults.
//! Faults can therefore overlap: a node that two faults have killed restarts when both are
//! released. The disk is [`CrashFs`], in this process's memory; the clock is libfaketime's.

mod audit;
mod damage;
mod process;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use twinkeep_testkit::crashfs::{CrashFs, DiskCopy, DiskFaults};

pub(crate) use self::damage::Part;
use self::process::Process;
pub(crate) use self::process::{Build, Exit, OTHER_BUILD};
use crate::plan::{Node, Place, Plan};
use crate::tenant::BUCKETS;
use crate::testbed::{self, FaultId};
use crate::wire::{self, shell};

/// The node's data folder.
pub(crate) const DATA: &str = "/var/lib/twinkeep";
/// The node's configuration.
const CONFIG: &str = "/etc/twinkeep/twinkeepd.toml";
/// Added to the plan's configuration: frequent snapshots, so that a node that was down during a
/// fault needs one.
const SNAPSHOTS: &str = "\n[snapshot]\nevery-entries = 600\nkept-entries = 200\n";
/// The pass that the node joins with.
pub(crate) const PASS: &str = "/etc/twinkeep/node.pass";
/// The file from which libfaketime reads the wall clock's offset.
const CLOCK: &str = "/run/clock";

/// A request to a machine.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Injects a fault, or replaces the fault with this id.
    Hold(FaultId, MachineFault),
    /// Releases one fault, or all. The node starts unless another fault keeps it down, even if it
    /// had exited by itself.
    Release(Option<FaultId>),
    /// Starts the node, unless a fault keeps it down.
    Start,
    /// Kills the node. Only [`Request::Start`] starts it again.
    Disable,
    /// Unseals a running data node again, in the background.
    Unseal,
    /// Selects the build for later starts.
    Use(Build),
    /// Takes a copy of the disk.
    CopyDisk,
    /// Restores that copy. A fault must be keeping the node down.
    PutCopyBack,
    /// Flips bits that a seed selects, and returns which. A fault must be keeping the node down.
    Flip(Part, u64),
    /// Verifies the audit logs that `twinkeep heal` has set aside, and returns the findings for
    /// each.
    CheckAuditAside,
    /// Runs a shell script, and returns its output.
    Shell(String),
    /// Returns a [`NodeStatus`].
    Look,
}

/// A fault of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum MachineFault {
    /// SIGKILL; the disk keeps what was written.
    Killed,
    /// SIGKILL; the disk loses or tears unsynced writes.
    PowerCut,
    /// SIGTERM.
    Drained,
    /// SIGSTOP.
    Stopped,
    /// Each sync takes this long.
    SlowDisk(Duration),
    /// Syncs block until the fault is released.
    HungDisk,
    FullDisk,
    FailingSyncs,
    /// The wall clock is ahead by this many milliseconds. Takes effect within a second.
    ClockAhead(i64),
}

/// The status of a node's process.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeStatus {
    pub(crate) runs: bool,
    /// Its unrequested exits, oldest first.
    pub(crate) ends: Vec<Exit>,
}

/// Runs a node's machine until the container stops. The node starts only on request.
pub(crate) fn serve(plan: Plan, node: Node) -> anyhow::Result<()> {
    testbed::route_through(plan, Some(node))?;
    let buckets = testbed::path(BUCKETS);
    for folder in [Path::new(DATA), Path::new("/etc/twinkeep"), &testbed::path("logs"), &buckets] {
        fs::create_dir_all(folder)?;
    }
    let mut config = plan.configuration(node, Path::new(DATA), Path::new(PASS)) + SNAPSHOTS;
    // Another build may not know these sections.
    if node != Node::W && !Path::new(OTHER_BUILD).exists() {
        // For a load balancer among the clients.
        let api = format!(
            "[api]\ndns-names = [\"kms.internal\"]\ntrusted-proxies = [\"{}\"]",
            plan.range(Place::Clients)
        );
        config = config.replace("[api]", &api);
        let https = plan.https_address(node);
        config += &format!(
            "\n[https]\naddress = \"{https}\"\n\n[outbound]\nallow = [\"{}:{}\", \
             \"{}\"]\ndirectories = [{buckets:?}]\n",
            plan.whole(),
            https.port(),
            plan.database()
        );
    }
    fs::write(CONFIG, config)?;
    set_clock(0)?;
    let disk = CrashFs::mount_on(Path::new(DATA)).context("the container has no FUSE")?;
    let machine = Mutex::new(Machine {
        node,
        disk,
        copy: None,
        faults: BTreeMap::new(),
        build: Build::Own,
        is_disabled: true,
        process: None,
        ends: Vec::new(),
    });
    wire::serve(&testbed::socket(node), |request| match request {
        // The script may take long, and may send requests to this machine.
        Request::Shell(script) => Ok(json!(shell(&script)?)),
        Request::CheckAuditAside => Ok(json!(audit::replaced_log_findings()?)),
        request => machine.lock().handle(request),
    })
}

struct Machine {
    node: Node,
    disk: CrashFs,
    copy: Option<DiskCopy>,
    faults: BTreeMap<FaultId, MachineFault>,
    build: Build,
    is_disabled: bool,
    process: Option<Process>,
    ends: Vec<Exit>,
}

impl Machine {
    fn handle(&mut self, request: Request) -> anyhow::Result<Value> {
        self.notice_exit()?;
        match request {
            Request::Hold(fault, fault_kind) => self.hold(fault, fault_kind)?,
            Request::Release(which) => {
                self.faults.retain(|fault, _| which.is_some_and(|one| one != *fault));
                self.follow_faults()?;
                self.start()?;
            }
            Request::Start => {
                self.is_disabled = false;
                self.start()?;
            }
            Request::Disable => {
                self.is_disabled = true;
                self.end(Signal::KILL)?;
            }
            Request::Unseal => self.process.iter_mut().for_each(Process::unseal),
            Request::Use(build) => self.build = build,
            Request::CopyDisk => self.copy = Some(self.disk.copy()),
            Request::PutCopyBack => {
                self.disk.put_back(self.copy.take().context("no copy was taken")?, 0)?;
                self.follow_faults()?;
            }
            Request::Flip(part, seed) => return Ok(json!(damage::flip(&self.disk, part, seed)?)),
            Request::Look => {
                return Ok(json!(NodeStatus {
                    runs: self.process.is_some(),
                    ends: self.ends.clone()
                }));
            }
            Request::Shell(_) | Request::CheckAuditAside => {
                unreachable!("this request is handled without the machine")
            }
        }
        Ok(Value::Null)
    }

    fn hold(&mut self, fault: FaultId, fault_kind: MachineFault) -> anyhow::Result<()> {
        self.faults.insert(fault, fault_kind);
        // A process cannot shut down while it is paused or its disk hangs.
        let is_stuck = self.has(MachineFault::Stopped) || self.has(MachineFault::HungDisk);
        let signal = match fault_kind {
            MachineFault::Drained if !is_stuck => Signal::TERM,
            MachineFault::Drained | MachineFault::Killed | MachineFault::PowerCut => Signal::KILL,
            _ => return self.follow_faults(),
        };
        self.end(signal)?;
        if fault_kind == MachineFault::PowerCut {
            self.disk.crash(fault)?;
        }
        Ok(())
    }

    fn end(&mut self, signal: Signal) -> anyhow::Result<()> {
        let Some(process) = self.process.take() else { return Ok(()) };
        if self.has(MachineFault::HungDisk) {
            // A killed process exits only when its syncs return. They fail, so that they make
            // nothing durable, and only after the signal, so that the node never sees the error.
            process.signal(Signal::KILL)?;
            self.disk.set_faults(DiskFaults { syncs_fail: true, ..DiskFaults::default() });
        }
        self.ends.extend(process.end(signal)?);
        self.follow_faults()
    }

    /// Applies the held faults to the disk, the clock and the running process.
    fn follow_faults(&mut self) -> anyhow::Result<()> {
        let (mut disk_faults, mut ahead_ms) = (DiskFaults::default(), 0);
        for fault_kind in self.faults.values() {
            match *fault_kind {
                MachineFault::SlowDisk(takes) => disk_faults.sync_takes += takes,
                MachineFault::HungDisk => disk_faults.syncs_hang = true,
                MachineFault::FullDisk => disk_faults.is_full = true,
                MachineFault::FailingSyncs => disk_faults.syncs_fail = true,
                MachineFault::ClockAhead(ms) => ahead_ms += ms,
                MachineFault::Killed
                | MachineFault::PowerCut
                | MachineFault::Drained
                | MachineFault::Stopped => {}
            }
        }
        self.disk.set_faults(disk_faults);
        set_clock(ahead_ms)?;
        let signal = if self.has(MachineFault::Stopped) { Signal::STOP } else { Signal::CONT };
        self.process.as_ref().map_or(Ok(()), |process| process.signal(signal))
    }

    fn start(&mut self) -> anyhow::Result<()> {
        let is_held_down = [MachineFault::Killed, MachineFault::PowerCut, MachineFault::Drained]
            .into_iter()
            .any(|fault_kind| self.has(fault_kind));
        if self.process.is_none() && !is_held_down && !self.is_disabled {
            self.process = Some(Process::start(self.node, self.build)?);
        }
        self.follow_faults()
    }

    fn notice_exit(&mut self) -> anyhow::Result<()> {
        if let Some(end) = self.process.as_mut().map(Process::exit_status).transpose()?.flatten() {
            self.ends.push(end);
            self.process = None;
        }
        Ok(())
    }

    fn has(&self, fault_kind: MachineFault) -> bool {
        self.faults.values().any(|held| *held == fault_kind)
    }
}

fn set_clock(ahead_ms: i64) -> anyhow::Result<()> {
    // Renamed into place: a node may read it at any moment.
    let fresh = format!("{CLOCK}.new");
    fs::write(&fresh, format!("{:+.3}\n", ahead_ms as f64 / 1000.0))?;
    Ok(fs::rename(fresh, CLOCK)?)
}
