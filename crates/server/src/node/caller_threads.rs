//! The threads that serve callers, each with its own runtime.
//!
//! Raft, its heartbeats and control work run on the process's main runtime, so a flood of calls
//! does not delay them. A connection stays on one thread from handshake to close. On a
//! multi-threaded runtime, each response would cross threads from the task that produced it to the
//! task that writes it, which costs a unary call a third of its time
//! (docs/internals/benchmarks.md).

use std::thread;

use anyhow::Context;
use futures::future::try_join_all;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use twinkeep_sysmem::time_slice;

use crate::host::LaneServer;

/// Serves each lane on its own thread; returns when all have finished.
pub(crate) async fn run(lanes: Vec<LaneServer>) -> anyhow::Result<()> {
    let threads = lanes.into_iter().enumerate().map(|(number, lane)| start(number, lane));
    let completions = threads.collect::<anyhow::Result<Vec<_>>>()?;
    let ended = |completion: oneshot::Receiver<_>| async {
        completion.await.context("a request thread panicked")?
    };
    try_join_all(completions.into_iter().map(ended)).await.map(drop)
}

type Completion = oneshot::Receiver<anyhow::Result<()>>;

fn start(number: usize, lane: LaneServer) -> anyhow::Result<Completion> {
    let (ended, completion) = oneshot::channel();
    let work = move || {
        // The receiver is gone if the shutdown timeout has passed.
        let _ = ended.send(work(lane));
    };
    thread::Builder::new()
        .name(format!("callers-{number}"))
        .spawn(work)
        .context("cannot start a request thread")?;
    Ok(completion)
}

fn work(lane: LaneServer) -> anyhow::Result<()> {
    // A failure affects fairness, not correctness.
    if let Err(error) = time_slice::shorten(time_slice::CALLS) {
        tracing::warn!(%error, "cannot shorten the scheduler time slice of a request thread");
    }
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start a request runtime")?;
    let served = runtime.block_on(async { lane().await });
    // Blocking work that hangs must not keep the thread alive.
    runtime.shutdown_background();
    served
}
