//! What one destination has on a node's disk: the open period, and closed ones that wait for their
//! upload.
//!
//! `state.json` says how far the log has been copied and how long each file of the open period is.
//! Whatever a crash leaves beyond that is cut off, and copied from the log again. Only periods
//! before the state's number may be uploaded.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use twinkeep_audit::signed::{self, Signer};

use crate::manifest::{Gap, GapReason, Last, Manifest, Object};
use crate::name::{Kind, sha256};

const STATE: &str = "state.json";
const STATE_FORMAT: u32 = 1;
/// Lines are compressed once a buffer has this many bytes. Each piece becomes one member of a gzip
/// file.
const BUFFER_BYTES: usize = 256 << 10;
/// An object takes no further piece once it has this size.
const OBJECT_BYTES: u64 = 4 << 20;
/// What a manifest counts for in the backlog: a disk block.
const MANIFEST_BYTES: u64 = 4096;
const DAY_MS: u64 = 86_400_000;
const GZIP_LEVEL: u32 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    format: u32,
    /// The last sequence of the log that was looked at.
    pub(crate) position: u64,
    /// Of the open period.
    pub(crate) number: u64,
    previous: Option<String>,
    pub(crate) start_ms: u64,
    first_sequence: u64,
    parts: Vec<Part>,
    gaps: Vec<Gap>,
    pub(crate) dropped: u64,
    /// The last sequence to deliver, and why.
    pub(crate) end: Option<(u64, Last)>,
    /// Whether the last manifest is written.
    pub(crate) is_ended: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Part {
    kind: Kind,
    /// Time of its first record. All its records are of that day.
    unix_ms: u64,
    bytes: u64,
    records: u64,
}

#[derive(Default)]
struct Buffer {
    lines: Vec<u8>,
    unix_ms: u64,
    records: u64,
}

/// A closed period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Closed {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
}

/// After an error a spool must be dropped and opened again.
pub(crate) struct Spool {
    directory: PathBuf,
    pub(crate) state: State,
    /// The position in the stored state.
    pub(crate) saved: u64,
    /// For [`Kind::Records`] and [`Kind::Alibaba`].
    buffers: [Buffer; 2],
}

pub(crate) fn part_path(directory: &Path, number: u64, part: usize) -> PathBuf {
    directory.join(format!("{number}.{part}.gz"))
}

pub(crate) fn manifest_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number}.manifest"))
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    twinkeep_sysmem::file::replace(&directory.join(name), &directory.join("staging"), 0o666, bytes)
}

fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

impl Spool {
    pub(crate) fn exists(directory: &Path) -> bool {
        directory.join(STATE).exists()
    }

    /// Creates a spool for the records after `position`.
    pub(crate) fn create(directory: &Path, position: u64, start_ms: u64) -> io::Result<()> {
        twinkeep_sysmem::file::create_dir_all(directory, 0o777)?;
        let state = State {
            format: STATE_FORMAT,
            position,
            number: 1,
            start_ms,
            first_sequence: position + 1,
            ..State::default()
        };
        replace(directory, STATE, &serde_json::to_vec(&state)?)
    }

