//! CreateKey, replicated to five nodes and synced, beside etcd's put to three and to five members
//! on the same disk.
//!
//! The nodes or members and the load share both cores: what replication costs all of them counts.

use twinkeep_client::v1;
use twinkeep_report::Target;
use twinkeep_tests::Node;

use super::requests::{CREATE_KEY, ungated_key};
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::wire::frame;
use crate::servers::cluster::{APP, Nodes, ask};
use crate::servers::etcd::{self, Etcd};
use crate::subject::{Load, Subject};

/// Calls in flight.
const IN_FLIGHT: Load = Load::Unary(64);

/// CreateKey at the leader and at a follower, beside etcd's leader.
pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let at_leader = create_at(&bench.nodes, &bench.leader).await?;
    let at_follower = create_at(&bench.nodes, &bench.follower).await?;
    for (members, target) in [(3, 0.7), (5, 1.2)] {
        let name = format!("CreateKey × 64, to the put of {members} etcd members");
        let target = Target::AtLeast(target);
        if !Etcd::is_installed() {
            println!("etcd is not installed (scripts/setup bench): the comparison is a miss");
            bench.report.add(name, f64::NAN, "×", target);
            continue;
        }
        let etcd = Etcd::start(bench.folder.path(), members)?;
        let (server, spread) = (etcd.leader().await?, etcd.processes()?);
        let put = Subject { server, call: etcd::put(), load: IN_FLIGHT, spread };
        let title = format!("replicated write × 64, {members} etcd members");
        let [ours, put] = bench.compare(&title, Effort::Gate, [&at_leader, &put]).await?;
        bench.report.add(name, ours.rate / put.rate, "×", target);
        bench.show(format!("etcd put 256 B × 64, {members} members"), put.rate, "/s");
    }
    let subjects = [&at_leader, &at_follower];
    let [leader, follower] = bench.compare("CreateKey × 64", Effort::Gate, subjects).await?;
    bench.show("CreateKey × 64 at the leader", leader.rate, "/s");
    bench.show("CreateKey × 64, follower to leader", follower.rate / leader.rate, "×");
    Ok(())
}

pub(super) async fn create_at(nodes: &Nodes, node: &Node) -> anyhow::Result<Subject> {
    let server = nodes.server(node, APP)?;
    let request = nodes.cluster().new_key()?;
    let _: v1::CreateKeyResponse = ask(&server, CREATE_KEY, &request).await?;
    Ok(Subject {
        server,
        call: Call { refusal: Some(ungated_key), ..Call::same(CREATE_KEY, frame(&request)) },
        load: IN_FLIGHT,
        spread: nodes.processes()?,
    })
}
