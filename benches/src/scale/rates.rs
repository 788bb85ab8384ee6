//! The rates of writes that change what readers see, beside CreateKey. The nodes and the load share
//! both cores.

use std::time::Duration;

use futures::future::try_join_all;
use twinkeep_report::{Report, Target};
use twinkeep_tests::writes::WriteKind::{self, CreateAlias, CreateKey, PutSecretValue, TagKey};
use twinkeep_tests::writes::Writer;

use crate::load::sample::{count, median};
use crate::load::window::{Timing, Window};
use crate::servers::cluster::Nodes;
use crate::system::cores;

/// The baseline comes first.
const KINDS: [WriteKind; 4] = [CreateKey, PutSecretValue, TagKey, CreateAlias];
/// Each call in flight has its own key or secret, so that none conflict.
pub(super) const IN_FLIGHT: usize = 64;
const TIMING: Timing =
    Timing { warm_up: Duration::from_millis(300), measure: Duration::from_secs(2) };

pub(super) async fn run(nodes: &Nodes, rounds: u16, report: &mut Report) -> anyhow::Result<()> {
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    let client = nodes.client(&nodes.leader_and_follower().await?.0)?;
    let instance = nodes.cluster().first_instance()?;
    let mut writers = Vec::new();
    for kind in KINDS {
        for _ in 0..IN_FLIGHT {
            writers.push(Writer::new(kind, &client, &instance).await?);
        }
    }
    let mut rates = KINDS.map(|_| Vec::new());
    for _ in 0..rounds {
        for (writers, rates) in writers.chunks_mut(IN_FLIGHT).zip(&mut rates) {
            rates.push(rate(writers).await?);
        }
    }
    let rates = rates.map(median);
    for (kind, rate) in KINDS.into_iter().zip(rates) {
        let name = format!("{kind} × {IN_FLIGHT}");
        report.add(name.clone(), rate, "/s", Target::None);
        if kind != CreateKey {
            report.add(format!("{name}, to CreateKey"), rate / rates[0], "×", Target::AtLeast(0.8));
        }
    }
    Ok(())
}

pub(super) async fn rate(writers: &mut [Writer]) -> anyhow::Result<f64> {
    let window = Window::new();
    let writing = try_join_all(writers.iter_mut().map(|writer| keep_writing(writer, &window)));
    let (totals, writes) = tokio::try_join!(window.run(TIMING, &[], &[]), writing)?;
    Ok(count(writes.iter().sum()) / totals.time.as_secs_f64())
}

/// Returns the number of writes that were acknowledged while the window was open.
async fn keep_writing(writer: &mut Writer, window: &Window) -> anyhow::Result<u64> {
    let mut writes = 0;
    while !window.is_over() {
        writer.write().await?;
        writes += u64::from(window.is_open());
    }
    Ok(writes)
}
