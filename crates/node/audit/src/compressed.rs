//! A closed segment after compression. Integers are big-endian.
//!
//! The file is the segment's own header, followed by blocks:
//!
//! | offset | size | field                                               |
//! |-------:|-----:|-----------------------------------------------------|
//! | 0      | 4    | `TKZ1`                                              |
//! | 4      | 4    | n, length of the payload                            |
//! | 8      | 8    | sequence after the block's last record              |
//! | 16     | 8    | earliest time of its records, nanoseconds           |
//! | 24     | 8    | latest time                                         |
//! | 32     | 4    | CRC-32C of the payload                              |
//! | 36     | 4    | CRC-32C of bytes 0 to 36                            |
//! | 40     | n    | zstd of each record's length (4), place (4) and bytes |
//!
//! Chains and checksums of frames do not compress, so they are left out. [`inflate`] computes them
//! again, and the next segment's header holds the chain that must result.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::os::unix::fs::FileExt as _;

use zstd::bulk::Compressor;

use crate::frame::{self, Head, Parsed};
use crate::record::{self, RECORD_BYTES_MAX};
use crate::segment::{self, Header, SEGMENT_BYTES_MAX};

const MAGIC: &[u8; 4] = b"TKZ1";
const HEADER_BYTES: usize = 40;
/// A block ends once it has this many bytes before compression.
const BLOCK_BYTES: usize = 256 * 1024;
const BLOCK_BYTES_MAX: usize = BLOCK_BYTES + 8 + RECORD_BYTES_MAX;
/// Records repeat most of their predecessor, so higher levels take longer and save little.
const LEVEL: i32 = 1;

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// The header of a block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Block {
    offset: u64,
    len: usize,
    checksum: u32,
    /// The sequence after its last record.
    pub(crate) end: u64,
    pub(crate) times: Times,
}

/// Earliest and latest time of some records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Times(pub(crate) u64, pub(crate) u64);

impl Times {
    const NONE: Self = Self(u64::MAX, 0);

    fn add(&mut self, record: &[u8]) -> io::Result<()> {
        let time = record::time_of(record).ok_or_else(|| invalid("a record cannot be decoded"))?;
        *self = Self(self.0.min(time), self.1.max(time));
        Ok(())
    }
}

impl Block {
    /// Reads the header at an offset; `None` at the end of the file.
    pub(crate) fn at(file: &File, offset: u64) -> io::Result<Option<Self>> {
        let mut bytes = [0; HEADER_BYTES];
        if file.read_at(&mut bytes[..1], offset)? == 0 {
            return Ok(None);
        }
        file.read_exact_at(&mut bytes, offset)?;
        let u32_at = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("4 bytes"));
        let u64_at = |at: usize| u64::from_be_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
        let len = u32_at(4) as usize;
        if bytes[..4] != *MAGIC
            || u32_at(36) != crc32c::crc32c(&bytes[..36])
            || len > 2 * BLOCK_BYTES_MAX
        {
            return Err(invalid("the header of a compressed block is damaged"));
        }
        Ok(Some(Self {
            offset,
            len,
            checksum: u32_at(32),
            end: u64_at(8),
            times: Times(u64_at(16), u64_at(24)),
        }))
    }

    /// Returns the offset of the next block.
    pub(crate) const fn next(&self) -> u64 {
        self.offset + (HEADER_BYTES + self.len) as u64
    }

    /// Returns what [`records`] takes.
    pub(crate) fn decompress(&self, file: &File) -> io::Result<Vec<u8>> {
        let mut payload = vec![0; self.len];
        file.read_exact_at(&mut payload, self.offset + HEADER_BYTES as u64)?;
        if crc32c::crc32c(&payload) != self.checksum {
            return Err(invalid("a compressed block is damaged"));
        }
        zstd::bulk::decompress(&payload, BLOCK_BYTES_MAX)
            .map_err(|_| invalid("a compressed block is damaged"))
    }
}

/// Splits a decompressed block into the place and bytes of each record.
pub(crate) fn records(mut bytes: &[u8]) -> io::Result<Vec<(u32, &[u8])>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let next = || {
            let (len, rest) = bytes.split_first_chunk()?;
            let (place, rest) = rest.split_first_chunk()?;
            let (record, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
            (1..=RECORD_BYTES_MAX).contains(&record.len()).then_some((
                u32::from_be_bytes(*place),
                record,
                rest,
            ))
        };
        let (place, record, rest) =
            next().ok_or_else(|| invalid("a compressed block is malformed"))?;
        all.push((place, record));
        bytes = rest;
    }
    Ok(all)
}

