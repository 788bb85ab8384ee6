//! Buckets with receipts.

use super::*;
use crate::receipts::{self, Catalog, Receipt, Reference, survey};

const CONTENT: &[u8] = b"snapshot";

/// Writes what a leader would. A snapshot is dated by its index.
struct Leader<'a> {
    directory: &'a Directory,
    folder: Folder,
    head: Option<Object>,
    receipt: Option<Reference>,
}

const fn saved_ms(index: u64) -> u64 {
    NOW_MS - 100_000 + index * 1000
}

fn receipt(folder: Folder, index: u64) -> Receipt {
    let Folder { cluster, incarnation, restore } = folder;
    let name = snapshots::Name {
        cluster,
        incarnation,
        index,
        saved_s: saved_ms(index) / 1000,
        root: None,
    };
    Receipt {
        snapshot: snapshots::Stored { name, bytes: CONTENT.len() as u64 },
        sha256: Some(object::sha256(CONTENT)),
        restore,
        is_continuous: true,
        expired_before: 0,
        requires: Vec::new(),
    }
}

fn reference(object: &Object) -> Reference {
    Name::parse(&object.path).unwrap().reference()
}

impl<'a> Leader<'a> {
    fn new(directory: &'a Directory, folder: Folder) -> Self {
        Self { directory, folder, head: None, receipt: None }
    }

    fn ship(&mut self, last: u64) -> String {
        let first = header(last, last, Link::Begins(Cause::Enabled));
        let header = self.head.as_ref().map_or(first, |head| following(head, last));
        let (header, requires) =
            (Header { folder: self.folder, ..header }, Vec::from_iter(self.receipt));
        let object = sign(&header, Some(requires), b"abc", &Key(1), Key(1).public()).unwrap();
        self.directory.write(&object.path, &object.bytes);
        self.head.insert(object).path.clone()
    }

    /// Returns the paths of the snapshot and its receipt.
    fn save(&mut self, mut receipt: Receipt) -> [String; 2] {
        receipt.requires.extend(self.receipt);
        let (name, bytes) = receipt.sign(&Key(1)).unwrap();
        self.directory.write(&name.snapshot.path(), CONTENT);
        self.directory.write(&name.path(), &bytes);
        self.receipt = Some(Reference::Receipt(name));
        [name.snapshot.path(), name.path()]
    }

    /// Returns the paths of a snapshot, its receipt and the two log objects after it.
    fn interval(&mut self, index: u64, expired_before: u64) -> [String; 4] {
        let [snapshot, receipt] =
            self.save(Receipt { expired_before, ..receipt(self.folder, index) });
        [snapshot, receipt, self.ship(index + 1), self.ship(index + 5)]
    }
}

impl Directory {
    fn delete(&self, path: &str) {
        std::fs::remove_file(self.path(path)).unwrap();
    }

    async fn verify_all(&self, expired_before_ms: u64) -> Report {
        self.verify_except(expired_before_ms, &[]).await
    }

    async fn verify_except(
        &self,
        expired_before_ms: u64,
        skipped: &[twinkeep_core::id::Incarnation],
    ) -> Report {
        let (keys, max_age) = (&[Key(1).public()], Duration::from_secs(300));
        let checks = Checks {
            cluster: FOLDER.cluster,
            keys,
            max_age,
            all: true,
            expired_before_ms,
            skipped,
            now_ms: || NOW_MS,
        };
        verify(&self.bucket(), checks).await.unwrap()
    }

