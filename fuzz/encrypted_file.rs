//! Encrypted files: arbitrary bytes, and valid files of up to three chunks that are modified,
//! truncated or extended.

#![no_main]

use twinkeep_envelope::OpenKey;
use twinkeep_envelope::file::{
    ChunkSize, FileName, Metadata, PRELUDE_LEN, Preface, Sealer, rest_len,
};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| check(bytes));

fn check(bytes: &[u8]) {
    let key = OpenKey::build(|key| key.fill(7));
    assert_eq!(decrypt(&key, bytes, &mut Vec::new()), None);

    let [chunks, edit, a, b, c, mask, rest @ ..] = bytes else { return };
    let full: Vec<_> = (0..chunks % 3).map(|n| vec![n; ChunkSize::MIN.bytes()]).collect();
    let plaintext = [full.concat().as_slice(), rest].concat();
    let metadata = Metadata { name: FileName::parse(rest).ok(), ..Metadata::default() };
    let valid = encrypt(&key, &metadata, &plaintext);

    let (mut file, at) =
        (valid.clone(), u32::from_le_bytes([*a, *b, *c, 0]) as usize % valid.len());
    let chunks_at = PRELUDE_LEN + rest_len(&valid).unwrap();
    let second_at = valid.len().min(chunks_at + ChunkSize::MIN.sealed_bytes());
    match edit % 5 {
        0 => file[at] ^= mask,
        1 => file.truncate(at),
        2 => file.extend_from_slice(rest),
        3 => file.truncate(second_at),
        _ => drop(file.drain(chunks_at..second_at)),
    }
    let mut released = Vec::new();
    assert_eq!(decrypt(&key, &file, &mut released), (file == valid).then_some(metadata));
    assert!(if file == valid { plaintext == released } else { plaintext.starts_with(&released) });
}

fn encrypt(key: &OpenKey, metadata: &Metadata, mut plaintext: &[u8]) -> Vec<u8> {
    let size = ChunkSize::MIN;
    let (mut sealer, mut file) = Sealer::begin(key, b"wrapped data key", size, metadata).unwrap();
    while plaintext.len() > size.bytes() {
        let mut chunk = plaintext.split_off(..size.bytes()).unwrap().to_vec();
        sealer.next(&mut chunk).unwrap();
        file.append(&mut chunk);
    }
    let mut chunk = plaintext.to_vec();
    sealer.last(&mut chunk).unwrap();
    [file, chunk].concat()
}

/// Appends each verified chunk to `released`, and returns the metadata if the whole file is valid.
fn decrypt(key: &OpenKey, file: &[u8], released: &mut Vec<u8>) -> Option<Metadata> {
    let (preface, mut rest) = file.split_at(file.len().min(PRELUDE_LEN + rest_len(file).ok()?));
    let (mut opener, metadata) = Preface::parse(preface.to_vec()).ok()?.open(key).ok()?;
    let size = opener.chunk_size().sealed_bytes();
    while rest.len() > size {
        let mut chunk = rest.split_off(..size)?.to_vec();
        opener.next(&mut chunk).ok()?;
        released.append(&mut chunk);
    }
    let mut chunk = rest.to_vec();
    opener.last(&mut chunk).ok()?;
    released.append(&mut chunk);
    Some(metadata)
}
