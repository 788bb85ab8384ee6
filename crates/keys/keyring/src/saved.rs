//! The file format of a saved cluster snapshot: an encrypted file ([`twinkeep_envelope::file`])
//! that can be decrypted with the cluster's root key, and therefore with the recovery bundle.
//!
//! In place of a wrapped data key, the file has this header, from which its data key is derived.
//! Integers are big-endian.
//!
//! | offset | size | field                                             |
//! |-------:|-----:|---------------------------------------------------|
//! | 0      | 8    | `TWKSAVE`, format 0x01 or 0x02                    |
//! | 8      | 16   | cluster id                                        |
//! | 24     | 8    | incarnation                                       |
//! | 32     | 8    | index of the last log entry in it                 |
//! | 40     | 8    | when it was saved, milliseconds since 1970        |
//! | 48     | 32   | salt, random                                      |
//! | 80     | 4    | format 2: the root key's epoch                    |
//! | 84     | 4    | format 2: the rest of its [`RootLabel`]           |
//!
//! Format 2 is written once the root key has been rotated.
//!
//! `data key = KDF(root key, "twinkeep-saved-v1", header)`. The header is not encrypted, so that an
//! operator can find the right file and bundle. It is authenticated once the file has been opened
//! with the root key. The tests have golden bytes.
//!
//! This module does I/O only through the reader or writer that it is given. The only secret in
//! memory is the file's key, because the records in a snapshot are themselves encrypted.

use std::io::{self, Read, Write};

use ring::rand::SystemRandom;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation};
use twinkeep_core::root::RootLabel;
use twinkeep_envelope::file::{
    self, BadPreface, ChunkSize, Metadata, Opener, PRELUDE_LEN, Preface, SealError, Sealer,
};
use twinkeep_envelope::kdf::derive;
use twinkeep_envelope::{ExposeKey, OpenKey};

use crate::keyring::Keyring;
use crate::label;
use crate::random::random_bytes;

const MAGIC: [u8; 8] = *b"TWKSAVE\x01";
const MAGIC_LABELED: [u8; 8] = *b"TWKSAVE\x02";
const SALT_LEN: usize = 32;
/// Length of the header without a label.
const HEADER_LEN: usize = 48 + SALT_LEN;

/// Identifies the state in a saved snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's incarnation when the snapshot was saved.
    pub incarnation: Incarnation,
    /// Index of the last log entry that the snapshot includes.
    pub index: u64,
    /// When it was saved, by the clock of the node that saved it.
    pub saved_ms: UnixMs,
    /// The root key that decrypts it; `None` for the cluster's first one.
    pub root: Option<RootLabel>,
}

/// Why a saved snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SavedError {
    /// The file is of another kind, or its header is damaged.
    #[error("the file is not a saved snapshot")]
    NotASnapshot,
    /// The file's preface cannot be parsed.
    #[error("the file is not a saved snapshot that this release can read")]
    Malformed(#[from] file::Malformed),
    /// The file's preface fails authentication.
    #[error(
        "the saved snapshot of {cluster} cannot be decrypted: its header is damaged, or the \
         recovery bundle has a different root key"
    )]
    CannotDecrypt {
        /// The cluster that the file names.
        cluster: ClusterId,
        /// The underlying error.
        #[source]
        source: BadPreface,
    },
    /// The file could not be read.
    #[error("the file cannot be read")]
    Read(#[from] io::Error),
}

