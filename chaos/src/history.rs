//! The record of a run, and the only input of the checks: a file with one JSON line per [`Event`].
//!
//! Times are microseconds since the start of the run, on the monotonic clock of the single process
//! that sends calls and injects faults. Events are written when they finish, so lines are
//! unordered. No line holds a plaintext or a key.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::time::Instant;

use anyhow::Context;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use twinkeep_tests::writes::Resumed;

use crate::plan::{Node, Zone};
use crate::tenant::events as tenant;

/// The name of a history's file.
pub(crate) const FILE: &str = "history.jsonl";
/// Microseconds in a second.
pub(crate) const SECOND: Micros = 1_000_000;

/// Microseconds.
pub type Micros = u64;

/// One line of a history.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Event {
    Begun(Begun),
    Call(Call),
    Fault(Fault),
    Round(Round),
    ZoneLoss(ZoneLoss),
    Lead(Lead),
    Ended(Ended),
    Promise(Promise),
    Listed(Listed),
    Opened(Opened),
    Captured(Captured),
    Write(tenant::Write),
    Read(tenant::Read),
    Token(tenant::Token),
    Members(tenant::Members),
    Trail(tenant::Trail),
    Started(Workload),
    /// A tool that the workload needs is not installed.
    Skipped(Workload),
    RootRotation(RootRotation),
    Backup(Box<Backup>),
    Login(Login),
    SecretRotations(SecretRotations),
}

/// The parameters of the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Begun {
    /// The seed of the faults and calls.
    pub seed: u64,
    /// How long faults are injected.
    pub time_s: u64,
    /// The only scenario, if one was named.
    pub only: Option<String>,
}

/// A call, from before it was sent until after its response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) caller: Caller,
    pub(crate) sent: Micros,
    pub(crate) returned: Micros,
    pub(crate) ask: CallKind,
    pub(crate) outcome: Outcome,
}

/// The sender of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Caller {
    /// An application that prefers a zone, and uses the client library's defaults.
    Library(Zone),
    /// An application that calls over HTTP, through an agent that prefers a zone.
    Agent(Zone),
    /// A client that makes one attempt at one node, and accepts any state.
    Probe(Node),
    /// A client that changes keys, one call at a time.
    Admin(u8),
}

/// The request of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CallKind {
    /// The idempotency token becomes the key's description, too.
    Create {
        token: String,
    },
    /// Disables a key that is at an odd revision, and enables one at an even one. Nothing else
    /// changes keys.
    Flip {
        key: String,
        expected: u64,
        token: String,
    },
    Describe {
        key: String,
    },
    Encrypt {
        key: String,
    },
    Decrypt,
}

/// The response to a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    Key(ObservedKey),
    /// A disable that is effective everywhere.
    Revoked(ObservedKey),
    /// The salt and IV that the node generated, in hex.
    Ciphertext {
        salt: String,
        iv: String,
    },
    Plaintext {
        is_right: bool,
    },
    /// The key is at another revision than expected.
    Changed,
    /// The key is disabled, not usable yet, or not known to the node.
    Unusable,
    /// An error that no fault explains: a key that the caller has seen is missing, or a valid
    /// ciphertext does not decrypt.
    Wrong(String),
    /// The call failed, and was not applied.
    Failed(String),
    /// The call failed, and may still be applied at any time.
    Unknown(String),
}

/// A key as a response shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObservedKey {
    pub(crate) id: String,
    pub(crate) token: String,
    pub(crate) revision: u64,
    pub(crate) is_enabled: bool,
}

/// One run of a scenario.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fault {
    /// The name of its file in `chaos/scenarios`.
    pub scenario: String,
    /// A short description of the fault and its target.
    pub what: String,
    /// When the fault began.
    pub began: Micros,
    /// When the fault ended.
    pub ended: Micros,
    /// How many packets the fault affected.
    pub packets: u64,
}

/// A set of overlapping faults, and the recovery after them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Round {
    pub(crate) began: Micros,
    /// When the last fault ended.
    pub(crate) mended: Micros,
    /// When the cluster was healthy again, or why it never was.
    pub(crate) whole: Result<Micros, String>,
    /// Whether a zone was lost and nothing else went wrong.
    pub(crate) is_zone_loss_alone: bool,
}

/// One write of each kind, sent just after a zone was lost while nothing else was wrong.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ZoneLoss {
    pub(crate) at: Micros,
    pub(crate) writes: Vec<Resumed>,
}

/// A change of the reported leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Lead {
    pub(crate) at: Micros,
    /// `None` if no reachable data node reports itself as the leader.
    pub(crate) node: Option<Node>,
    pub(crate) is_in_sync: bool,
}

