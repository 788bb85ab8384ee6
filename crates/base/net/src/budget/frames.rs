//! Finds the DATA frames in the bytes that a client sends.

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;

/// The position in a connection's bytes.
pub(super) enum Frames {
    /// This many bytes of HTTP/2's preface have arrived.
    Preface(usize),
    /// This many bytes of a frame's header have arrived.
    Header([u8; 9], usize),
    /// This many bytes of a frame are missing.
    Payload {
        missing: usize,
        is_data: bool,
    },
    Http1,
}

impl Frames {
    pub(super) const START: Self = Self::Preface(0);

    /// Returns how many of the next bytes are the payload of a DATA frame.
    pub(super) const fn missing_data(&self) -> usize {
        if let Self::Payload { missing, is_data: true } = *self { missing } else { 0 }
    }

    /// Follows the next bytes.
    pub(super) fn follow(&mut self, mut bytes: &[u8]) {
        while let Some(&byte) = bytes.first() {
            let mut used = 1;
            match self {
                Self::Http1 => break,
                Self::Preface(len) if PREFACE[*len] != byte => *self = Self::Http1,
                Self::Preface(len) if *len + 1 == PREFACE.len() => *self = Self::Header([0; 9], 0),
                Self::Preface(len) => *len += 1,
                Self::Header([high, middle, low, kind, ..], 8) => {
                    let missing = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
                    *self = Self::Payload { missing, is_data: *kind == DATA };
                }
                Self::Header(header, len) => {
                    header[*len] = byte;
                    *len += 1;
                }
                Self::Payload { missing: 0, .. } => *self = Self::Header([byte; 9], 1),
                Self::Payload { missing, .. } => {
                    used = bytes.len().min(*missing);
                    *missing -= used;
                }
            }
            bytes = &bytes[used..];
        }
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
                let mut frames = Frames::START;
                wire.chunks(len).for_each(|chunk| frames.follow(chunk));
                assert_eq!(frames.missing_data(), expected);
            }
            let mut frames = Frames::START;
            frames.follow(&[b"POST / HTTP/1.1\r\n\r\n", wire].concat());
            assert_eq!(frames.missing_data(), 0);
        }
    }
}
