//! Encrypt with a JWT that lists 200 groups, beside one that lists none.

use twinkeep_report::Target;

use super::callers;
use super::requests::{self, ENCRYPT};
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::wire::frame;
use crate::servers::Server;
use crate::subject::{Load, Subject};
use crate::system::cores;

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let nodes = bench.start_second_cluster()?;
    let (cluster, count) = (nodes.cluster(), if bench.is_quick() { 2 } else { 200 });
    let (alone, member) =
        (callers::member(cluster, "alone", 0)?, callers::member(cluster, "member", count)?);
    let padded = callers::padded(cluster, "padded", member.len() - alone.len())?;
    cluster.until_caught_up().await?;

    let (_, follower) = nodes.leader_and_follower().await?;
    let call = Call::same(ENCRYPT, frame(&requests::encrypt(&cluster.first_key()?, 1024)));
    let subject = |name, jwt: &str| {
        let server = Server { name, ..nodes.grpc_with_bearer(&follower, jwt)? };
        cores::pin(server.process, &[cores::SERVER])?;
        anyhow::Ok(Subject::alone(server, call.clone(), Load::Unary(64)))
    };
    let subjects =
        [subject("no groups", &alone)?, subject("as long", &padded)?, subject("groups", &member)?];
    let [alone, padded, member] =
        bench.compare("Encrypt by JWT", Effort::Gate, subjects.each_ref()).await?;
    let name = format!("processor time of Encrypt with {count} groups");
    let ratio = member.server_us / alone.server_us;
    bench.report.add(format!("{name}, to none"), ratio, "×", Target::AtMost(1.1));
    let ratio = member.server_us / padded.server_us;
    bench.show(format!("{name}, to a JWT of the same length without groups"), ratio, "×");
    Ok(())
}
