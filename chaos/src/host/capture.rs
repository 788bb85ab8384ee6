//! Shows that no traffic leaves the testbed: tcpdump captures only the testbed's addresses on the
//! host's external interfaces. As a control, a second tcpdump with the same filter captures on a
//! bridge of the testbed.
//!
//! The networks do not masquerade, so a leaked packet would still carry such an address.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStderr, Command, Stdio};

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::Value;

use crate::history::Captured;
use crate::plan::Plan;
use crate::wire::output;

/// Packets after which a capture stops.
const PACKETS_MAX: &str = "1000";

/// The running captures; empty if this user may not capture.
pub(super) struct Capture {
    outer: Vec<Listener>,
    inner: Option<Listener>,
}

struct Listener {
    interface: String,
    tcpdump: Child,
    messages: BufReader<ChildStderr>,
}

impl Capture {
    pub(super) fn start(plan: Plan) -> anyhow::Result<Self> {
        if !geteuid().is_root() {
            println!("skipped: capturing on the host's external interface needs root");
            return Ok(Self { outer: Vec::new(), inner: None });
        }
        let outer = interfaces(&["show", "default"])?.into_iter();
        let outer =
            outer.map(|interface| Listener::start(interface, plan, &["--no-promiscuous-mode"]));
        // A bridge shows forwarded packets only in promiscuous mode.
        let listen = |bridge| Listener::start(bridge, plan, &[]);
        let mut inner =
            interfaces(&["get", &plan.router(None).to_string()])?.into_iter().map(listen);
        Ok(Self { outer: outer.collect::<Result<_, _>>()?, inner: inner.next().transpose()? })
    }

    pub(super) fn end(self) -> anyhow::Result<Captured> {
        Ok(Captured {
            interfaces: self.outer.iter().map(|listener| listener.interface.clone()).collect(),
            outside: self.outer.into_iter().map(Listener::end).sum::<anyhow::Result<_>>()?,
            inside: self.inner.map(Listener::end).transpose()?,
        })
    }
}

impl Listener {
    /// Returns once tcpdump is capturing.
    fn start(interface: String, plan: Plan, options: &[&str]) -> anyhow::Result<Self> {
        let mut command = Command::new("tcpdump");
        command.args(["-i", &interface, "--immediate-mode", "-n", "-c", PACKETS_MAX]).args(options);
        command
            .args(["net", &plan.whole().to_string()])
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut tcpdump =
            command.spawn().context("cannot run tcpdump: `scripts/setup testbed` installs it")?;
        let messages = BufReader::new(tcpdump.stderr.take().context("it was piped")?);
        let (mut listener, mut said) = (Self { interface, tcpdump, messages }, String::new());
        while !said.contains("listening on") {
            if listener.messages.read_line(&mut said)? == 0 {
                bail!("tcpdump did not start capturing: {}", said.trim());
            }
        }
        Ok(listener)
    }

    /// Returns how many packets were captured.
    fn end(mut self) -> anyhow::Result<u64> {
        kill_process(Pid::from_child(&self.tcpdump), Signal::INT)?;
        let mut said = String::new();
        self.messages.read_to_string(&mut said)?;
        let count = said
            .lines()
            .find(|line| line.ends_with(" captured"))
            .and_then(|line| line.split(' ').next());
        count
            .and_then(|count| count.parse().ok())
            .with_context(|| format!("tcpdump printed no count: {said}"))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = self.tcpdump.kill();
        let _ = self.tcpdump.wait();
    }
}

/// Returns the interfaces in the output of `ip route`.
fn interfaces(arguments: &[&str]) -> anyhow::Result<Vec<String>> {
    let routes: Vec<Value> = serde_json::from_str(&output(
        Command::new("ip").args(["-json", "route"]).args(arguments),
    )?)?;
    Ok(routes.iter().filter_map(|route| Some(route["dev"].as_str()?.to_owned())).collect())
}
