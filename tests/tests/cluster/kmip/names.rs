//! A name belongs to one object, with several agents and after interrupted writes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use twinkeep_kmip::spec::Operation::{
    AddAttribute, Destroy, Get, GetAttributes, Locate, ModifyAttribute, ReKey,
};
use twinkeep_kmip::spec::{Reason, Tag};
use twinkeep_testkit::tier::sized;
use twinkeep_tests::Cluster;
use twinkeep_tests::kmip::{Connection, attribute, name};

use super::assert_fails;

const SECRET: &str = "twinkeep --token-file ann.token secret";

fn at_once<T: Send>(
    clients: &mut [Connection],
    call: &(impl Fn(usize, &mut Connection) -> T + Sync),
) -> Vec<T> {
    std::thread::scope(|scope| {
        let clients = clients.iter_mut().enumerate();
        let threads: Vec<_> =
            clients.map(|(number, client)| scope.spawn(move || call(number, client))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no client panics")).collect()
    })
}

pub(super) fn races(clients: &mut [Connection]) -> anyhow::Result<()> {
    let ids = [clients[0].create("first")?, clients[1].create("second")?];
    for round in 0..3 {
        // Two clients rename their objects, and the others create new ones.
        let wanted = format!("contested {round}");
        let results = at_once(clients, &|number, client| match ids.get(number) {
            Some(id) => client.on(id, ModifyAttribute, &[name(&wanted)]).map(|_| id.clone()),
            None => client.create(&wanted),
        });
        let winners: Vec<_> = results.iter().flatten().cloned().collect();
        assert_eq!(winners.len(), 1, "{results:?}");
        for client in &mut *clients {
            assert_eq!(client.locate(&wanted)?, winners);
        }
    }
    let added = at_once(clients, &|_, client| {
        client.on(&ids[0], AddAttribute, &[attribute("x-host", "esx")])
    });
    assert!(added.iter().all(Result::is_ok), "{added:?}");
    // Locate also brings this agent up to date.
    clients[0].locate("first")?;
    let hosts = clients[0].on(&ids[0], GetAttributes, &[Tag::AttributeName.is("x-host")])?;
    assert_eq!(hosts.len(), clients.len(), "no update is lost");
    Ok(())
}

/// The first client re-keys, while the others look for the name.
pub(super) fn locate_during_rekeys(clients: &mut [Connection]) -> anyhow::Result<()> {
    let (first, is_done) = (clients[0].create("moving")?, AtomicBool::new(false));
    let results = at_once(clients, &|number, client| {
        if number == 0 {
            let rekeyed = (0..sized(60, 300)).try_fold(first.clone(), |id, _| {
                anyhow::Ok(client.ids(ReKey, &[Tag::UniqueIdentifier.is(id.as_str())])?.remove(0))
            });
            is_done.store(true, Ordering::Relaxed);
            return rekeyed.map(drop);
        }
        while !is_done.load(Ordering::Relaxed) {
            anyhow::ensure!(client.locate("moving")?.len() == 1, "Locate missed the key");
        }
        Ok(())
    });
    results.into_iter().collect()
}

/// The first client collects the keys of a group, while the others' Re-keys conflict.
pub(super) fn conflicts_destroy_no_key(clients: &mut [Connection]) -> anyhow::Result<()> {
    for round in 0..5 {
        let label = format!("raced {round}");
        let (old, group) = (clients[0].create(&label)?, [attribute("Object Group", &*label)]);
        clients[0].on(&old, AddAttribute, &group)?;
        let (request, running) =
            ([Tag::UniqueIdentifier.is(old.as_str())], AtomicUsize::new(clients.len() - 1));
        let seen = at_once(clients, &|number, client| {
            let mut ids = Vec::new();
            if number > 0 {
                ids.extend(client.ids(ReKey, &request).into_iter().flatten());
                running.fetch_sub(1, Ordering::Relaxed);
            }
            while number == 0 && running.load(Ordering::Relaxed) > 0 {
                ids.extend(client.ids(Locate, &group).into_iter().flatten());
            }
            ids
        });
        let found = clients[0].ids(Locate, &group)?;
        let lost: Vec<_> = seen.iter().flatten().filter(|id| !found.contains(id)).collect();
        assert!(lost.is_empty(), "{lost:?}");
        assert_eq!(clients[0].locate(&label)?.len(), 1);
    }
    Ok(())
}

/// Plays an agent that stalls between its claim and its object, and resumes after the name is
/// taken.
pub(super) fn interrupted_writes(cluster: &Cluster, client: &mut Connection) -> anyhow::Result<()> {
    let (renamed, unwritten) = (client.create("old name")?, "0".repeat(32));
    for (wanted, id, commit, refusal) in [
        ("created", &unwritten, "create", "exists"),
        ("renamed", &renamed, "put --if-version v1", "v2"),
    ] {
        let claim = format!("kmip/ann/names/$(printf {wanted} | sha256sum | cut -c-64)");
        cluster.succeeds(&format!("printf {id} | {SECRET} create {claim}"))?;
        assert!(client.locate(wanted)?.is_empty());
        let taker = client.create(wanted)?;
        cluster.fails(
            &format!("printf late | {SECRET} {commit} kmip/ann/objects/{id}"),
            4,
            refusal,
        )?;
        assert_eq!(client.locate(wanted)?, [taker]);
    }
    assert!(!client.ids(Locate, &[])?.contains(&unwritten));
    assert_fails(client.on(&unwritten, Get, &[]), Reason::ItemNotFound, "");
    assert_fails(
        client.on(&renamed, ModifyAttribute, &[name("created")]),
        Reason::InvalidField,
        "already has",
    );
    for wanted in ["new name", "old name"] {
        client.on(&renamed, ModifyAttribute, &[name(wanted)])?;
        assert_eq!(client.locate(wanted)?, [renamed.as_str()]);
    }
    Ok(())
}

pub(super) fn destroy_and_restore(
    cluster: &Cluster,
    client: &mut Connection,
) -> anyhow::Result<()> {
    let text = "卷/../\n*";
    let id = client.create(text)?;
    let key = client.on(&id, Get, &[])?;
    client.on(&id, Destroy, &[])?;
    assert!(client.locate(text)?.is_empty());
    cluster.succeeds(&format!("{SECRET} restore kmip/ann/objects/{id}"))?;
    assert_eq!(client.locate(text)?, [id.as_str()]);
    assert_eq!(client.on(&id, Get, &[])?, key);
    client.on(&id, Destroy, &[])?;
    let successor = client.create(text)?;
    assert_eq!(client.locate(text)?, [successor]);
    Ok(())
}

fn shown_names(client: &mut Connection, id: &str) -> anyhow::Result<usize> {
    Ok(client.on(id, GetAttributes, &[Tag::AttributeName.is("Name")])?.len())
}

pub(super) fn restored_object_yields_to_the_newer_one(
    cluster: &Cluster,
    client: &mut Connection,
) -> anyhow::Result<()> {
    let old = client.create("reused")?;
    client.on(&old, Destroy, &[])?;
    let new = client.create("reused")?;
    let printed = cluster.succeeds(&format!("{SECRET} restore kmip/ann/objects/{old} 2>&1"))?;
    assert_eq!(client.locate("reused")?, [new.as_str()]);
    let repair = client.on(&old, ModifyAttribute, &[name("reused")]);
    let seen = (
        printed.contains("warning: if a newer KMIP object"),
        shown_names(client, &old)?,
        repair.is_err_and(|error| error.to_string().contains(&new)),
    );
    client.on(&new, Destroy, &[])?;
    assert_eq!((seen, client.locate("reused")?), ((true, 0, true), vec![old.clone()]));
    assert_eq!(shown_names(client, &old)?, 1);
    assert_fails(client.create("reused"), Reason::InvalidField, &old);
    client.on(&old, ModifyAttribute, &[name("reused")])?;
    assert_eq!(client.locate("reused")?, [old]);
    Ok(())
}

/// Undoes the last two writes of a Re-key, one after the other.
pub(super) fn interrupted_rekey_leaves_one_holder(
    cluster: &Cluster,
    client: &mut Connection,
) -> anyhow::Result<()> {
    let old = client.create("rotated")?;
    let new = client.ids(ReKey, &[Tag::UniqueIdentifier.is(old.as_str())])?.remove(0);
    let claim = "kmip/ann/names/$(printf rotated | sha256sum | cut -c-64)";
    let object = format!("kmip/ann/objects/{old}");
    for (undo, holder, other) in [
        (
            format!(
                "{SECRET} get {object} --version-id v2 -o linked; {SECRET} put {object} <linked"
            ),
            &new,
            &old,
        ),
        (format!("printf {old} | {SECRET} put {claim}"), &old, &new),
    ] {
        cluster.succeeds(&undo)?;
        assert_eq!(client.locate("rotated")?, [holder.as_str()]);
        assert_eq!([shown_names(client, holder)?, shown_names(client, other)?], [1, 0]);
    }
    let repeated = client.ids(ReKey, &[Tag::UniqueIdentifier.is(old.as_str())])?;
    assert_eq!(client.locate("rotated")?, repeated);

    // That one has finished, so another repeat would give a key without the name.
    let again = client.ids(ReKey, &[Tag::UniqueIdentifier.is(old.as_str())]);
    assert_fails(again, Reason::IllegalOperation, "has already replaced");
    assert_eq!(client.locate("rotated")?, repeated);
    Ok(())
}