    /// Opens a spool, and returns its closed periods too, oldest first.
    pub(crate) fn open(directory: &Path) -> io::Result<(Self, Vec<Closed>)> {
        let state: State = serde_json::from_slice(&fs::read(directory.join(STATE))?)?;
        if state.format != STATE_FORMAT {
            return Err(io::Error::other("a later release wrote it"));
        }
        let mut closed = std::collections::BTreeMap::<u64, u64>::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let mut words = name.split('.');
            let Some(Ok(number)) = words.next().map(str::parse::<u64>) else { continue };
            let part = words.next().and_then(|part| part.parse::<usize>().ok());
            match part.and_then(|part| state.parts.get(part)) {
                Some(part) if number == state.number => {
                    OpenOptions::new().write(true).open(entry.path())?.set_len(part.bytes)?
                }
                _ if number < state.number && manifest_path(directory, number).exists() => {
                    // The uploader may be deleting it.
                    let bytes = if part.is_some() {
                        entry.metadata().map_or(0, |file| file.len())
                    } else {
                        MANIFEST_BYTES
                    };
                    *closed.entry(number).or_default() += bytes;
                }
                _ => fs::remove_file(entry.path())?,
            }
        }
        let spool = Self {
            directory: directory.to_owned(),
            saved: state.position,
            state,
            buffers: Default::default(),
        };
        Ok((spool, closed.into_iter().map(|(number, bytes)| Closed { number, bytes }).collect()))
    }

    /// Returns the compressed size of the open period.
    pub(crate) fn open_bytes(&self) -> u64 {
        self.state.parts.iter().map(|part| part.bytes).sum()
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffers.iter().map(|buffer| buffer.lines.capacity()).sum()
    }

    /// Adds a line, with its end, to the open period.
    pub(crate) fn push(&mut self, kind: Kind, unix_ms: u64, line: &[u8]) -> io::Result<()> {
        let at = usize::from(kind == Kind::Alibaba);
        if self.buffers[at].lines.len() + line.len() > BUFFER_BYTES
            || self.buffers[at].unix_ms / DAY_MS != unix_ms / DAY_MS
        {
            self.compress(kind)?;
        }
        let buffer = &mut self.buffers[at];
        if buffer.records == 0 {
            buffer.unix_ms = unix_ms;
        }
        buffer.records += 1;
        buffer.lines.extend_from_slice(line);
        Ok(())
    }

    pub(crate) fn note_gap(&mut self, gap: Gap) {
        self.state.dropped += gap.records;
        match self.state.gaps.iter_mut().find(|earlier| earlier.reason == gap.reason) {
            Some(earlier) => {
                *earlier = Gap {
                    first_sequence: earlier.first_sequence,
                    records: earlier.records + gap.records,
                    ..gap
                }
            }
            None => self.state.gaps.push(gap),
        }
    }

    /// Starts over at the beginning of a log that replaced the one that was being read.
    pub(crate) fn rewind(&mut self) -> io::Result<()> {
        let lost = self.state.position + 1;
        self.note_gap(Gap {
            reason: GapReason::LogReplaced,
            first_sequence: lost,
            last_sequence: lost,
            records: 0,
        });
        (self.state.position, self.state.end) = (0, None);
        self.save()
    }

    fn compress(&mut self, kind: Kind) -> io::Result<()> {
        let Buffer { lines, unix_ms, records } =
            &mut self.buffers[usize::from(kind == Kind::Alibaba)];
        if *records == 0 {
            return Ok(());
        }
        let mut gzip =
            GzEncoder::new(Vec::with_capacity(lines.len() / 4), Compression::new(GZIP_LEVEL));
        gzip.write_all(lines)?;
        let piece = gzip.finish()?;
        let parts = &mut self.state.parts;
        let has_room = |at: &usize| {
            parts[*at].bytes < OBJECT_BYTES && parts[*at].unix_ms / DAY_MS == *unix_ms / DAY_MS
        };
        let at = parts
            .iter()
            .rposition(|part| part.kind == kind)
            .filter(has_room)
            .unwrap_or(parts.len());
        if at == parts.len() {
            parts.push(Part { kind, unix_ms: *unix_ms, bytes: 0, records: 0 });
        }
        let path = part_path(&self.directory, self.state.number, at);
        OpenOptions::new().append(true).create(true).open(path)?.write_all(&piece)?;
        parts[at].bytes += piece.len() as u64;
        parts[at].records += std::mem::take(records);
        lines.clear();
        Ok(())
    }

    /// Compresses what is buffered, and frees the buffers.
    pub(crate) fn release_memory(&mut self) -> io::Result<()> {
        self.compress(Kind::Records)?;
        self.compress(Kind::Alibaba)?;
        self.buffers = Default::default();
        Ok(())
    }

    fn sync_parts(&mut self) -> io::Result<()> {
        self.release_memory()?;
        (0..self.state.parts.len()).try_for_each(|part| {
            File::open(part_path(&self.directory, self.state.number, part))?.sync_all()
        })
    }

    /// Makes everything up to the position durable, so that the log no longer needs to hold it.
    pub(crate) fn save(&mut self) -> io::Result<()> {
        self.sync_parts()?;
        replace(&self.directory, STATE, &serde_json::to_vec(&self.state)?)?;
        self.saved = self.state.position;
        Ok(())
    }

    /// Closes the open period, filling in what the spool knows of `manifest`. `None` while the node
    /// is sealed.
    pub(crate) fn close(
        &mut self,
        mut manifest: Manifest,
        signer: &dyn Signer,
    ) -> io::Result<Option<Closed>> {
        self.sync_parts()?;
        let state = &self.state;
        manifest.number = state.number;
        manifest.previous.clone_from(&state.previous);
        manifest.start_unix_ms = state.start_ms.min(manifest.end_unix_ms);
        (manifest.first_sequence, manifest.last_sequence) = (state.first_sequence, state.position);
        manifest.gaps.clone_from(&state.gaps);
        for (at, Part { kind, unix_ms, bytes, records }) in state.parts.iter().copied().enumerate()
        {
            let sha256 = sha256(&fs::read(part_path(&self.directory, state.number, at))?);
            let name = manifest.period().name(kind, Some(at), unix_ms, &sha256);
            manifest.objects.push(Object { name, kind, sha256, bytes, records });
        }
        let Some(file) = signed::sign(&manifest, signer) else { return Ok(None) };
        write_synced(&manifest_path(&self.directory, state.number), &file)?;
        let closed = Closed { number: state.number, bytes: self.open_bytes() + MANIFEST_BYTES };
        self.state = State {
            number: state.number + 1,
            previous: Some(sha256(&file)),
            start_ms: manifest.end_unix_ms,
            first_sequence: state.position + 1,
            parts: Vec::new(),
            gaps: Vec::new(),
            is_ended: manifest.last.is_some(),
            ..state.clone()
        };
        self.save()?;
        Ok(Some(closed))
    }
}
