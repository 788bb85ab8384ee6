//! From when and until when a trail verifies.

use super::*;

/// Only the CLI flushed after enabling, so other clients left a bucket without a manifest.
#[tokio::test]
async fn every_node_delivers_a_first_manifest_without_a_flush() {
    let world = World::new(&[1, 2]);
    let nodes = [1, 2].map(|id| Node::start(&world, id));
    let id = world.enable(A, "a", Policy::DEFAULT);
    until(|| nodes.iter().all(|node| node.delivery.progress(id).delivered_until_ms > 0)).await;
    let report = world.verify("a", Range::default()).await;
    assert!(report.intact && report.trails[0].manifests == 2, "{report:?}");
}

#[tokio::test]
async fn trail_may_change_its_key_but_not_return_to_an_earlier_one() {
    let world = World::new(&[1]);
    let id = world.enable(A, "a", Policy::DEFAULT);
    let node = Node::start(&world, 1);
    let deliver_with = async |seed: u8| {
        *world.key_seed.lock() = seed;
        world.ahead_ms.fetch_add(60_000, Ordering::SeqCst);
        node.record(A, 1, 0).await;
        node.flush(id).await;
        world.sign(b"").unwrap().0
    };
    let keys = [deliver_with(1).await, deliver_with(2).await];
    let bucket = world.bucket("a");
    let report = verify(&bucket, &keys, Range::default()).await.unwrap();
    assert!(report.intact && report.trails[0].records == 2, "{report:?}");

    deliver_with(1).await;
    let report = verify(&bucket, &keys, Range::default()).await.unwrap();
    assert!(!report.intact && report.findings[0].contains("was replaced"), "{report:?}");

    tokio::time::pause();
    let report = verify(&bucket, &keys[1..], Range::default()).await.unwrap();
    assert!(report.findings[0].contains("public-key --all"), "{report:?}");
}

#[tokio::test]
async fn only_a_node_from_before_a_rotation_may_sign_with_the_old_key() {
    for (members, has_joined_later) in [(vec![1, 2], false), (vec![1], true)] {
        let world = World::new(&members);
        let id = world.enable(A, "a", Policy::DEFAULT);
        let deliver_with = async |node: &Node, seed: u8| {
            *world.key_seed.lock() = seed;
            world.ahead_ms.fetch_add(60_000, Ordering::SeqCst);
            node.record(A, 1, 0).await;
            node.flush(id).await;
            world.sign(b"").unwrap().0
        };
        let first = Node::start(&world, 1);
        let keys = [deliver_with(&first, 1).await, deliver_with(&first, 2).await];
        world.settings.lock().nodes = vec![1, 2];
        // Twice, because the first round may have read the settings already.
        deliver_with(&first, 2).await;
        deliver_with(&first, 2).await;
        first.stop().await;
        *world.key_seed.lock() = 1;
        let second = Node::start(&world, 2);
        deliver_with(&second, 1).await;

        let report = verify(&world.bucket("a"), &keys, Range::default()).await.unwrap();
        let is_found = report.findings.iter().any(|one| one.contains("before the node joined"));
        assert_eq!(is_found, has_joined_later, "{report:?}");
    }
}

#[tokio::test]
async fn verification_waits_for_first_manifests() {
    let world = World::new(&[1]);
    let id = world.enable(A, "a", Policy::DEFAULT);
    let node = Node::start(&world, 1);
    node.flush(id).await;
    let scope = format!("a/{A}");
    world.rename(&scope, "on-its-way");
    tokio::time::pause();
    let arrive = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.rename("on-its-way", &scope);
    };
    let (report, ()) = tokio::join!(world.verify("a", Range::default()), arrive);
    assert!(report.intact, "{report:?}");
}

#[tokio::test]
async fn trail_is_complete_only_until_the_period_of_a_crash() {
    // After hours down, the node ends the period of the crash before it reads the crash's mark.
    for down_ms in [0, 3 * HOUR_MS] {
        let world = World::new(&[1]);
        let id = world.enable(A, "a", Policy::DEFAULT);
        let node = Node::start(&world, 1);
        node.flush(id).await;
        let flushed_ms = node.delivery.progress(id).delivered_until_ms;
        world.ahead_ms.fetch_add(60_000, Ordering::SeqCst);
        node.record(A, 3, 0).await;
        node.stop().await;
        let crash_ms = world.unix_ms();
        world.ahead_ms.fetch_add(60_000 + down_ms, Ordering::SeqCst);
        let node = Node::start(&world, 1);
        node.flush(id).await;

        let report = world.verify("a", Range::default()).await;
        assert!(report.intact && report.trails[0].gaps[0].contains("crashed"), "{report:?}");
        assert_eq!(report.trails[0].complete_until_unix_ms, flushed_ms, "{report:?}");
        let until_crash = Range { until_ms: Some(crash_ms), ..Range::default() };
        assert!(!world.verify("a", until_crash).await.intact);
    }
}

#[tokio::test]
async fn undelivered_records_of_a_removed_log_are_a_signed_gap() {
    let world = World::new(&[1]);
    let id = world.enable(A, "a", Policy::DEFAULT);
    let node = Node::start(&world, 1);
    node.flush(id).await;
    node.record(A, 5, 0).await;
    node.stop().await;
    world.rename("log-1", "set-aside");
    let node = Node::start(&world, 1);
    let later = node.record(A, 30, 0).await;
    node.flush(id).await;
    assert_eq!(world.search("a", Filter::default()).await, later);
    let report = world.verify("a", Range::default()).await;
    assert!(report.trails[0].gaps[0].contains("records 2 to 6 were missing"), "{report:?}");
}

/// The spooler signs, and the uploader asks for access. A panic used to end either unnoticed.
#[tokio::test]
async fn panic_is_reported_and_loses_no_record() {
    for method in ["sign", "access"] {
        let world = World::new(&[1]);
        let id = world.enable(A, "a", Policy::DEFAULT);
        let node = Node::start(&world, 1);
        node.flush(id).await;
        *world.panics_in.lock() = method;
        node.record(A, 3, 0).await;
        let error = node.try_flush(id).await.error;
        assert!(error.contains("internal error"), "{method}: {error}");
        *world.panics_in.lock() = "";
        until(|| node.delivery.progress(id).error.is_empty()).await;
        node.flush(id).await;
        let report = world.verify("a", Range::default()).await;
        assert!(report.intact && report.trails[0].records == 3, "{method}: {report:?}");
    }
}
