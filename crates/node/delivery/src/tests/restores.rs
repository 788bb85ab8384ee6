//! Trails across a restore, and acknowledged losses of nodes.

use twinkeep_audit::signed;
use twinkeep_core::id::Incarnation;
use twinkeep_core::record::RestoreRecord;

use super::*;
use crate::manifest::Restored;
use crate::{Acknowledgement, LostNode, store_acknowledgement};

const MINUTE_MS: u64 = 60_000;

/// Returns a cluster with one node that is restored from `source`, two minutes later. It reaches
/// the buckets of `home`.
fn restore(home: &World, source: &World, id: u8, node: u64) -> Arc<World> {
    let (world, old) = (World::new(&[node]), source.settings.lock().clone());
    world.guard.set(AllowList { directories: vec![home.path("a")], ..AllowList::default() });
    world.ahead_ms.store(source.unix_ms() - START_MS + 2 * MINUTE_MS, Ordering::SeqCst);
    let record = RestoreRecord {
        begins: Incarnation::new(2).unwrap(),
        id: [id; 16],
        previous: old.restore.map(|restore| restore.id),
        at_ms: world.unix_ms(),
        point_index: 1,
        point_ms: START_MS,
        former_nodes: old.nodes.iter().map(|node| NodeId::new(*node).unwrap()).collect(),
        is_recorded: true,
    };
    world.settings.lock().restore = Some(record);
    world.settings.lock().destinations = old.destinations;
    world
}

fn restored_ms(world: &World) -> u64 {
    world.settings.lock().restore.as_ref().unwrap().at_ms
}

/// Has every node deliver two periods, and then lose its disk.
async fn deliver(world: &Arc<World>, id: DestinationId) {
    let nodes = world.settings.lock().nodes.clone();
    for node in nodes {
        let node = Node::start(world, node);
        for _ in 0..2 {
            node.record(A, 2, 0).await;
            node.flush(id).await;
            world.ahead_ms.fetch_add(1000, Ordering::SeqCst);
        }
        node.stop().await;
    }
}

async fn acknowledge(world: &World, lost: &LostNode) -> String {
    let (by, reason) = ("ann".to_owned(), "fire".to_owned());
    let body = Acknowledgement { lost: lost.clone(), by, at_unix_ms: START_MS, reason };
    store_acknowledgement(&world.bucket("a"), &signed::sign(&body, world).unwrap()).await.unwrap()
}

/// Deletes the files whose paths in the bucket contain one of the texts. Returns what puts them
/// back.
fn delete(world: &World, texts: &[&str]) -> impl FnOnce() + use<> {
    let (root, mut deleted) = (world.path("a"), Vec::new());
    for path in files(&root) {
        let name = path.strip_prefix(&root).unwrap().to_str().unwrap();
        if texts.iter().any(|text| name.contains(*text)) {
            let bytes = std::fs::read(&path).unwrap();
            std::fs::remove_file(&path).unwrap();
            deleted.push((path, bytes));
        }
    }
    assert!(!deleted.is_empty(), "{texts:?}");
    move || deleted.into_iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap())
}

fn since(since_ms: u64) -> Range {
    Range { since_ms: Some(since_ms), ..Range::default() }
}

fn lost_ids(report: &Report) -> Vec<u64> {
    report.lost_nodes.iter().map(|lost| lost.node).collect()
}

fn has(report: &Report, text: &str) -> bool {
    !report.intact && report.findings.iter().any(|finding| finding.contains(text))
}

#[test]
fn acknowledgement_and_restore_have_their_golden_bytes() {
    let lost = LostNode {
        scope: "s".to_owned(),
        destination: "d".to_owned(),
        restore: None,
        node: 1,
        last_number: 2,
        last_sha256: "h".to_owned(),
        last_end_unix_ms: 3,
        unverified: Vec::new(),
    };
    let body = Acknowledgement { lost, by: "b".to_owned(), at_unix_ms: 4, reason: "r".to_owned() };
    let document = String::from_utf8(signed::sign(&body, &*World::new(&[])).unwrap()).unwrap();
    assert_eq!(
        document.lines().next().unwrap(),
        concat!(
            r#"{"type":"twinkeep-audit-acknowledgement-v1","#,
            r#""lost":{"scope":"s","destination":"d","restore":null,"node":1,"#,
            r#""last_number":2,"last_sha256":"h","last_end_unix_ms":3},"#,
            r#""by":"b","at_unix_ms":4,"reason":"r"}"#,
        )
    );
    assert_eq!(body.name("0123456789abcdef"), "s/acknowledgements/node-1_0123456789ab.json");

    let record = RestoreRecord {
        begins: Incarnation::FIRST,
        id: [0xab; 16],
        previous: None,
        at_ms: 5,
        point_index: 0,
        point_ms: 0,
        former_nodes: vec![NodeId::FIRST],
        is_recorded: false,
    };
    assert_eq!(
        serde_json::to_string(&Restored::new(&record, 4)).unwrap(),
        concat!(
            r#"{"id":"abababababababababababababababab","at_unix_ms":5,"#,
            r#""previous":null,"former_nodes":[1]}"#,
        )
    );
    assert!(Restored::new(&record, 6).former_nodes.is_empty(), "enabled after the restore");
}

