//! The listener's memory budget.

use std::io::Write as _;
use std::net::TcpStream;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use twinkeep_kmip::spec::Operation::{Create, Get, GetAttributes, Query};
use twinkeep_kmip::spec::Tag;
use twinkeep_kmip::ttlv::Fields;
use twinkeep_testkit::tier::sized;
use twinkeep_tests::agent::Agent;
use twinkeep_tests::kmip::{Connection, add_client, attribute, new_key, start_agent};
use twinkeep_tests::{Cluster, eventually};

use super::until_metric;

#[tokio::test(flavor = "multi_thread")]
async fn client_cannot_abort_the_agent_under_a_limit_of_128_mib() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let clients = add_client(&cluster, "ann", "main")? + &add_client(&cluster, "bob", "main")?;
    let agent = start_agent(&cluster, "a", &clients)?;
    // The limit also counts a stack of 2 MiB for each core.
    let more_cores = std::thread::available_parallelism()?.get().saturating_sub(2) as u64;
    let limit = Some((128 + 2 * more_cores) << 20);
    let pid = Pid::from_raw(agent.pid().try_into()?);
    prlimit(pid, Resource::Data, Rlimit { current: limit, maximum: limit })?;
    let open = |name| Connection::open(&cluster, &agent, name);
    let many = |count| (0..count).map(|_| open("ann")).collect::<anyhow::Result<Vec<_>>>();

    // Each 8 bytes are a structure, which takes the most memory once decoded.
    let chain = (0..9).fold(Tag::Data.with([]), |inner, _| Tag::Data.with([inner]));
    let nested = vec![chain; 700];
    let large = attribute("x-large", Fields(&nested));
    let id = open("ann")?.ids(Create, &new_key(std::slice::from_ref(&large)))?.remove(0);
    let id = Tag::UniqueIdentifier.is(id.as_str());
    let read = (GetAttributes, vec![id.clone(), Tag::AttributeName.is("x-large")]);
    let batch = vec![read; sized(16, 64)];
    let expected = vec![Ok(vec![id, large]); batch.len()];
    at_once(many(24)?, &|client| Ok(client.batch(&batch)? == expected))
        .context("large responses")?;
    at_once(many(200)?, &|client| Ok(client.call(Query, &nested)?.is_empty()))
        .context("large requests")?;

    let flat = attribute("x-large", vec![7_u8; 56_000].as_slice());
    let id = open("ann")?.ids(Create, &new_key(&[flat]))?.remove(0);
    let batch = vec![(GetAttributes, vec![Tag::UniqueIdentifier.is(id.as_str())]); 64];
    let (mut bob, mut not_reading) = (open("bob")?, many(sized(8, 48))?);
    not_reading.iter_mut().try_for_each(|client| client.send(&batch))?;
    let _unfinished = unfinished_handshakes(&agent, 30)?;
    let own = bob.create("disk")?;
    bob.on(&own, Get, &[])?;
    drop(not_reading);
    until_metric(&agent, "kmip_reserved_bytes{client=\"ann\"} 0\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn handshake_over_its_allowance_is_closed() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let agent = start_agent(&cluster, "a", &add_client(&cluster, "ann", "main")?)?;
    let _unfinished = unfinished_handshakes(&agent, 33)?;
    eventually(|| {
        ensure!(agent.log().contains("the handshake is over 32768 bytes"), "{}", agent.log());
        Ok(())
    })
}

/// Runs a check on all connections, each in its own thread.
fn at_once(
    clients: Vec<Connection>,
    check: &(impl Fn(&mut Connection) -> anyhow::Result<bool> + Sync),
) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let spawn = |mut client: Connection| scope.spawn(move || check(&mut client));
        for thread in clients.into_iter().map(spawn).collect::<Vec<_>>() {
            ensure!(thread.join().expect("no client panics")?, "wrong response");
        }
        Ok(())
    })
}

/// Opens 256 connections, which each send this much of a ClientHello of 60 KiB.
fn unfinished_handshakes(agent: &Agent, kib: usize) -> anyhow::Result<Vec<TcpStream>> {
    let mut records = [[22, 3, 1, 4, 0].as_slice(), &[0; 1024]].concat().repeat(kib);
    records[5..9].copy_from_slice(&[1, 0, 0xf0, 0]);
    let address = agent.address("kmip.listen")?;
    let open = |_| {
        let mut stream = TcpStream::connect(address)?;
        // The agent may have closed the connection.
        drop(stream.write_all(&records));
        Ok(stream)
    };
    (0..256).map(open).collect()
}
