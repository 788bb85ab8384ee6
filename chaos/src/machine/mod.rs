//! A node's container: the machine that `twinkeepd` runs on, with a disk and a wall clock that can be made to fail.
//!
//! Faults are *held*, each under its id, and the machine is as all that are held make it. So they overlap freely: a node that two
//! faults have killed starts when both have ended. The disk is [`CrashFs`], in this process's memory; the clock is libfaketime's.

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
/// What it adds to the plan's: snapshots are frequent, so that a node that was away for a fault's time needs one.
const SNAPSHOTS: &str = "\n[snapshot]\nevery-entries = 600\nkept-entries = 200\n";
/// The pass that the node joins with.
pub(crate) const PASS: &str = "/etc/twinkeep/node.pass";
/// Where libfaketime reads by how much the wall clock is wrong.
const CLOCK: &str = "/run/clock";

/// What a machine is asked.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Begins a fault, or changes the one of this id.
    Hold(FaultId, MachineFault),
    /// Ends one, or all. The node starts if nothing holds it down, also one that had ended by itself.
    Release(Option<FaultId>),
    /// Starts the node, if nothing holds it down.
    Start,
    /// Kills the node, and has it started by [`Request::Start`] alone.
    Disable,
    /// Unseals a running data node again, in the background.
    Unseal,
    /// Says which program is started from now on.
    Use(Build),
    /// Takes a copy of the disk.
    CopyDisk,
    /// Puts that copy back. The node has to be held down.
    PutCopyBack,
    /// Flips bits, drawn from a seed; the answer says which. The node has to be held down.
    Flip(Part, u64),
    /// Checks the audit logs that healing has set aside; the answer has what is wrong with each.
    CheckAuditAside,
    /// Runs a line of shell; the answer is what it printed.
    Shell(String),
    /// The answer is a [`NodeStatus`].
    Look,
}

/// What can be wrong with a machine.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum MachineFault {
    /// SIGKILL; the disk keeps what was written.
    Killed,
    /// The same, and the disk loses or tears what was not synced.
    PowerCut,
    /// SIGTERM.
    Drained,
    /// SIGSTOP.
    Stopped,
    /// Each sync takes so long.
    SlowDisk(Duration),
    FullDisk,
    FailingSyncs,
    /// The wall clock is ahead by so many milliseconds, within a second.
    ClockAhead(i64),
}

/// How a node is.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeStatus {
    pub(crate) runs: bool,
    /// Each time that it has ended without being told to, oldest first.
    pub(crate) ends: Vec<Exit>,
}

/// Is the machine of a node until the container ends. The node is not started before somebody asks for that.
pub(crate) fn serve(plan: Plan, node: Node) -> anyhow::Result<()> {
    testbed::route_through(plan, Some(node.zone()))?;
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
            "\n[https]\naddress = \"{https}\"\n\n[outbound]\nallow = [\"{}:{}\", \"{}\"]\ndirectories = [{buckets:?}]\n",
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
        // It may take long, and ask this machine for something meanwhile.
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
                unreachable!("it is answered without the machine")
            }
        }
        Ok(Value::Null)
    }

    fn hold(&mut self, fault: FaultId, fault_kind: MachineFault) -> anyhow::Result<()> {
        self.faults.insert(fault, fault_kind);
        // One that stands still would never get to its end.
        let signal = match fault_kind {
            MachineFault::Drained if !self.has(MachineFault::Stopped) => Signal::TERM,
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
        if let Some(process) = self.process.take() {
            self.ends.extend(process.end(signal)?);
        }
        Ok(())
    }

    /// Makes disk, clock and a process that runs what the faults say.
    fn follow_faults(&mut self) -> anyhow::Result<()> {
        let (mut disk_faults, mut ahead_ms) = (DiskFaults::default(), 0);
        for fault_kind in self.faults.values() {
            match *fault_kind {
                MachineFault::SlowDisk(takes) => disk_faults.sync_takes += takes,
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