    /// Checks that the bucket is intact, but not after any damage to one of these objects.
    async fn assert_needs(&self, paths: &[String], expired_before_ms: u64) {
        assert_eq!(self.verify_all(expired_before_ms).await.findings, [""; 0]);
        let is_whole = async || self.verify_all(expired_before_ms).await.findings.is_empty();
        for path in paths {
            let bytes = std::fs::read(self.path(path)).unwrap();
            let flipped = [&[bytes[0] ^ 1], &bytes[1..]].concat();
            for damaged in [&[], &bytes[..bytes.len() - 1], &flipped] {
                self.write(path, damaged);
                assert!(!is_whole().await, "{path} was changed");
            }
            self.delete(path);
            assert!(!is_whole().await, "{path} was deleted");
            self.write(path, &bytes);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn expiry_is_accepted_at_every_step_and_excuses_nothing_later() {
    // By retention, and by a declared lifecycle rule.
    for (signed, declared_ms) in [(20, 0), (0, saved_ms(11))] {
        let directory = Directory::with(&[]);
        let mut leader = Leader::new(&directory, FOLDER);
        let expired = [&[leader.ship(5)][..], &leader.interval(10, 0)].concat();
        let kept = [leader.interval(20, 0), leader.interval(30, signed)].concat();
        leader.ship(40);
        for path in &expired {
            assert_eq!(directory.verify_all(declared_ms).await.findings, [""; 0]);
            directory.delete(path);
            assert_eq!(directory.verify_all(0).await.intact, signed > 0, "{path}");
        }
        directory.assert_needs(&kept, declared_ms).await;
        let report = directory.verify_all(declared_ms).await;
        assert_eq!(report.tail, [reference(&leader.head.unwrap()).to_string()]);
        assert_eq!(report.hashed_snapshots, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn newer_snapshot_of_a_lower_incarnation_is_a_finding() {
    let directory = Directory::with(&[]);
    let mut ended = Leader::new(
        &directory,
        Folder { incarnation: FOLDER.incarnation.next().unwrap(), ..FOLDER },
    );
    ended.ship(5);
    ended.interval(10, 0);
    assert!(directory.verify(false, || NOW_MS).await.intact);
    Leader::new(&directory, FOLDER).save(receipt(FOLDER, 20));
    assert!(
        directory.verify(false, || NOW_MS).await.findings.concat().contains("higher --incarnation")
    );
}

#[tokio::test(start_paused = true)]
async fn deleted_test_copy_can_be_skipped() {
    let directory = Directory::with(&[]);
    let copy = Folder { incarnation: FOLDER.incarnation.next().unwrap(), ..FOLDER };
    let mut leader = Leader::new(&directory, FOLDER);
    leader.ship(5);
    leader.save(Receipt {
        requires: vec![Reference::log(copy, 99, &[1; 32])],
        ..receipt(FOLDER, 10)
    });
    leader.ship(11);
    assert_eq!(directory.verify_all(0).await.missing_objects, 1);
    let report = directory.verify_except(0, &[copy.incarnation]).await;
    assert!(
        report.intact && report.unchecked.concat().contains("--skip-incarnation"),
        "{report:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn snapshot_without_a_receipt_counts_only_from_before_the_upgrade() {
    let directory = Directory::with(&[]);
    directory.add_snapshot(5);
    Leader::new(&directory, FOLDER).save(receipt(FOLDER, 10));
    directory.add_snapshot(11);
    let counted = Catalog::list(&directory.bucket(), None).await.unwrap().counted(FOLDER);
    assert_eq!(Vec::from_iter(counted.iter().map(|one| one.name.index)), [5, 10]);
}

#[tokio::test(start_paused = true)]
async fn newest_snapshot_is_checked_without_all() {
    let directory = Directory::with(&[]);
    let mut leader = Leader::new(&directory, FOLDER);
    leader.ship(5);
    leader.interval(10, 0);
    let [snapshot, receipt, ..] = leader.interval(20, 0);
    let findings = async || directory.verify(false, || NOW_MS).await.findings.concat();
    let lost = async || Catalog::list(&directory.bucket(), None).await.unwrap().lost();
    assert!(findings().await.is_empty() && lost().await.is_empty());
    directory.write(&snapshot, &[0; CONTENT.len()]);
    assert!(findings().await.contains("its SHA-256 differs"));
    directory.write(&snapshot, b"snap");
    assert!(findings().await.contains("4 bytes, not 8"));
    directory.delete(&snapshot);
    assert!(findings().await.starts_with(&snapshot));
    assert_eq!(lost().await[0].path(), receipt);
    directory.delete(&receipt);
    assert!(findings().await.starts_with(&receipt));
}

#[tokio::test(start_paused = true)]
async fn bucket_without_receipts_says_what_is_not_checked() {
    let directory = Directory::with(&linked(Cause::Enabled, 5, &[10, 20]));
    directory.add_snapshot(7);
    let report = directory.verify_all(0).await;
    assert!(report.findings.is_empty() && !report.intact, "{report:?}");
    assert!(report.unchecked.concat().contains("were deleted"), "{report:?}");
    directory.write(&receipt(FOLDER, 15).snapshot.name.path(), b"");
    assert!(directory.verify(false, || NOW_MS).await.findings[0].contains("it is empty"));
}

#[tokio::test(start_paused = true)]
async fn schedule_without_a_log_is_judged_by_its_newest_receipt() {
    let directory = Directory::with(&[]);
    let mut leader = Leader::new(&directory, FOLDER);
    let paths = [10, 20]
        .map(|index| leader.save(Receipt { is_continuous: false, ..receipt(FOLDER, index) }));
    // Its leader failed before it wrote the receipt.
    directory.add_snapshot(30);
    directory.assert_needs(&paths.concat()[..3], 0).await;
    let late = directory.verify(false, || saved_ms(20) + 301_000).await;
    assert!(late.findings[0].contains("--max-age"), "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn restores_with_one_incarnation_are_kept_apart_and_must_not_overlap() {
    let directory = Directory::with(&[]);
    let [mut first, mut second] =
        [2, 1].map(|id| Leader::new(&directory, Folder { restore: Some([id; 16]), ..FOLDER }));
    first.ship(5);
    let earlier = first.interval(10, 0);
    first.ship(16);
    second.ship(5);
    second.interval(20, 20);
    directory.assert_needs(&earlier, 0).await;
    first.interval(30, 0);
    assert!(directory.verify_all(0).await.findings[0].contains("the same incarnation"));
}

#[tokio::test]
async fn survey_finds_the_end_of_every_branch() {
    let main = linked(Cause::Enabled, 5, &[10, 20, 30]);
    let sides = [
        Key(1).object(following(&main[1], 15)),
        Key(1).object(following(&main[0], 20)),
        linked(Cause::Gap, 40, &[]).remove(0),
    ];
    let directory = Directory::with(&[&main[..], &sides].concat());
    let found = survey::log_ends(&directory.bucket(), FOLDER, 0).await.unwrap();
    let mut expected: Vec<_> = sides.iter().chain(&main[2..]).map(reference).collect();
    expected.sort_unstable();
    assert_eq!(found, expected);
}

fn full_receipt(folder: Folder, index: u64, hash: [u8; 8]) -> Receipt {
    let snapshot = receipt(folder, index).snapshot;
    let requires = vec![
        Reference::Log { folder, last: index, hash },
        Reference::Receipt(receipts::Name {
            snapshot: snapshot.name,
            restore: folder.restore,
            hash,
        }),
        Reference::Snapshot(snapshot),
    ];
    Receipt { requires, expired_before: index, ..receipt(folder, index + 1) }
}

#[test]
fn receipt_has_its_golden_bytes() {
    let receipt = full_receipt(Folder { restore: Some([0xab; 16]), ..FOLDER }, 7, [0xcd; 8]);
    let (_, bytes) = receipt.sign(&Key(1)).unwrap();
    assert_eq!(std::str::from_utf8(&bytes).unwrap(), include_str!("../../receipts/receipt.golden"));
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..Default::default()
    })]

    #[test]
    fn receipts_round_trip_and_edited_references_differ(
        (restore, index, hash) in any::<(Option<[u8; 16]>, u32, [u8; 8])>(),
        at in any::<prop::sample::Index>(),
        extra in "[0-9A/_+é* (-]",
    ) {
        let receipt = full_receipt(Folder { restore, ..FOLDER }, index.into(), hash);
        for reference in &receipt.requires {
            let mut text = reference.to_string();
            text.insert_str(at.index(text.len()), &extra);
            prop_assert_ne!(Reference::parse(&text), Some(*reference));
        }
        let (_, bytes) = receipt.sign(&Key(1)).unwrap();
        prop_assert!(Receipt::open(&bytes[..at.index(bytes.len())]).is_err());
        prop_assert_eq!(Receipt::open(&bytes), Ok((receipt, Key(1).public())));
    }
}

#[tokio::test]
async fn incarnation_is_authentic_only_with_an_object_of_a_trusted_key() {
    let directory = Directory::with(&[]);
    let writer = Writer::open(directory.access(), directory.guard()).await.unwrap();
    let folder = |number| Folder { incarnation: Incarnation::new(number).unwrap(), ..FOLDER };
    let is_authentic = async |number, key: Key| {
        let catalog = Arc::new(writer.catalog(FOLDER.cluster).await.unwrap());
        writer.is_authentic(catalog, folder(number), true, vec![key.public()]).await.unwrap()
    };
    let [_, saved] = Leader::new(&directory, folder(2)).save(receipt(folder(2), 10));
    let shipped = Leader::new(&directory, folder(3)).ship(10);
    for number in [2, 3] {
        assert!(is_authentic(number, Key(1)).await && !is_authentic(number, Key(2)).await);
    }

    for (path, number) in [(saved, 2), (shipped, 3)] {
        let renamed = path.replace(&format!("incarnation-{number}"), "incarnation-9");
        directory.write(&renamed, &std::fs::read(directory.path(&path)).unwrap());
    }
    assert!(!is_authentic(9, Key(1)).await, "a copy under another name proves nothing");
}
