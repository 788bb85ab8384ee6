//! Files made by Python's hmac and hashlib and pyca's AES-GCM (`tests/vectors/file.py`), without
//! our code.

use ring::digest;
use serde::Deserialize;

use super::{Refused, content, opened_with, seal_chunks};
use crate::OpenKey;
use crate::file::chunk::{FileKey, Part};
use crate::file::{BadChunk, BadPreface, ChunkSize, Malformed, Metadata, Modified, Sealer};
use crate::tests::vectors::Hex;

#[derive(Deserialize)]
struct Vectors {
    data_key: Hex,
    salt: Hex,
    wrapped_key: Hex,
    files: Vec<File>,
}

#[derive(Deserialize)]
struct File {
    name: String,
    chunk_size_exponent: u8,
    metadata: Hex,
    plaintext_bytes: usize,
    file_key: Hex,
    commitment: Hex,
    sha256: Hex,
    file: Option<Hex>,
}

fn load() -> (OpenKey, Vectors) {
    let vectors: Vectors =
        serde_json::from_str(include_str!("../../../tests/vectors/file.json")).unwrap();
    (vectors.data_key.key(), vectors)
}

fn seal(key: &OpenKey, vectors: &Vectors, file: &File) -> Vec<u8> {
    let chunk_size = ChunkSize::from_exponent(file.chunk_size_exponent).unwrap();
    let metadata = Metadata::decode(&file.metadata.0).unwrap();
    let salt = vectors.salt.array();
    let wrapped_key = &vectors.wrapped_key.0;
    let begun = Sealer::begin_with(key, wrapped_key, chunk_size, &metadata, &salt);
    let (sealer, preface) = begun.unwrap();
    seal_chunks(sealer, preface, &content(file.plaintext_bytes))
}

#[test]
fn files_seal_to_the_published_bytes_and_open() {
    let (key, vectors) = load();
    assert_eq!(vectors.files.len(), 6);
    for file in &vectors.files {
        let sealed = seal(&key, &vectors, file);
        if let Some(published) = &file.file {
            assert_eq!(hex::encode(&sealed), hex::encode(&published.0), "{}", file.name);
        }
        let sum = digest::digest(&digest::SHA256, &sealed);
        assert_eq!(hex::encode(sum), hex::encode(&file.sha256.0), "{}", file.name);
        let (out, metadata) = opened_with(&key, &sealed);
        assert!(out == content(file.plaintext_bytes), "{}", file.name);
        assert_eq!(metadata.unwrap().encode(), file.metadata.0, "{}", file.name);
    }
}

/// The Python client runs the same cases.
#[test]
fn damaged_files_release_only_the_chunks_before_the_damage() {
    let (key, vectors) = load();
    let shared: serde_json::Value =
        serde_json::from_str(include_str!("../../../tests/vectors/clients.json")).unwrap();
    let number = |value: &serde_json::Value| usize::try_from(value.as_u64().unwrap()).unwrap();
    for case in shared["damaged_files"].as_array().unwrap() {
        let base = vectors.files.iter().find(|file| case["base"] == file.name.as_str()).unwrap();
        let sealed = seal(&key, &vectors, base);
        let parts = case["parts"].as_array().unwrap().iter().map(|part| match part.as_str() {
            Some(text) => hex::decode(text).unwrap(),
            None => sealed[number(&part[0])..number(&part[1])].to_vec(),
        });
        let (out, result) = opened_with(&key, &parts.collect::<Vec<_>>().concat());
        let error = match result.unwrap_err() {
            Refused::Malformed(Malformed::Magic) => "magic",
            Refused::Malformed(Malformed::TooShort) => "short_header",
            Refused::Malformed(Malformed::Version(_)) => "version",
            Refused::Malformed(Malformed::Suite(_)) => "suite",
            Refused::Malformed(Malformed::ChunkSize(_)) => "chunk_size",
            Refused::Malformed(Malformed::Flags(_)) => "flags",
            Refused::Malformed(Malformed::WrappedKeyLen(_)) => "wrapped_key_length",
            Refused::Preface(BadPreface::Damaged) => "header",
            Refused::Preface(BadPreface::UnknownMetadata) => "metadata",
            Refused::Chunk(BadChunk::Damaged { .. }) => "chunk",
            Refused::Chunk(BadChunk::End { .. }) => "last_chunk",
            Refused::Chunk(BadChunk::Truncated { .. }) => "truncated",
            Refused::Chunk(BadChunk::TooMany) => "too_many",
        };
        assert_eq!(case["error"], error, "{}", case["name"]);
        assert!(out == content(number(&case["released_bytes"])), "{}", case["name"]);
    }
}

#[test]
fn file_keys_are_the_published_ones() {
    let (key, vectors) = load();
    for file in &vectors.files {
        let sealed = seal(&key, &vectors, file);
        let header = &sealed[..46 + vectors.wrapped_key.0.len()];
        let derived = FileKey::derive(&key, header);
        assert_eq!(derived.commitment(), file.commitment.0, "{}", file.name);
        // What one key seals the other opens: the file keys are the same.
        let published = aead(&file.file_key.0);
        let mut part = b"part".to_vec();
        derived.seal(Part::Last(3), &mut part);
        let nonce = ring::aead::Nonce::assume_unique_for_key(Part::Last(3).nonce());
        let opened = published.open_in_place(nonce, ring::aead::Aad::empty(), &mut part);
        assert_eq!(opened.unwrap(), b"part", "{}", file.name);
    }
}

fn aead(key: &[u8]) -> ring::aead::LessSafeKey {
    ring::aead::LessSafeKey::new(
        ring::aead::UnboundKey::new(&ring::aead::AES_256_GCM, key).unwrap(),
    )
}

#[test]
fn published_metadata_is_what_the_script_was_given() {
    let (_, vectors) = load();
    let metadata = Metadata::decode(&vectors.files[1].metadata.0).unwrap();
    assert_eq!(metadata.name.unwrap().as_bytes(), b"report.pdf");
    assert_eq!(metadata.mode, Some(0o640));
    let modified = Modified { seconds: 1_800_000_000, nanos: 123_456_789 };
    assert_eq!(metadata.modified, Some(modified));
    assert_eq!(Metadata::decode(&vectors.files[0].metadata.0), Some(Metadata::default()));
}