impl SnapshotInfo {
    fn encode(&self, salt: &[u8; SALT_LEN]) -> Vec<u8> {
        let mut out = vec![0; HEADER_LEN];
        out[..8].copy_from_slice(if self.root.is_some() { &MAGIC_LABELED } else { &MAGIC });
        out[8..24].copy_from_slice(self.cluster.as_bytes());
        out[24..32].copy_from_slice(&self.incarnation.get().to_be_bytes());
        out[32..40].copy_from_slice(&self.index.to_be_bytes());
        out[40..48].copy_from_slice(&self.saved_ms.to_be_bytes());
        out[48..].copy_from_slice(salt);
        if let Some(RootLabel { epoch, check }) = self.root {
            out.extend_from_slice(&epoch.get().to_be_bytes());
            out.extend_from_slice(&check);
        }
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (bytes, rest) = bytes.split_first_chunk::<HEADER_LEN>()?;
        let number = |at: usize| {
            let number: [u8; 8] = bytes[at..at + 8].try_into().expect("the slice has 8 bytes");
            u64::from_be_bytes(number)
        };
        let root = if bytes[..8] == MAGIC_LABELED {
            let (epoch, check) = rest.split_first_chunk::<4>()?;
            let epoch = Epoch::new(u32::from_be_bytes(*epoch)).ok()?;
            Some(RootLabel { epoch, check: check.try_into().ok()? })
        } else if bytes[..8] == MAGIC && rest.is_empty() {
            None
        } else {
            return None;
        };
        let cluster = bytes[8..24].try_into().expect("the slice has 16 bytes");
        Some(Self {
            cluster: ClusterId::from_bytes(cluster),
            incarnation: Incarnation::new(number(24)).ok()?,
            index: number(32),
            saved_ms: number(40),
            root,
        })
    }
}

pub(crate) fn data_key(root: &impl ExposeKey, header: &[u8]) -> OpenKey {
    derive(root, label::SAVED, header)
}

impl Keyring {
    /// Starts writing a saved snapshot, which [`SavedFile::open`] reads back.
    ///
    /// # Errors
    /// If the random number generator or `out` fails.
    pub fn save<W: Write>(&self, info: &SnapshotInfo, out: W) -> io::Result<SavedWriter<W>> {
        let salt = random_bytes(&SystemRandom::new()).map_err(io::Error::other)?;
        SavedWriter::new(self.root(), &info.encode(&salt), out)
    }
}

/// Encrypts the bytes written to it. Without [`Self::finish`], reading the file ends in an error.
#[derive(Debug)]
pub struct SavedWriter<W> {
    out: W,
    sealer: Sealer,
    /// Encrypted only when more data arrives: only the last chunk may be short, and it must not be
    /// empty.
    chunk: Vec<u8>,
}

impl<W: Write> SavedWriter<W> {
    fn new(root: &impl ExposeKey, header: &[u8], mut out: W) -> io::Result<Self> {
        let key = data_key(root, header);
        let started = Sealer::begin(&key, header, ChunkSize::default(), &Metadata::default());
        let (sealer, preface) = started.map_err(io::Error::other)?;
        out.write_all(&preface)?;
        let chunk = Vec::with_capacity(sealer.chunk_size().sealed_bytes());
        Ok(Self { out, sealer, chunk })
    }

    /// Encrypts and writes the last chunk, and returns the underlying writer.
    ///
    /// # Errors
    /// If the writer fails.
    pub fn finish(mut self) -> io::Result<W> {
        self.sealer.last(&mut self.chunk).map_err(too_large)?;
        self.out.write_all(&self.chunk)?;
        self.out.flush()?;
        Ok(self.out)
    }
}

fn too_large(error: SealError) -> io::Error {
    io::Error::new(io::ErrorKind::FileTooLarge, error)
}