/// Compresses a segment in constant memory, and returns the head at its end.
///
/// Fails with [`io::ErrorKind::InvalidData`] unless every frame is intact: computing chains again
/// must not hide a change.
pub(crate) fn compress(mut from: impl BufRead, to: &mut impl Write) -> io::Result<Head> {
    let mut bytes = vec![0; segment::HEADER_BYTES];
    from.read_exact(&mut bytes)?;
    let header = Header::from_bytes(&bytes).map_err(|_| invalid("its header is damaged"))?;
    to.write_all(&bytes)?;
    let mut head = Head { sequence: header.first_sequence - 1, chain: header.chain() };
    let (mut block, mut times) = (Vec::with_capacity(BLOCK_BYTES_MAX), Times::NONE);
    let mut compressor = Compressor::new(LEVEL)?;
    while next_frame(&mut from, &mut bytes)? {
        let frame = match frame::parse(&bytes) {
            Parsed::Frame(frame)
                if frame.sequence == head.sequence + 1
                    && frame.chain_after(head.chain) == frame.chain =>
            {
                frame
            }
            _ => return Err(invalid("a record is damaged or altered")),
        };
        head = Head { sequence: frame.sequence, chain: frame.chain };
        times.add(frame.record)?;
        block.extend_from_slice(&bytes[..4]);
        block.extend_from_slice(&frame.place.to_be_bytes());
        block.extend_from_slice(frame.record);
        if block.len() >= BLOCK_BYTES {
            let times = std::mem::replace(&mut times, Times::NONE);
            write_block(to, &compressor.compress(&block)?, head, times)?;
            block.clear();
        }
    }
    if !block.is_empty() {
        write_block(to, &compressor.compress(&block)?, head, times)?;
    }
    Ok(head)
}

/// Reads the bytes of one frame; `false` if only zeros are left.
fn next_frame(from: &mut impl BufRead, bytes: &mut Vec<u8>) -> io::Result<bool> {
    use std::io::Read as _;
    bytes.clear();
    let buffered = from.fill_buf()?;
    if let Some(len @ 1..) = buffered.first_chunk().map(|len| u32::from_be_bytes(*len) as usize)
        && let Some(whole) = buffered.get(..frame::HEADER_BYTES + len)
    {
        bytes.extend_from_slice(whole);
        from.consume(bytes.len());
        return Ok(true);
    }
    from.by_ref().take(4).read_to_end(bytes)?;
    let len = bytes.iter().fold(0, |len, byte| len << 8 | usize::from(*byte));
    if len == 0 {
        for byte in from.bytes() {
            if byte? != 0 {
                return Err(invalid("bytes follow its last record"));
            }
        }
        return Ok(false);
    }
    from.by_ref()
        .take((frame::HEADER_BYTES - 4 + len.min(RECORD_BYTES_MAX)) as u64)
        .read_to_end(bytes)?;
    Ok(true)
}

fn write_block(to: &mut impl Write, payload: &[u8], last: Head, times: Times) -> io::Result<()> {
    let mut header = MAGIC.to_vec();
    header.extend((payload.len() as u32).to_be_bytes());
    header.extend([last.sequence + 1, times.0, times.1].map(u64::to_be_bytes).concat());
    header.extend(crc32c::crc32c(payload).to_be_bytes());
    header.extend(crc32c::crc32c(&header).to_be_bytes());
    to.write_all(&header)?;
    to.write_all(payload)
}

/// Returns the bytes that a segment had before compression. Checks the block headers too, since
/// searches rely on them.
pub(crate) fn inflate(file: &File) -> io::Result<Vec<u8>> {
    let mut out = vec![0; segment::HEADER_BYTES];
    file.read_exact_at(&mut out, 0)?;
    let Ok(header) = Header::from_bytes(&out) else { return Ok(out) };
    let (mut chain, mut sequence) = (header.chain(), header.first_sequence);
    let mut offset = segment::HEADER_BYTES as u64;
    while let Some(block) = Block::at(file, offset)? {
        let mut times = Times::NONE;
        for (place, record) in records(&block.decompress(file)?)? {
            chain =
                frame::push(&mut out, chain, sequence, place, |out| out.extend_from_slice(record));
            times.add(record)?;
            sequence += 1;
        }
        if (block.end, block.times) != (sequence, times) || out.len() as u64 > SEGMENT_BYTES_MAX {
            return Err(invalid("the header of a compressed block does not match its records"));
        }
        offset = block.next();
    }
    Ok(out)
}

/// Returns the time of a compressed segment's latest record.
pub(crate) fn latest_unix_ns(file: &File) -> io::Result<u64> {
    let (mut offset, mut latest) = (segment::HEADER_BYTES as u64, 0);
    while let Some(block) = Block::at(file, offset)? {
        (offset, latest) = (block.next(), latest.max(block.times.1));
    }
    Ok(latest)
}
