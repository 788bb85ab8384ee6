//! Bounded readers for the text files that people supply: configurations, orders, PEM files and
//! secrets.
//!
//! Text is UTF-8, or UTF-16 with a byte order mark. It is decoded here and nowhere else, by the
//! [Encoding Standard]'s rule, which also removes the mark. Secret values, plaintexts and raw keys
//! are not text, and must not be decoded.
//!
//! Each reader stops at its size limit, also on a pipe or device. Errors never quote the content.
//! The caller adds the path.
//!
//! [Encoding Standard]: https://encoding.spec.whatwg.org/#decode

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::mem;
use std::path::Path;

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use zeroize::Zeroizing;

/// Size limit of a configuration, order, pass, bundle or certificate file.
pub const TEXT_BYTES_MAX: usize = 1 << 20;
/// Size limit of a file with a private key or another secret.
pub const SECRET_BYTES_MAX: usize = 64 << 10;
/// Size limit of a share, passphrase or password that is read as one line.
pub const LINE_BYTES_MAX: usize = 4096;

/// Reads a text file.
///
/// # Errors
/// When the file cannot be read, is over [`TEXT_BYTES_MAX`], or is not text.
pub fn text(path: impl AsRef<Path>) -> io::Result<String> {
    text_from(File::open(path)?)
}

/// As [`text`], from a stream.
///
/// # Errors
/// As [`text`].
pub fn text_from(source: impl Read) -> io::Result<String> {
    let mut bytes = Zeroizing::new(Vec::new());
    read(source, TEXT_BYTES_MAX, &mut bytes)?;
    Ok(mem::take(&mut *decode_secret(&bytes)?))
}

/// Reads a text file with a secret. No copy is left in memory after the result is dropped.
///
/// # Errors
/// When the file cannot be read, is over [`SECRET_BYTES_MAX`], or is not text.
pub fn secret(path: impl AsRef<Path>) -> io::Result<Zeroizing<String>> {
    secret_from(File::open(path)?)
}

/// As [`secret`], from a stream.
///
/// # Errors
/// As [`secret`].
pub fn secret_from(source: impl Read) -> io::Result<Zeroizing<String>> {
    Decoder::default().rest(source)
}

/// Reads a PEM file, which may hold a private key, as [`decode_lossy`] does: the text around the
/// PEM blocks may be in a legacy encoding.
///
/// # Errors
/// When the file cannot be read, or is over `bytes_max`.
pub fn pem(path: impl AsRef<Path>, bytes_max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(bytes_max + 1));
    read(File::open(path)?, bytes_max, &mut bytes)?;
    Ok(Zeroizing::new(mem::take(&mut *decode_lossy(&bytes)).into_bytes()))
}

/// Decodes a request's body. UTF-8 is not copied. Other copies are wiped only by a node's
/// allocator, so other programs use [`decode_secret`].
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    (!is_malformed).then_some(text)
}

/// As [`decode`], for the contents of a file that arrive as a string, such as a policy in an RPC.
#[must_use]
pub fn decode_str(text: &str) -> &str {
    match decode(text.as_bytes()) {
        Some(Cow::Borrowed(decoded)) => decoded,
        _ => text,
    }
}

/// Decodes bytes into a buffer that never grows, and is wiped.
///
/// # Errors
/// When the bytes are not text.
pub fn decode_secret(bytes: &[u8]) -> io::Result<Zeroizing<String>> {
    Decoder::default().finish(bytes)
}

/// As [`decode_secret`], but replaces what is not text with U+FFFD.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Zeroizing<String> {
    let mut decoder = UTF_8.new_decoder();
    let mut text = buffer(decoder.max_utf8_buffer_length(bytes.len()));
    let _ = decoder.decode_to_string(bytes, &mut text, true);
    text
}

/// Returns the encoding that a leading byte order mark names, for a warning about bytes that are
/// used as they are.
#[must_use]
pub fn marked_encoding(bytes: &[u8]) -> Option<&'static str> {
    Encoding::for_bom(bytes).map(|(encoding, _)| encoding.name())
}

/// Decodes one stream line by line, into buffers that never grow, and are wiped.
pub struct Decoder {
    decoder: encoding_rs::Decoder,
    bytes_read: usize,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { decoder: UTF_8.new_decoder(), bytes_read: 0 }
    }
}