/// A node has exited by itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ended {
    /// When that was noticed.
    pub at: Micros,
    /// The node that exited.
    pub node: Node,
    /// The exit code or signal, as text.
    pub status: String,
    /// The node's last log line.
    pub said: String,
    /// Whether a scenario expected the exit, and the log line names the expected cause.
    pub has_reason: bool,
}

/// An assertion of a scenario.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Promise {
    pub(crate) at: Micros,
    pub(crate) what: String,
    /// The failure, if the assertion did not hold.
    pub(crate) broken: Option<String>,
}

/// All keys that a node has at the end of the run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) at: Micros,
    pub(crate) node: Node,
    pub(crate) keys: Vec<ObservedKey>,
}

/// The results of decrypting the run's ciphertexts at its end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Opened {
    pub(crate) at: Micros,
    /// How many decrypted to their plaintext.
    pub(crate) right: u64,
    /// The first few failures.
    pub(crate) wrong: Vec<String>,
}

/// Packets with a testbed address that were captured on the host.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Captured {
    /// The host's external interfaces.
    pub(crate) interfaces: Vec<String>,
    pub(crate) outside: u64,
    /// The count on a bridge of the testbed, up to a thousand; `None` if capturing was not
    /// possible.
    pub(crate) inside: Option<u64>,
}

/// A workload that not every run has. Once it has started, its check fails without its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Workload {
    Backup,
    Database,
}

/// The result of a root key ceremony.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RootRotation {
    pub(crate) at: Micros,
    pub(crate) old_label: String,
    /// The new root key, or why the ceremony did not complete.
    pub(crate) new_label: Result<String, String>,
    pub(crate) is_switched_during_faults: bool,
    /// The last response of each data node.
    pub(crate) nodes: Vec<(Node, Result<RootState, String>)>,
}

/// The root key as one node shows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RootState {
    pub(crate) label: String,
    pub(crate) is_sealed: bool,
    pub(crate) is_rewrapping: bool,
}

/// The continuous backup at the end of the run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Backup {
    pub(crate) at: Micros,
    /// The log index of the last acknowledged write, and the revision of each key after that write.
    pub(crate) acknowledged_index: u64,
    pub(crate) keys: BTreeMap<String, u64>,
    pub(crate) chain: Chain,
    pub(crate) restored: Result<Restored, String>,
}

/// A part of the report of `twinkeep backup verify --bucket`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Chain {
    pub(crate) last_index: u64,
    pub(crate) findings: Vec<String>,
    pub(crate) gaps: Vec<String>,
}

/// The responses of a node that was restored from the backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Restored {
    /// The revision of each key.
    pub(crate) keys: BTreeMap<String, u64>,
    /// The results for one ciphertext of each key that was used.
    pub(crate) opened: Opened,
}

/// A database login with the version that a node has just returned as current.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Login {
    pub(crate) at: Micros,
    pub(crate) node: Node,
    /// The number of that version, and of the last version that was requested before the login.
    pub(crate) version: u64,
    pub(crate) requested: u64,
    pub(crate) error: Option<String>,
    /// Whether the login failed, and the node then returned the same version again.
    pub(crate) is_served_after_failure: bool,
}

/// The rotating secret at the end of the run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SecretRotations {
    pub(crate) at: Micros,
    /// The number of the last version that was requested.
    pub(crate) requested: u64,
    /// The number of the current version at each data node.
    pub(crate) versions: Vec<(Node, Result<u64, String>)>,
    /// The rotation's progress and last error, for people.
    pub(crate) status: String,
}

/// A whole history, grouped by kind of event.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) begun: Begun,
    /// In the order in which they returned.
    pub(crate) calls: Vec<Call>,
    /// In the order in which they began.
    pub(crate) faults: Vec<Fault>,
    pub(crate) rounds: Vec<Round>,
    pub(crate) zone_losses: Vec<ZoneLoss>,
    pub(crate) leads: Vec<Lead>,
    pub(crate) ends: Vec<Ended>,
    pub(crate) promises: Vec<Promise>,
    pub(crate) listed: Vec<Listed>,
    pub(crate) opened: Option<Opened>,
    pub(crate) captured: Option<Captured>,
    /// In order for each resource. Empty if the tenant workload did not run.
    pub(crate) writes: Vec<tenant::Write>,
    pub(crate) reads: Vec<tenant::Read>,
    pub(crate) tokens: Vec<tenant::Token>,
    pub(crate) members: Vec<tenant::Members>,
    pub(crate) trail: Option<tenant::Trail>,
    pub(crate) started: Vec<Workload>,
    pub(crate) skipped: Vec<Workload>,
    pub(crate) root_rotations: Vec<RootRotation>,
    pub(crate) backup: Option<Backup>,
    pub(crate) logins: Vec<Login>,
    pub(crate) secret_rotations: Option<SecretRotations>,
}

