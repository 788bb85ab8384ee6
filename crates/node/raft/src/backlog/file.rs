//! One file of the backlog, named `FIRST-LAST-UNIXMS`: consecutive entries in the form of
//! [`crate::codec::frame`], then the SHA-256 of those bytes.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use bytes::Bytes;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use twinkeep_sysmem::file::{create_dir_all, replace};

use crate::codec::{frames, unframe};
use crate::types::Entry;

/// The name of a file until it is synced.
const TEMPORARY: &str = "writing";

/// What is known of a file without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct File {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) written_ms: u64,
    pub(super) bytes: u64,
}

impl File {
    /// Returns the files in log order, and deletes one that a crash left unfinished.
    pub(super) fn list(folder: &Path) -> io::Result<Vec<Self>> {
        if !folder.try_exists()? {
            return Ok(Vec::new());
        }
        remove(&folder.join(TEMPORARY))?;
        let mut files = Vec::new();
        for found in fs::read_dir(folder)? {
            let found = found?;
            let bytes = found.metadata()?.len();
            files.extend(Self::parse(&found.file_name().to_string_lossy(), bytes));
        }
        files.sort_unstable();
        Ok(files)
    }

    fn parse(name: &str, bytes: u64) -> Option<Self> {
        let mut numbers = name.split('-').map(|number| number.parse().ok());
        let mut next = || numbers.next().flatten();
        let file = Self { first: next()?, last: next()?, written_ms: next()?, bytes };
        (file.name() == name && file.last < 1 << 62).then_some(file)
    }

    fn name(&self) -> String {
        format!("{}-{}-{}", self.first, self.last, self.written_ms)
    }

    /// Returns a file of consecutive log rows, and its contents; `None` without rows.
    pub(super) fn encode(rows: &[(u64, Bytes)], written_ms: u64) -> Option<(Self, Vec<u8>)> {
        let (first, last) = (rows.first()?.0, rows.last()?.0);
        let mut contents = Vec::new();
        rows.iter().for_each(|(_, entry)| frames::push(&mut contents, entry));
        let checksum = digest(&SHA256, &contents);
        contents.extend_from_slice(checksum.as_ref());
        Some((Self { first, last, written_ms, bytes: contents.len() as u64 }, contents))
    }

    /// Stores the file durably. Creates the folder if it is missing.
    pub(super) fn write(&self, folder: &Path, contents: &[u8]) -> io::Result<()> {
        create_dir_all(folder, 0o700)?;
        let written = replace(&folder.join(self.name()), &folder.join(TEMPORARY), 0o600, contents);
        if written.is_err() {
            // A file that the backlog does not list would never expire.
            self.delete(folder)?;
        }
        written
    }

    /// Returns the entries; `None` if the file is missing or damaged.
    pub(super) fn read(&self, folder: &Path) -> io::Result<Option<Vec<Entry>>> {
        match fs::read(folder.join(self.name())) {
            Ok(contents) => Ok(self.decode(&contents.into())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn decode(&self, contents: &Bytes) -> Option<Vec<Entry>> {
        let (framed, checksum) = contents.split_last_chunk::<SHA256_OUTPUT_LEN>()?;
        if digest(&SHA256, framed).as_ref() != checksum.as_slice() {
            return None;
        }
        let entries = unframe(contents.slice(..framed.len())).ok()?;
        let is_named = entries.iter().map(|entry| entry.log_id.index).eq(self.first..=self.last);
        is_named.then_some(entries)
    }

    pub(super) fn delete(&self, folder: &Path) -> io::Result<()> {
        remove(&folder.join(self.name()))
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