impl Decoder {
    /// Reads the next line with its line ending. It is empty at the end of the stream. Nothing
    /// after the line is read, so a pipe may stay open.
    ///
    /// # Errors
    /// When the stream cannot be read, or the line is over [`LINE_BYTES_MAX`] or not text.
    pub fn line(&mut self, source: impl Read) -> io::Result<Zeroizing<String>> {
        // With room for the character that exceeds the limit.
        let mut line = buffer(Some(LINE_BYTES_MAX + 16));
        #[expect(clippy::unbuffered_bytes, reason = "a buffer would keep a copy, and read ahead")]
        for byte in source.bytes() {
            self.push(&[byte?], &mut line, false)?;
            if line.len() > LINE_BYTES_MAX {
                return Err(invalid(format!("the line is longer than {LINE_BYTES_MAX} bytes")));
            }
            if line.ends_with('\n') {
                return Ok(line);
            }
        }
        mem::take(self).push(&[], &mut line, true)?;
        Ok(line)
    }

    /// Reads to the end of the stream.
    ///
    /// # Errors
    /// As [`secret`].
    pub fn rest(self, source: impl Read) -> io::Result<Zeroizing<String>> {
        // Allocated once: a growing buffer would leave copies behind.
        let mut bytes = Zeroizing::new(Vec::with_capacity(SECRET_BYTES_MAX + 1));
        read(source, SECRET_BYTES_MAX, &mut bytes)?;
        self.finish(&bytes)
    }

    fn finish(mut self, bytes: &[u8]) -> io::Result<Zeroizing<String>> {
        let mut text = buffer(self.decoder.max_utf8_buffer_length_without_replacement(bytes.len()));
        self.push(bytes, &mut text, true)?;
        Ok(text)
    }

    fn push(&mut self, bytes: &[u8], text: &mut String, is_last: bool) -> io::Result<()> {
        let start = text.len();
        let (result, len) = self.decoder.decode_to_string_without_replacement(bytes, text, is_last);
        self.bytes_read += len;
        match result {
            // Nobody can type it, so it must not become a part of a passphrase or a password.
            DecoderResult::InputEmpty if text[start..].contains('\0') => {
                Err(invalid("it contains a NUL character; save it as UTF-8 text"))
            }
            DecoderResult::InputEmpty => Ok(()),
            DecoderResult::OutputFull => Err(io::ErrorKind::OutOfMemory.into()),
            DecoderResult::Malformed(bad, after) => Err(invalid(format!(
                "it is not {} text (byte {}); save it as UTF-8",
                self.decoder.encoding().name(),
                self.bytes_read.saturating_sub(usize::from(bad + after)) + 1
            ))),
        }
    }
}

/// Returns the passphrases that a text may mean, in the order to try them: the text itself, its
/// first line without trailing white space, and both after U+FEFF. Stored seals may have a
/// passphrase that includes its file's line ending or byte order mark.
#[must_use]
pub fn passphrases(text: &str) -> Vec<Zeroizing<String>> {
    let line = decode_str(text).lines().next().unwrap_or_default().trim_end();
    let plain = [text].into_iter().chain((line != text && !line.is_empty()).then_some(line));
    let after = |start| plain.clone().map(move |words| Zeroizing::new([start, words].concat()));
    after("").chain(after("\u{feff}")).collect()
}

fn buffer(capacity: Option<usize>) -> Zeroizing<String> {
    Zeroizing::new(String::with_capacity(capacity.expect("the input is far below usize::MAX")))
}

