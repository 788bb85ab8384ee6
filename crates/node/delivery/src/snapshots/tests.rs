use std::sync::Arc;

use proptest::prelude::*;
use tempfile::TempDir;
use twinkeep_core::id::Incarnation;
use twinkeep_outbound::{AllowList, Guard};

use super::*;
use crate::{Access, BucketUrl};

fn name(cluster: u8, incarnation: u64, index: u64, saved_s: u64) -> Name {
    Name {
        cluster: ClusterId::from_bytes([cluster; 16]),
        incarnation: Incarnation::new(incarnation).unwrap(),
        index,
        saved_s,
        root: None,
    }
}

fn allowed(folder: &TempDir) -> (Access, Arc<Guard>) {
    let access = Access {
        url: BucketUrl::Directory(folder.path().to_owned()),
        access_key_id: String::new(),
        secret: String::new().into(),
        session_token: None,
        ca_pem: String::new(),
    };
    let guard = Guard::new(AllowList {
        directories: vec![folder.path().to_owned()],
        ..AllowList::default()
    });
    (access, Arc::new(guard))
}

async fn directory() -> (TempDir, Writer, Bucket) {
    let folder = tempfile::tempdir().unwrap();
    let (access, guard) = allowed(&folder);
    let bucket = Bucket::open(&access).unwrap();
    (folder, Writer::open(access, guard).await.unwrap(), bucket)
}

#[tokio::test]
async fn directory_that_left_the_allow_list_is_named_in_the_remedy() {
    let folder = tempfile::tempdir().unwrap();
    let (access, guard) = allowed(&folder);
    let bucket = Bucket::with_guard(&access, Some(Arc::clone(&guard))).unwrap();
    guard.set(AllowList::default());
    let error = bucket.checked("log/1").await.unwrap_err().to_string();
    assert!(error.contains(&format!("[{:?}]", folder.path())), "{error}");
}

fn pieces(bytes: &[u8]) -> impl Stream<Item = Result<Bytes, BucketError>> + Send {
    stream::iter(bytes.chunks(700_001).map(Bytes::copy_from_slice).map(Ok))
}

#[test]
fn only_exact_names_are_snapshots() {
    let path = format!(
        "snapshots/clu-{}/20270115T080000Z_incarnation-2_index-42.snapshot",
        "01".repeat(16)
    );
    assert_eq!(Name::parse(&path), Some(name(1, 2, 42, 1_800_000_000)));
    let labelled = Name { root: "2-9fb2a169".parse().ok(), ..name(1, 2, 42, 1_800_000_000) };
    assert_eq!(labelled.path(), path.replace("-42", "-42_root-2-9fb2a169"));
    assert_eq!(Name::parse(&labelled.path()), Some(labelled));
    for (from, to) in [
        ("-42", "-042"),
        ("-42", "-+42"),
        ("/2027", "/kept/2027"),
        ("Z_", "Z_kept_"),
        (".snapshot", ".snapshot#1"),
        ("-2_", "-0_"),
        ("-42", "-42_root-"),
        ("-42", "-42_root-2-9FB2A169"),
    ] {
        assert_eq!(Name::parse(&path.replace(from, to)), None, "{to}");
    }
}

#[tokio::test]
async fn snapshots_of_any_size_are_read_back() {
    let (_folder, writer, bucket) = directory().await;
    let pattern = Vec::from_iter(0..251).repeat(PART_BYTES / 100);
    for size in [1, PART_BYTES - 1, PART_BYTES, 2 * PART_BYTES + 1] {
        let (stored, hash) = writer
            .upload(name(1, 1, size as u64, 0), pieces(&pattern[..size]).boxed())
            .await
            .unwrap();
        assert_eq!(list(&bucket, None).await.unwrap().last(), Some(&stored));
        assert_eq!(sha256(&bucket, stored).await, Ok(hash));
        let parts: Vec<_> = read(&bucket, stored).try_collect().await.unwrap();
        assert!(parts.concat() == pattern[..size], "{size}");
    }
}

#[tokio::test]
async fn upload_streams_its_parts_and_leaves_nothing_if_interrupted() {
    let (folder, writer, _) = directory().await;
    let snapshot = name(1, 1, 1, 0);
    let on_disk = || {
        let files = std::fs::read_dir(folder.path().join(name::folder(snapshot.cluster)));
        files.into_iter().flatten().map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>()
    };
    for (size, written) in [(10, 0), (2 * PART_BYTES + 10, 2 * PART_BYTES)] {
        let bytes = vec![7; size];
        let data = pieces(&bytes).chain(stream::once(async { Err(text(on_disk())) }));
        assert_eq!(writer.upload(snapshot, data.boxed()).await, Err(text(written)));
        assert_eq!(on_disk(), 0);
    }
}

#[tokio::test]
async fn links_out_of_the_allowed_directory_are_refused() {
    let ((folder, writer, _), (outside, other, _)) = (directory().await, directory().await);
    let snapshot = name(1, 1, 1, 0);
    let (stored, _) = other.upload(snapshot, pieces(b"kept").boxed()).await.unwrap();
    std::os::unix::fs::symlink(outside.path().join(name::ROOT), folder.path().join(name::ROOT))
        .unwrap();
    assert!(writer.list(snapshot.cluster).await.is_err() && writer.delete(snapshot).await.is_err());
    assert!(writer.upload(snapshot, pieces(&vec![0; PART_BYTES]).boxed()).await.is_err());
    assert_eq!(other.list(snapshot.cluster).await.unwrap(), [stored]);
}

fn names() -> impl Strategy<Value = Name> {
    (0..2_u8, 1..3_u64, 0..30_u64, 0..1_u64 << 33).prop_map(
        |(cluster, incarnation, index, saved_s)| name(cluster, incarnation, index, saved_s),
    )
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..Default::default()
    })]

    #[test]
    fn names_round_trip_and_edited_names_differ(
        name in names(),
        at in 0..90_usize,
        extra in "[0-9/_+é-]",
    ) {
        let mut path = name.path();
        prop_assert_eq!(Name::parse(&path), Some(name));
        path.insert_str(at, &extra);
        prop_assert_ne!(Name::parse(&path), Some(name));
    }

    #[test]
    fn retention_deletes_only_the_oldest_own_snapshots(
        others in prop::collection::btree_set(names(), 0..60), newest in names(), keep in 0..6_u32,
    ) {
        let listed: Vec<_> =
            others.iter().rev().chain([&newest]).map(|&name| Stored { name, bytes: 1 }).collect();
        let deleted = expired(&listed, newest, keep);
        let own = Name { index: 0, saved_s: 0, ..newest }..newest;
        prop_assert!(!deleted.contains(&newest));
        for name in &others {
            let is_surplus = keep > 0
                && own.contains(name)
                && others.range(*name..newest).count() >= keep as usize;
            prop_assert_eq!(deleted.contains(name), is_surplus);
        }
    }
}
