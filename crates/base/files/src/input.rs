//! Bounded readers for the text files that people supply: configurations, orders, PEM files and
//! secrets.
//!
//! Each reader stops at its size limit, also on a pipe or device, and names UTF-16 as the cause
//! when it meets it. Errors never quote the content. The caller adds the path.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

use zeroize::Zeroizing;

/// Size limit of a configuration, order, pass, bundle or certificate file.
pub const TEXT_BYTES_MAX: usize = 1 << 20;
/// Size limit of a file with a private key or another secret.
pub const SECRET_BYTES_MAX: usize = 64 << 10;
/// Size limit of a share, passphrase or password that is read as one line.
pub const LINE_BYTES_MAX: usize = 4096;

const BOM: char = '\u{feff}';

/// Reads a text file, without its byte order mark.
///
/// # Errors
/// When the file cannot be read, is over [`TEXT_BYTES_MAX`], or is not UTF-8.
pub fn text(path: impl AsRef<Path>) -> io::Result<String> {
    text_from(File::open(path)?)
}

/// As [`text`], from a stream.
///
/// # Errors
/// As [`text`].
pub fn text_from(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    read(source, TEXT_BYTES_MAX, &mut bytes)?;
    Ok(without_bom(utf8(&bytes)?).to_owned())
}

/// Reads a file with a secret exactly as it is. No copy is left in memory after the result is
/// dropped.
///
/// # Errors
/// When the file cannot be read, is over [`SECRET_BYTES_MAX`], or is not UTF-8.
pub fn secret(path: impl AsRef<Path>) -> io::Result<Zeroizing<String>> {
    secret_from(File::open(path)?)
}

/// As [`secret`], from a stream.
///
/// # Errors
/// As [`secret`].
pub fn secret_from(source: impl Read) -> io::Result<Zeroizing<String>> {
    // Allocated once: a growing buffer would leave copies behind.
    let mut bytes = Zeroizing::new(Vec::with_capacity(SECRET_BYTES_MAX + 1));
    read(source, SECRET_BYTES_MAX, &mut bytes)?;
    Ok(Zeroizing::new(utf8(&bytes)?.to_owned()))
}

/// Reads a PEM file, which may hold a private key. Text around the PEM blocks need not be UTF-8.
///
/// # Errors
/// When the file cannot be read, is over `bytes_max`, or is UTF-16.
pub fn pem(path: impl AsRef<Path>, bytes_max: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(bytes_max + 1));
    read(File::open(path)?, bytes_max, &mut bytes)?;
    refuse_utf16(&bytes)?;
    Ok(bytes)
}

/// Reads the first line of a stream as a secret, without trailing white space.
///
/// # Errors
/// When the stream cannot be read, or the line is over [`LINE_BYTES_MAX`] or not UTF-8.
pub fn secret_line(source: impl BufRead) -> io::Result<Zeroizing<String>> {
    Ok(Zeroizing::new(exact_line(source)?.trim_end().to_owned()))
}

/// As [`secret_line`], but removes only the line feed.
///
/// # Errors
/// As [`secret_line`].
pub fn exact_line(source: impl BufRead) -> io::Result<Zeroizing<String>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(LINE_BYTES_MAX + 1));
    source.take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut bytes)?;
    if bytes.len() > LINE_BYTES_MAX {
        return Err(invalid(format!("the line is longer than {LINE_BYTES_MAX} bytes")));
    }
    Ok(Zeroizing::new(utf8(&bytes)?.trim_end_matches('\n').to_owned()))
}

/// Removes one leading byte order mark.
#[must_use]
pub fn without_bom(text: &str) -> &str {
    text.strip_prefix(BOM).unwrap_or(text)
}

/// Returns the passphrases that a text may mean, in the order to try them: the text itself, then
/// its first line without a byte order mark and trailing white space. The first keeps a passphrase
/// working that really contains those characters.
pub fn passphrases(text: &str) -> impl Iterator<Item = &str> {
    let line = without_bom(text).lines().next().unwrap_or_default().trim_end();
    [text].into_iter().chain((line != text && !line.is_empty()).then_some(line))
}

/// Fails if bytes look like UTF-16: they begin with its byte order mark, or with two ASCII
/// characters in it.
///
/// # Errors
/// With the remedy.
pub fn refuse_utf16(bytes: &[u8]) -> io::Result<()> {
    match bytes {
        [0xff, 0xfe, ..]
        | [0xfe, 0xff, ..]
        | [1..0x80, 0, 1..0x80, 0, ..]
        | [0, 1..0x80, 0, 1..0x80, ..] => Err(invalid(
            "it is UTF-16 text; save it as UTF-8, or convert it with `iconv -f UTF-16 -t UTF-8`",
        )),
        _ => Ok(()),
    }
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

fn utf8(bytes: &[u8]) -> io::Result<&str> {
    refuse_utf16(bytes)?;
    str::from_utf8(bytes).map_err(|error| {
        invalid(format!("it is not UTF-8 text (byte {})", error.valid_up_to() + 1))
    })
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
    fn endless_input_is_refused_at_the_limit() {
        assert!(text("/dev/zero").unwrap_err().to_string().contains("limit of 1024 KiB"));
        assert!(secret("/dev/zero").unwrap_err().to_string().contains("limit of 64 KiB"));
        assert!(pem("/dev/zero", 2048).unwrap_err().to_string().contains("limit of 2 KiB"));
        let line = secret_line(io::BufReader::new(io::repeat(b'x'))).unwrap_err();
        assert!(line.to_string().contains("4096 bytes"));
        assert_eq!(text_from(io::repeat(b'x').take(1 << 20)).unwrap().len(), TEXT_BYTES_MAX);
    }

    #[test]
    fn utf16_is_named_in_either_byte_order_with_or_without_a_mark() {
        for text in ["\u{feff}secret\r\n", "secret\r\n"] {
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let bytes: Vec<u8> = text.encode_utf16().flat_map(order).collect();
                assert!(text_from(&bytes[..]).unwrap_err().to_string().contains("UTF-16"));
                assert!(secret_line(&bytes[..]).unwrap_err().to_string().contains("UTF-16"));
            }
        }
    }

    #[test]
    fn exact_line_keeps_trailing_spaces() {
        assert_eq!(*exact_line(&b" pass word \nmore"[..]).unwrap(), " pass word ");
    }

    #[test]
    fn passphrase_is_tried_as_given_first() {
        let tried = |text| passphrases(text).collect::<Vec<_>>();
        assert_eq!(tried(" pass phrase"), [" pass phrase"]);
        assert_eq!(tried("\u{feff}pass\r"), ["\u{feff}pass\r", "pass"]);
        assert_eq!(tried("\r"), ["\r"]);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn secret_survives_the_ways_that_editors_save_it(
            secret in "[ -~ä€]{0,40}[!-~]",
            mark in "\u{feff}?",
            end in "( *\r?\n)?",
        ) {
            let saved = format!("{mark}{secret}{end}");
            let line = secret_line(saved.as_bytes()).unwrap();
            prop_assert_eq!(without_bom(&line), &secret);
            prop_assert_eq!(passphrases(&saved).last(), Some(secret.as_str()));
        }

        #[test]
        fn text_is_returned_unchanged_or_refused(
            bytes in proptest::collection::vec(any::<u8>(), 0..12),
        ) {
            if let Ok(text) = text_from(&bytes[..]) {
                prop_assert!(bytes.ends_with(text.as_bytes()) && bytes.len() - text.len() <= 3);
            }
        }
    }
}