fn read(source: impl Read, bytes_max: usize, into: &mut Vec<u8>) -> io::Result<()> {
    source.take(bytes_max as u64 + 1).read_to_end(into)?;
    if into.len() > bytes_max {
        let why = format!(
            "it is over the limit of {} KiB; check that it is the right file",
            bytes_max >> 10
        );
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(())
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn utf16_without_a_mark_does_not_become_a_passphrase() {
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = "secret".encode_utf16().flat_map(order).collect();
            for read in [secret_from(&bytes[..]), Decoder::default().line(&bytes[..])] {
                assert!(read.unwrap_err().to_string().contains("save it as UTF-8"));
            }
        }
    }

    #[test]
    fn endless_input_is_refused_at_the_limit() {
        assert!(text("/dev/zero").unwrap_err().to_string().contains("limit of 1024 KiB"));
        assert!(secret("/dev/zero").unwrap_err().to_string().contains("limit of 64 KiB"));
        assert!(pem("/dev/zero", 2048).unwrap_err().to_string().contains("limit of 2 KiB"));
        let line = Decoder::default().line(io::repeat(b'x')).unwrap_err();
        assert!(line.to_string().contains("4096 bytes"));
        assert_eq!(text_from(io::repeat(b'x').take(1 << 20)).unwrap().len(), TEXT_BYTES_MAX);
    }

    /// Returns a text in UTF-8, and with a byte order mark in each encoding.
    fn forms(text: &str) -> [Vec<u8>; 4] {
        let marked = format!("\u{feff}{text}");
        let wide = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
        [text.into(), marked.clone().into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)]
    }

    #[test]
    fn malformed_text_is_refused_with_its_position() {
        for (bytes, expected) in [
            (&b"ab\xe4cd"[..], "not UTF-8 text (byte 3)"),
            (b"ab\xe2\x82", "not UTF-8 text (byte 3)"),
            (b"\xff\xfea\0b", "not UTF-16LE text (byte 5)"),
            (b"\xfe\xff\xdc\0\0a", "not UTF-16BE text (byte 3)"),
        ] {
            for read in [decode_secret(bytes), Decoder::default().line(bytes)] {
                let error = read.unwrap_err().to_string();
                assert!(error.contains(expected), "{error}");
            }
            assert_eq!(decode(bytes), None);
        }
    }

    #[test]
    fn line_is_returned_while_its_pipe_is_open() {
        for bytes in forms(" pass word \r\n") {
            let (reader, mut writer) = io::pipe().unwrap();
            io::Write::write_all(&mut writer, &bytes).unwrap();
            assert_eq!(*Decoder::default().line(reader).unwrap(), " pass word \r\n");
        }
    }

    #[test]
    fn longest_line_is_read_in_every_encoding() {
        let longest = "😀".repeat(LINE_BYTES_MAX / 4);
        for (fits, over) in forms(&longest).iter().zip(forms(&format!("{longest}😀"))) {
            assert_eq!(*Decoder::default().line(&fits[..]).unwrap(), longest);
            assert!(Decoder::default().line(&over[..]).unwrap_err().to_string().contains("4096"));
        }
    }

    #[test]
    fn legacy_encoding_around_pem_is_replaced() {
        assert_eq!(*decode_lossy(b"M\xfcller\n-----BEGIN"), "M\u{fffd}ller\n-----BEGIN");
    }

    #[test]
    fn passphrase_is_tried_as_given_first() {
        let tried = |text| passphrases(text).iter().map(|one| one.to_string()).collect::<Vec<_>>();
        assert_eq!(tried(" pass phrase"), [" pass phrase", "\u{feff} pass phrase"]);
        assert_eq!(tried("pass\r"), ["pass\r", "pass", "\u{feff}pass\r", "\u{feff}pass"]);
        assert_eq!(tried("\u{feff}pass\r")[..2], ["\u{feff}pass\r", "pass"]);
        assert_eq!(tried("\r"), ["\r", "\u{feff}\r"]);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        // In UTF-16, `上` and `ਊ` contain the byte of a line feed.
        #[test]
        fn every_reader_gives_the_same_text_in_every_encoding(
            first in "[ -~ä€上ਊ😀]{0,40}\r?\n",
            rest in "[ -~ä上\u{feff}\r\n]{0,20}",
        ) {
            let text = format!("{first}{rest}");
            for bytes in forms(&text) {
                prop_assert_eq!(&text_from(&bytes[..]).unwrap(), &text);
                prop_assert_eq!(&*secret_from(&bytes[..]).unwrap(), &text);
                prop_assert_eq!(&*decode_lossy(&bytes), &text);
                prop_assert_eq!(&*decode(&bytes).unwrap(), &text);
                let (mut decoder, mut source) = (Decoder::default(), &bytes[..]);
                prop_assert_eq!(&*decoder.line(&mut source).unwrap(), &first);
                prop_assert_eq!(&*decoder.rest(source).unwrap(), &rest);
            }
        }

        #[test]
        fn decoders_agree_on_any_bytes(
            start in proptest::sample::select(forms("").to_vec()),
            rest in proptest::collection::vec(any::<u8>(), 0..12),
        ) {
            let bytes = [start, rest].concat();
            let secret = decode_secret(&bytes).ok().map(|text| text.to_string());
            prop_assert_eq!(secret, decode(&bytes).map(Cow::into_owned));
            prop_assert_eq!(decode_lossy(&bytes).to_string(), UTF_8.decode(&bytes).0);
        }
    }
}