#[tokio::test]
async fn trail_before_a_restore_is_required_before_and_after_its_acknowledgement() {
    let home = World::new(&[1, 2]);
    let id = home.enable(A, "a", Policy::DEFAULT);
    deliver(&home, id).await;
    let world = restore(&home, &home, 7, 3);
    deliver(&world, id).await;
    let at_ms = restored_ms(&world);
    tokio::time::pause();

    let report = home.verify("a", Range::default()).await;
    assert_eq!((lost_ids(&report), report.findings.len()), (vec![1, 2], 2), "{report:?}");
    let new = &report.trails[1];
    assert_eq!((new.from_unix_ms, new.restore.clone()), (at_ms, Some("07".repeat(16))));
    assert!(home.verify("a", since(at_ms + 1)).await.intact);
    let undo = delete(&home, &["_node-1_", "_node-2_"]);
    let emptied = home.verify("a", since(START_MS)).await;
    assert!(
        has(&emptied, "trail before the restore") && lost_ids(&emptied) == [1, 2],
        "{emptied:?}"
    );
    undo();

    for lost in &report.lost_nodes {
        acknowledge(&home, lost).await;
    }
    for range in [Range::default(), since(START_MS), since(at_ms - 1)] {
        let report = home.verify("a", range).await;
        let gaps = report.trails.iter().flat_map(|trail| &trail.gaps);
        assert!(report.intact && report.lost_nodes.is_empty(), "{range:?}: {report:?}");
        assert_eq!(gaps.filter(|gap| gap.contains("ann acknowledged")).count(), 2, "{report:?}");
    }
    let across = Range { until_ms: Some(at_ms), ..Range::default() };
    assert!(has(&home.verify("a", across).await, "complete only until"));

    let last = format!("_{}.json", &report.lost_nodes[0].last_sha256[..12]);
    for (texts, finding) in [
        (vec!["_node-1_", "_node-2_"], "now missing or different"),
        (vec!["_node-1_", "_node-2_", "_node-3_"], "now missing or different"),
        (vec!["_node-2_"], "node 2: it has no manifests"),
        (vec![last.as_str()], "now missing or different"),
        (vec!["acknowledgements/node-2"], "node 2: its last manifest is missing"),
    ] {
        let undo = delete(&home, &texts);
        for range in [Range::default(), since(START_MS)] {
            let report = home.verify("a", range).await;
            assert!(has(&report, finding), "{texts:?}: {report:?}");
        }
        undo();
    }
}

#[tokio::test]
async fn acknowledgement_excuses_only_the_objects_that_the_lost_node_was_uploading() {
    let home = World::new(&[1]);
    let id = home.enable(A, "a", Policy::DEFAULT);
    deliver(&home, id).await;
    deliver(&restore(&home, &home, 7, 2), id).await;
    tokio::time::pause();
    let complete = home.verify("a", Range::default()).await;

    // Node 1 died before it uploaded the manifest of its last records.
    let records = files(&home.path(&format!("a/{A}/records")));
    let file = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
    let period = |path: &PathBuf| file(path).split('_').nth(3).unwrap()[..8].to_owned();
    let own = records.iter().filter(|path| file(path).contains("_node-1_"));
    let object = own.max_by_key(|path| period(path)).unwrap();
    for manifest in files(&home.path(&format!("a/{A}/manifests"))) {
        if file(&manifest).contains("_node-1_") && period(&manifest) >= period(object) {
            std::fs::remove_file(manifest).unwrap();
        }
    }
    let report = home.verify("a", Range::default()).await;
    assert!(has(&report, "is in no manifest") && report.unverified.is_empty(), "{report:?}");
    let lost = &report.lost_nodes[0];
    assert_eq!((lost.node, lost.unverified.len()), (1, 1), "{report:?}");

    // Only the period after the acknowledged manifest can be excused.
    let other = LostNode { last_number: lost.last_number + 1, ..lost.clone() };
    let name = acknowledge(&home, &other).await;
    assert!(has(&home.verify("a", Range::default()).await, "is in no manifest"));
    drop(delete(&home, &[name.as_str()]));

    acknowledge(&home, lost).await;
    let report = home.verify("a", Range::default()).await;
    assert!(report.intact && report.unverified.len() == 1, "{report:?}");
    assert!(report.unverified[0].ends_with(&file(object)), "{report:?}");
    let counted = |report: &Report| report.trails.iter().map(|trail| trail.records).sum::<u64>();
    assert!(counted(&report) < counted(&complete), "{report:?}");

    let planted = object.with_file_name(file(object).replace(".jsonl", "0.jsonl"));
    std::fs::copy(object, &planted).unwrap();
    assert!(has(&home.verify("a", Range::default()).await, &file(&planted)));
    std::fs::remove_file(planted).unwrap();
    std::fs::write(object, b"other").unwrap();
    assert!(has(&home.verify("a", Range::default()).await, &file(object)));
}