impl History {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        let mut history = Self::default();
        for (line, number) in BufReader::new(file).lines().zip(1..) {
            let event = serde_json::from_str(&line?);
            history.add(
                event.with_context(|| format!("{}:{number} is not an event", path.display()))?,
            );
        }
        history.calls.sort_by_key(|call| call.returned);
        history.faults.sort_by_key(|fault| fault.began);
        Ok(history)
    }

    fn add(&mut self, event: Event) {
        match event {
            Event::Begun(begun) => self.begun = begun,
            Event::Call(call) => self.calls.push(call),
            Event::Fault(fault) => self.faults.push(fault),
            Event::Round(round) => self.rounds.push(round),
            Event::ZoneLoss(loss) => self.zone_losses.push(loss),
            Event::Lead(lead) => self.leads.push(lead),
            Event::Ended(ended) => self.ends.push(ended),
            Event::Promise(promise) => self.promises.push(promise),
            Event::Listed(listed) => self.listed.push(listed),
            Event::Opened(opened) => self.opened = Some(opened),
            Event::Captured(captured) => self.captured = Some(captured),
            Event::Write(write) => self.writes.push(write),
            Event::Read(read) => self.reads.push(read),
            Event::Token(token) => self.tokens.push(token),
            Event::Members(members) => self.members.push(members),
            Event::Trail(trail) => self.trail = Some(trail),
            Event::Started(workload) => self.started.push(workload),
            Event::Skipped(workload) => self.skipped.push(workload),
            Event::RootRotation(rotation) => self.root_rotations.push(rotation),
            Event::Backup(backup) => self.backup = Some(*backup),
            Event::Login(login) => self.logins.push(login),
            Event::SecretRotations(rotations) => self.secret_rotations = Some(rotations),
        }
    }

    /// Tells whether the run was aborted because the cluster did not become healthy. It has no
    /// final reads then.
    pub(crate) fn is_aborted(&self) -> bool {
        self.rounds.iter().any(|round| round.whole.is_err())
    }

    /// Returns when the last call returned.
    pub(crate) fn length(&self) -> Micros {
        self.calls.last().map_or(0, |call| call.returned)
    }
}

impl CallKind {
    pub(crate) fn token(&self) -> Option<&str> {
        match self {
            Self::Create { token } | Self::Flip { token, .. } => Some(token),
            Self::Describe { .. } | Self::Encrypt { .. } | Self::Decrypt => None,
        }
    }
}

impl Outcome {
    pub(crate) fn key(&self) -> Option<&ObservedKey> {
        match self {
            Self::Key(seen) | Self::Revoked(seen) => Some(seen),
            _ => None,
        }
    }

    /// Tells whether the call got no usable response.
    pub(crate) fn is_failure(&self) -> bool {
        matches!(self, Self::Wrong(_) | Self::Failed(_) | Self::Unknown(_))
    }
}

impl RootState {
    /// Tells whether the node is unsealed with this root key, and has retired the previous one.
    pub(crate) fn uses_only(&self, label: &str) -> bool {
        self.label == label && !self.is_sealed && !self.is_rewrapping
    }
}

/// Tells whether a key is enabled at a revision, given that each change flips it.
pub(crate) fn is_enabled_at(revision: u64) -> bool {
    revision % 2 == 1
}

/// Writes a history, and provides its clock.
pub(crate) struct Recorder {
    began: Instant,
    /// The last time that [`Self::now`] returned.
    told: Mutex<Micros>,
    file: Mutex<File>,
}

impl Recorder {
    /// Appends to a file.
    pub(crate) fn append(path: &Path) -> anyhow::Result<Self> {
        let file = File::options().create(true).append(true).open(path);
        let file = file.with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { began: Instant::now(), told: Mutex::new(0), file: Mutex::new(file) })
    }

    /// Never returns the same time twice, so that events within one tick of a simulated clock are
    /// ordered too.
    pub(crate) fn now(&self) -> Micros {
        let mut told = self.told.lock();
        *told = self.began.elapsed().as_micros().try_into().unwrap_or(Micros::MAX).max(*told + 1);
        *told
    }

    /// Writes each line with one system call, so that an interrupted run leaves only complete
    /// lines.
    pub(crate) fn add(&self, event: &Event) {
        let line = serde_json::to_string(event).expect("events are plain data") + "\n";
        if let Err(error) = self.file.lock().write_all(line.as_bytes()) {
            // The checks could wrongly pass or fail an incomplete history.
            eprintln!("the history cannot be written: {error}");
            std::process::exit(1);
        }
    }
}
