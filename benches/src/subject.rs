//! A subject of a measurement: calls to a server, whose processes are pinned to the server core
//! meanwhile.

use rustix::process::Pid;

use crate::bench::Bench;
use crate::load::closed::Call;
use crate::load::tally::Tally;
use crate::load::window::{Timing, Window, WindowTotals};
use crate::load::wire::Connection;
use crate::load::{closed, http1, streamed};
use crate::servers::Server;
use crate::system::cores;

/// A call to a server, and how many of them at a time.
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    /// Who answers.
    pub(crate) server: Server,
    /// What is asked.
    pub(crate) call: Call,
    /// How it is asked.
    pub(crate) load: Load,
    /// Processes that share both cores with the load, where one node alone is not the point.
    pub(crate) spread: Vec<Pid>,
}

/// How calls are made.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Load {
    /// Each on its own, so many in flight, sixteen of them on each connection.
    Unary(usize),
    /// Messages on one bidirectional stream, so many in flight.
    Stream(usize),
    /// One at a time on each of so many HTTP/1.1 connections.
    Http1(usize),
}

/// The open connections of a load, and how many calls are in flight on them.
pub(crate) enum Connections {
    Unary(Vec<Connection>, usize),
    Stream(Vec<Connection>, usize),
    Http1(Vec<http1::Connection>),
}

impl Subject {
    /// A subject that has the server's core to itself.
    pub(crate) fn alone(server: Server, call: Call, load: Load) -> Self {
        Self { server, call, load, spread: Vec::new() }
    }

    /// Opens as many connections as the load needs.
    pub(crate) async fn open(&self) -> anyhow::Result<Connections> {
        let server = &self.server;
        Ok(match self.load {
            Load::Unary(calls) => {
                Connections::Unary(server.connect(calls.div_ceil(16)).await?, calls)
            }
            Load::Stream(calls) => Connections::Stream(server.connect(1).await?, calls),
            Load::Http1(calls) => Connections::Http1(http1::connect(server, calls).await?),
        })
    }

    /// Calls until the window is over.
    pub(crate) async fn drive(
        &self,
        connections: Connections,
        tally: &Tally<'_>,
    ) -> anyhow::Result<()> {
        let call = &self.call;
        match connections {
            Connections::Unary(all, in_flight) => closed::run(&all, call, in_flight, tally).await,
            Connections::Stream(one, in_flight) => {
                streamed::run(&one[0], call, in_flight, tally).await
            }
            Connections::Http1(all) => http1::run(all, &self.server, call, tally).await,
        }
    }

    fn processes(&self) -> Vec<Pid> {
        if self.spread.is_empty() { vec![self.server.process] } else { self.spread.clone() }
    }
}

/// Processes on stage; they go back beside the load generator when this is dropped.
pub(crate) struct OnServerCore {
    processes: Vec<Pid>,
    ours: Vec<Pid>,
}

impl OnServerCore {
    /// Gives a subject its cores until the stage is dropped.
    pub(crate) fn set(bench: &Bench, subject: &Subject) -> anyhow::Result<Self> {
        let processes = subject.processes();
        let cores: &[usize] = match subject.spread.is_empty() {
            true => &[cores::SERVER],
            false => &[cores::SERVER, cores::LOAD],
        };
        for process in &processes {
            cores::pin(*process, cores)?;
        }
        let mut ours = [bench.processes()?, processes.clone()].concat();
        ours.sort_unstable_by_key(|process| process.as_raw_nonzero());
        ours.dedup();
        Ok(Self { processes, ours })
    }

    /// Opens a window and reads the clocks of those on stage.
    pub(crate) async fn run(
        &self,
        window: &Window,
        timing: Timing,
    ) -> anyhow::Result<WindowTotals> {
        window.run(timing, &self.processes, &self.ours).await
    }
}

impl Drop for OnServerCore {
    fn drop(&mut self) {
        for process in &self.processes {
            // A process that has ended meanwhile needs no core.
            let _ = cores::pin(*process, &[cores::LOAD]);
        }
    }
}