#[tokio::test]
async fn each_restore_requires_the_trail_of_the_one_before() {
    let home = World::new(&[1]);
    let id = home.enable(A, "a", Policy::DEFAULT);
    deliver(&home, id).await;
    let first = restore(&home, &home, 7, 2);
    deliver(&first, id).await;
    deliver(&restore(&home, &first, 8, 3), id).await;
    tokio::time::pause();

    let report = home.verify("a", since(restored_ms(&first) + 1)).await;
    assert_eq!(lost_ids(&report), [2], "{report:?}");
    assert_eq!(report.lost_nodes[0].restore, Some("07".repeat(16)));
    // For the same node and destination, but in another trail.
    let empty = LostNode {
        last_number: 0,
        last_sha256: String::new(),
        last_end_unix_ms: 0,
        ..report.lost_nodes[0].clone()
    };
    acknowledge(&home, &LostNode { restore: None, ..empty.clone() }).await;
    drop(delete(&home, &["_node-1_", "_node-2_"]));
    assert_eq!(lost_ids(&home.verify("a", Range::default()).await), [2]);
    acknowledge(&home, &empty).await;
    let report = home.verify("a", Range::default()).await;
    assert!(report.intact && report.trails[0].gaps[0].contains("without manifests"), "{report:?}");
}

#[tokio::test]
async fn restored_copy_does_not_disturb_the_original_trail() {
    let home = World::new(&[1]);
    let id = home.enable(A, "a", Policy::DEFAULT);
    let first = Node::start(&home, 1);
    first.flush(id).await;
    let copy = restore(&home, &home, 7, 2);
    let copied = Node::start(&copy, 2);
    // Production later gives the copy's node id to a node of its own.
    home.settings.lock().nodes = vec![1, 2];
    home.ahead_ms.fetch_add(5 * MINUTE_MS, Ordering::SeqCst);
    let second = Node::start(&home, 2);
    copy.ahead_ms.fetch_add(20 * MINUTE_MS, Ordering::SeqCst);
    for node in [&first, &second, &copied] {
        node.record(A, 2, 0).await;
        node.flush(id).await;
    }

    let until =
        |minutes: u64| Range { until_ms: Some(START_MS + minutes * MINUTE_MS), ..Range::default() };
    let report = home.verify("a", until(5)).await;
    assert!(report.intact && report.trails.len() == 2, "{report:?}");
    assert!(report.trails[1].complete_until_unix_ms > START_MS + 20 * MINUTE_MS, "{report:?}");
    assert!(has(&home.verify("a", until(20)).await, "complete only until"));
}

#[tokio::test]
async fn node_that_was_removed_while_down_is_acknowledged_only_with_a_current_key() {
    let world = World::new(&[1, 2]);
    let id = world.enable(A, "a", Policy::DEFAULT);
    let (node, down) = (Node::start(&world, 1), Node::start(&world, 2));
    let mut keys = Vec::new();
    for seed in [1, 2] {
        *world.key_seed.lock() = seed;
        keys.push(world.sign(b"").unwrap().0);
        world.ahead_ms.fetch_add(MINUTE_MS, Ordering::SeqCst);
        down.flush(id).await;
        node.flush(id).await;
    }
    down.stop().await;
    world.settings.lock().nodes = vec![1];
    // Twice, because the first round may have read the settings already.
    for _ in 0..2 {
        world.ahead_ms.fetch_add(MINUTE_MS, Ordering::SeqCst);
        node.flush(id).await;
    }
    node.stop().await;
    let bucket = world.bucket("a");
    let check = async || verify(&bucket, &keys, Range::default()).await.unwrap();
    let report = check().await;
    assert_eq!(lost_ids(&report), [2], "{report:?}");

    for (seed, finding) in [(1, "had been replaced"), (3, "signed by another key")] {
        *world.key_seed.lock() = seed;
        let name = acknowledge(&world, &report.lost_nodes[0]).await;
        let refused = check().await;
        assert!(has(&refused, finding) && lost_ids(&refused) == [2], "{refused:?}");
        drop(delete(&world, &[name.as_str()]));
    }
    *world.key_seed.lock() = 2;
    let name = acknowledge(&world, &report.lost_nodes[0]).await;
    assert!(check().await.intact);
    world.rename(&format!("a/{name}"), &format!("a/{name}.copy"));
    assert!(has(&check().await, "was moved"));
}
