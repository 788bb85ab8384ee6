//! A saved snapshot needs only the root key, and any damage to it is detected.

use std::io::{self, Read as _, Write as _};

use ring::digest::{SHA256, digest};
use twinkeep_core::id::Incarnation;
use twinkeep_envelope::OpenKey;
use twinkeep_envelope::file::ChunkSize;

use super::{CLUSTER, Cluster};
use crate::saved::{SavedError, SavedFile, SnapshotInfo};

const INFO: SnapshotInfo = SnapshotInfo {
    cluster: CLUSTER,
    incarnation: Incarnation::FIRST,
    index: 77,
    saved_ms: 1_800_000_000_000,
    root: None,
};

fn chunk() -> usize {
    ChunkSize::default().bytes()
}

fn content(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn saved(cluster: &Cluster, content: &[u8]) -> Vec<u8> {
    let mut writer = cluster.keyring().save(&INFO, Vec::new()).unwrap();
    writer.write_all(content).unwrap();
    writer.finish().unwrap()
}

fn opened(file: &[u8], root: &OpenKey) -> io::Result<Vec<u8>> {
    let file = SavedFile::read(file).map_err(io::Error::other)?;
    assert_eq!(*file.info(), INFO);
    let mut content = Vec::new();
    file.open(root).map_err(io::Error::other)?.read_to_end(&mut content)?;
    Ok(content)
}

fn root(cluster: &Cluster) -> OpenKey {
    cluster.output.bundle.recover(&cluster.identities).unwrap()
}

#[test]
fn saved_snapshot_decrypts_with_the_recovery_bundle() {
    let cluster = Cluster::new();
    let root = root(&cluster);
    for len in [0, 1, chunk() - 1, chunk(), chunk() + 1, 3 * chunk() + 7] {
        let content = content(len);
        assert_eq!(opened(&saved(&cluster, &content), &root).unwrap(), content, "{len} bytes");
    }
}

#[test]
fn root_key_of_another_cluster_does_not_decrypt_a_snapshot() {
    let cluster = Cluster::new();
    let file = saved(&cluster, b"content");
    let other = root(&Cluster::new());
    let refused = SavedFile::read(&file[..]).unwrap().open(&other).unwrap_err();
    assert!(matches!(refused, SavedError::CannotDecrypt { cluster: CLUSTER, .. }), "{refused}");
}

#[test]
fn truncation_or_modification_is_detected_anywhere() {
    let cluster = Cluster::new();
    let root = root(&cluster);
    let content = content(2 * chunk() + 9);
    let file = saved(&cluster, &content);
    let len = file.len();
    for cut in [0, 7, 45, 100, 400, len / 2, len - chunk(), len - 26, len - 1] {
        assert!(opened(&file[..cut], &root).is_err(), "cut at {cut}");
    }
    for changed in [0, 9, 13, 50, 70, 130, 170, 500, len / 2, len - 1] {
        let mut file = file.clone();
        file[changed] ^= 1;
        let info = SavedFile::read(&file[..]).ok().filter(|file| *file.info() == INFO);
        assert!(info.is_none() || opened(&file, &root).is_err(), "changed at {changed}");
    }
    let longer = [&file[..], b"x"].concat();
    assert!(opened(&longer, &root).is_err());
}

#[test]
fn other_files_are_refused() {
    let refused = SavedFile::read(&b"certainly not"[..]).unwrap_err();
    assert!(matches!(refused, SavedError::Malformed(_)), "{refused}");
    // A caller's encrypted file has a wrapped data key in place of the snapshot header.
    let (mut writer, _) = twinkeep_envelope::file::Sealer::begin(
        &OpenKey::from_slice(&[1; 32]).unwrap(),
        b"a ciphertext of GenerateDataKey",
        ChunkSize::default(),
        &Default::default(),
    )
    .map(|(sealer, preface)| (preface, sealer))
    .unwrap();
    writer.extend_from_slice(&[0; 17]);
    let refused = SavedFile::read(&writer[..]).unwrap_err();
    assert!(matches!(refused, SavedError::NotASnapshot), "{refused}");
}

#[test]
fn header_has_the_documented_bytes() {
    let cluster = Cluster::new();
    let file = saved(&cluster, b"");
    let header = &file[46..46 + 80];
    let expected = [
        &b"TWKSAVE\x01"[..],
        &[0x10; 16],
        &1_u64.to_be_bytes(),
        &77_u64.to_be_bytes(),
        &1_800_000_000_000_u64.to_be_bytes(),
    ]
    .concat();
    assert_eq!(&header[..48], expected);
    // Frozen: derived with a root key of 0x07 and a salt of 0x09 by Python's hmac, from SP 800-108.
    let key = super::super::saved::data_key(
        &OpenKey::from_slice(&[7; 32]).unwrap(),
        &[&expected[..], &[9; 32]].concat(),
    );
    let digest = digest(&SHA256, twinkeep_envelope::ExposeKey::danger_expose(&key));
    assert_eq!(hex(&digest.as_ref()[..8]), "3b866d3a61a93ed6");
}

#[test]
fn header_names_a_rotated_root_key() {
    let cluster = Cluster::new();
    let info = SnapshotInfo { root: Some("2-9fb2a169".parse().unwrap()), ..INFO };
    let mut file = cluster.keyring().save(&info, Vec::new()).unwrap().finish().unwrap();
    assert_eq!(&file[46..54], b"TWKSAVE\x02");
    assert_eq!(hex(&file[46 + 80..46 + 88]), "000000029fb2a169");
    let read = SavedFile::read(&file[..]).unwrap();
    assert_eq!(*read.info(), info);
    read.open(&root(&cluster)).unwrap();
    file[46 + 87] ^= 1;
    let relabeled = SavedFile::read(&file[..]).and_then(|file| file.open(&root(&cluster)));
    assert!(relabeled.is_err(), "the label is authenticated");
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
