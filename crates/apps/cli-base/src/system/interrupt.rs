//! Handles SIGINT, SIGTERM and SIGHUP for commands that must clean up before they exit.

use std::future::Future;
use std::pin::pin;

use tokio::signal::unix::SignalKind;
use twinkeep_sysmem::signal::Signals;

use crate::ui::outcome::{Cause, Outcome};

/// Listens for signals; from then on they end the process no more.
#[derive(Debug)]
pub struct Interrupts(Signals);

/// Why work was not done to its end.
#[derive(Debug)]
pub enum Stop {
    /// A signal came, with this number.
    Signal(i32),
    /// The work failed.
    Failed(anyhow::Error),
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Self {
        Self::Failed(error)
    }
}

impl Interrupts {
    /// Starts listening for the signals that are not ignored, as SIGHUP is under `nohup`.
    pub fn listen() -> Self {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        Self(Signals::unless_ignored(&kinds))
    }

    /// Waits for the next signal and returns its number.
    pub async fn next(&mut self) -> i32 {
        self.0.next().await.as_raw_value()
    }

    /// Completes `work` despite signals, because a partial run could not be repaired. Prints `why`
    /// on a signal.
    pub async fn hold<T>(&mut self, why: &str, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                _ = self.next() => eprintln!("twinkeep: {why}"),
            }
        }
    }

    /// Runs `work`, and cancels it on a signal.
    pub async fn unless<T>(
        &mut self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> Result<T, Stop> {
        tokio::select! {
            biased;
            done = work => Ok(done?),
            number = self.next() => Err(Stop::Signal(number)),
        }
    }
}

/// Runs work to its end. On SIGINT, SIGTERM or SIGHUP it is dropped, which removes unfinished
/// files, and the process ends with 128 and the signal's number, as shells expect.
pub async fn until<T>(work: impl Future<Output = T>) -> T {
    let mut signals = Interrupts::listen();
    let number = tokio::select! {
        biased;
        done = work => return done,
        number = signals.next() => number,
    };
    // `select!` has dropped the work. Exit without waiting for the runtime, since one of its
    // threads may block on a terminal read indefinitely.
    eprintln!("twinkeep: interrupted; no partial files were left");
    std::process::exit(Outcome::Refused(Cause::Signal(number)).code().into())
}