impl<W: Write> Write for SavedWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let size = self.sealer.chunk_size().bytes();
        if self.chunk.len() == size && !bytes.is_empty() {
            self.sealer.next(&mut self.chunk).map_err(too_large)?;
            self.out.write_all(&self.chunk)?;
            self.chunk.clear();
        }
        let taken = bytes.len().min(size - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    /// Flushes the chunks that are already encrypted. A partial chunk stays buffered.
    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// A saved snapshot whose header has been read, but not yet authenticated.
#[derive(Debug)]
pub struct SavedFile<R> {
    input: R,
    preface: Preface,
    info: SnapshotInfo,
}

impl<R: Read> SavedFile<R> {
    /// Reads the file's header.
    ///
    /// # Errors
    /// [`SavedError`] if the file cannot be read or is not a saved snapshot.
    pub fn read(mut input: R) -> Result<Self, SavedError> {
        let mut bytes = Vec::new();
        (&mut input).take(PRELUDE_LEN as u64).read_to_end(&mut bytes)?;
        let rest = file::rest_len(&bytes)? as u64;
        (&mut input).take(rest).read_to_end(&mut bytes)?;
        let preface = Preface::parse(bytes)?;
        let info = SnapshotInfo::decode(preface.wrapped_key()).ok_or(SavedError::NotASnapshot)?;
        Ok(Self { input, preface, info })
    }

    /// Returns the header's contents. Trust them only after [`Self::open`] has succeeded.
    #[must_use]
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// Starts decrypting the file with the cluster's root key, from [`crate::Bundle::recover`].
    ///
    /// # Errors
    /// [`SavedError::CannotDecrypt`] if the key is wrong or the header is damaged.
    pub fn open(self, root: &impl ExposeKey) -> Result<SavedReader<R>, SavedError> {
        let key = data_key(root, self.preface.wrapped_key());
        let cluster = self.info.cluster;
        let opened = self.preface.open(&key);
        let (opener, _) = opened.map_err(|source| SavedError::CannotDecrypt { cluster, source })?;
        Ok(SavedReader {
            ahead: Lookahead::new(self.input),
            opener: Some(opener),
            chunk: Vec::new(),
            read: 0,
        })
    }
}

/// Decrypts a saved snapshot. Each chunk is verified before any of its bytes are returned. A
/// truncated file ends with an error, never with a clean end of file.
#[derive(Debug)]
pub struct SavedReader<R> {
    ahead: Lookahead<R>,
    /// `None` after the last chunk.
    opener: Option<Opener>,
    chunk: Vec<u8>,
    read: usize,
}

/// Reads chunks with one byte of lookahead, to detect the last chunk.
#[derive(Debug)]
struct Lookahead<R> {
    input: R,
    next: Option<u8>,
}

impl<R: Read> Lookahead<R> {
    fn new(input: R) -> Self {
        Self { input, next: None }
    }

    /// Fills `chunk` with up to `len` bytes, and returns whether more follow.
    fn read(&mut self, chunk: &mut Vec<u8>, len: usize) -> io::Result<bool> {
        chunk.clear();
        chunk.extend(self.next.take());
        // Read one byte beyond the chunk.
        let wanted = len + 1 - chunk.len();
        (&mut self.input).take(wanted as u64).read_to_end(chunk)?;
        if chunk.len() > len {
            self.next = chunk.pop();
        }
        Ok(self.next.is_some())
    }
}

impl<R: Read> SavedReader<R> {
    fn fill(&mut self) -> io::Result<()> {
        let Some(mut opener) = self.opener.take() else { return Ok(()) };
        let has_more = self.ahead.read(&mut self.chunk, opener.chunk_size().sealed_bytes());
        // The partial chunk is unverified ciphertext. Clear it, so that a read after the error
        // returns nothing.
        let has_more = has_more.inspect_err(|_| self.chunk.clear())?;
        let opened = if has_more {
            let opened = opener.next(&mut self.chunk);
            self.opener = Some(opener);
            opened
        } else {
            opener.last(&mut self.chunk)
        };
        opened.map_err(|bad| {
            self.opener = None;
            self.chunk.clear();
            io::Error::new(io::ErrorKind::InvalidData, bad)
        })
    }
}

impl<R: Read> Read for SavedReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.read == self.chunk.len() {
            self.chunk.clear();
            self.read = 0;
            self.fill()?;
        }
        let rest = &self.chunk[self.read..];
        let taken = rest.len().min(out.len());
        out[..taken].copy_from_slice(&rest[..taken]);
        self.read += taken;
        Ok(taken)
    }
}
