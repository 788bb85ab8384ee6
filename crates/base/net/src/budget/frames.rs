//! Finds the DATA frames and trailers in the bytes that a client sends.

use super::backlog::Data;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;

/// Follows a connection's bytes.
pub(super) struct Frames {
    position: Position,
    last_stream: u32,
    /// The HEADERS frames that opened no stream.
    pub(super) trailers: usize,
}

enum Position {
    /// This many bytes of HTTP/2's preface have arrived.
    Preface(usize),
    /// This many bytes of a frame's header have arrived.
    Header([u8; 9], usize),
    /// This many bytes of a frame are missing.
    Payload {
        missing: usize,
        /// The frame's length if it is a DATA frame, and otherwise 0.
        data_len: usize,
    },
    Http1,
}

impl Frames {
    pub(super) const START: Self =
        Self { position: Position::Preface(0), last_stream: 0, trailers: 0 };

    /// Returns how many of the next bytes are the payload of a DATA frame.
    pub(super) const fn missing_data(&self) -> usize {
        if let Position::Payload { missing, data_len: 1.. } = self.position { missing } else { 0 }
    }

    /// Follows the next bytes, and returns the DATA frames that they complete.
    pub(super) fn follow(&mut self, mut bytes: &[u8]) -> Data {
        use Position::{Header, Http1, Payload, Preface};
        let (mut complete, position) = (Data::default(), &mut self.position);
        while let Some(&byte) = bytes.first() {
            let mut used = 1;
            match position {
                Http1 => break,
                Preface(len) if PREFACE[*len] != byte => *position = Http1,
                Preface(len) if *len + 1 == PREFACE.len() => *position = Header([0; 9], 0),
                Preface(len) => *len += 1,
                &mut Header([high, middle, low, kind, _, a, b, c, _], 8) => {
                    if kind == HEADERS {
                        let stream = u32::from_be_bytes([a & 0x7f, b, c, byte]);
                        self.trailers += usize::from(stream <= self.last_stream);
                        self.last_stream = self.last_stream.max(stream);
                    }
                    let missing = u32::from_be_bytes([0, high, middle, low]) as usize;
                    let data_len = if kind == DATA { missing } else { 0 };
                    *position = Payload { missing, data_len };
                }
                Header(header, len) => {
                    used = bytes.len().min(8 - *len);
                    header[*len..][..used].copy_from_slice(&bytes[..used]);
                    *len += used;
                }
                Payload { missing: 0, .. } => *position = Header([byte; 9], 1),
                Payload { missing, data_len } => {
                    used = bytes.len().min(*missing);
                    *missing -= used;
                    if *missing == 0 && *data_len > 0 {
                        complete += Data { frames: 1, bytes: *data_len };
                    }
                }
            }
            bytes = &bytes[used..];
        }
        complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a preface and frames of the given types and lengths.
    fn wire(frames: &[(u8, u16)]) -> Vec<u8> {
        let frames = frames.iter().flat_map(|&(kind, len)| {
            [&[0][..], &len.to_be_bytes(), &[kind, 0, 0, 0, 0, 1], &vec![0; len.into()]].concat()
        });
        PREFACE.iter().copied().chain(frames).collect()
    }

    #[test]
    fn data_frames_are_found_however_they_are_split_but_not_in_http_1() {
        for (last, expected) in [(DATA, 1000), (1, 0)] {
            let wire = wire(&[(4, 0), (DATA, 1), (1, 300), (DATA, 0), (8, 4), (last, 16_384)]);
            let wire = &wire[..wire.len() - 1000];
            for len in [1, 2, 9, 10, 256, wire.len()] {
                let (mut frames, mut complete) = (Frames::START, Data::default());
                wire.chunks(len).for_each(|chunk| complete += frames.follow(chunk));
                assert_eq!(complete, Data { frames: 1, bytes: 1 });
                assert_eq!(frames.missing_data(), expected);
                assert_eq!(frames.trailers, usize::from(last == HEADERS));
            }
            let mut frames = Frames::START;
            frames.follow(&[b"POST / HTTP/1.1\r\n\r\n", wire].concat());
            assert_eq!(frames.missing_data(), 0);
        }
    }
}
