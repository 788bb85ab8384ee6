//! Reads the inputs of a command from files or standard input.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use twinkeep_client::file::begins_file;
use twinkeep_pki::pem::{self, NotPem};
use zeroize::Zeroizing;

use crate::ui::output::shown;
use crate::ui::parse::decode;

/// Largest message or plaintext, in bytes.
const MESSAGE_MAX: usize = 64 << 10;
/// Largest ciphertext, in bytes: that of the largest plaintext, in base64, and then some.
const CIPHERTEXT_MAX: usize = 128 << 10;
/// Largest signature or code, in bytes, in base64.
const SIGNATURE_MAX: usize = 8 << 10;

/// One input.
pub(super) struct Input {
    /// The file, or `-` for standard input.
    pub(super) name: PathBuf,
    pub(super) bytes: Bytes,
}

/// Reads each file as a message or plaintext, or standard input if there is none.
pub(super) fn messages(files: Vec<PathBuf>) -> anyhow::Result<Vec<Input>> {
    all(files, |path| {
        let bytes = read(path, MESSAGE_MAX)?;
        ensure!(
            bytes.len() <= MESSAGE_MAX,
            "{} is larger than {} KiB; for larger files use `twinkeep encrypt`, or `--digest` to \
             sign (ML-DSA: `--external-mu`)",
            name(path),
            MESSAGE_MAX >> 10
        );
        Ok(Bytes::from_owner(bytes))
    })
}

/// Reads each file as a ciphertext, or standard input if there is none.
pub(super) fn ciphertexts(files: Vec<PathBuf>, base64: bool) -> anyhow::Result<Vec<Input>> {
    all(files, |path| {
        let bytes = read(path, CIPHERTEXT_MAX)?;
        ensure!(
            !bytes.first_chunk::<8>().is_some_and(|head| begins_file(head)),
            "{} was written by `twinkeep encrypt` and is not a raw ciphertext; use `twinkeep \
             decrypt`",
            name(path)
        );
        binary(path, &bytes, "ciphertext", CIPHERTEXT_MAX, base64)
    })
}

/// Reads a public key in PEM or DER, and returns it as DER.
fn public_key_der(path: &Path) -> anyhow::Result<Vec<u8>> {
    /// An RSA-4096 key has about 800 bytes in PEM.
    const MAX: usize = 16 << 10;
    let bytes = read(path, MAX)?;
    ensure!(
        bytes.len() <= MAX,
        "{} has more than {} KiB; give one public key",
        name(path),
        MAX >> 10
    );
    let text = twinkeep_files::input::decode_lossy(&bytes);
    Ok(match pem::read_public_key(text.as_bytes()) {
        Ok(der) => der,
        Err(NotPem::Der | NotPem::Missing(_) | NotPem::OtherKind { .. }) => bytes.to_vec(),
        Err(form) => bail!("{}: {form}", name(path)),
    })
}

/// Reads an RSA public key.
pub(super) fn public_key(path: &Path) -> anyhow::Result<Bytes> {
    let der = public_key_der(path)?;
    // Anything else could be a private key, which must not be sent.
    let checked =
        twinkeep_crypto::export::Recipient::new(&der, twinkeep_core::key::Algorithm::RsaOaepSha256);
    ensure!(
        checked.is_ok(),
        "{} is not an RSA public key of 2048, 3072 or 4096 bits; `openssl pkey -in PRIVATE_KEY \
         -pubout` writes one",
        name(path)
    );
    Ok(der.into())
}

/// Reads an ECDH peer's public key.
pub(super) fn peer_key(path: &Path) -> anyhow::Result<Bytes> {
    let der = public_key_der(path)?;
    // Anything else could be a private key, which must not be sent.
    ensure!(
        twinkeep_crypto::Peer::parse(&der).is_ok(),
        "{} is not an uncompressed P-256, P-384 or P-521 public key; `openssl pkey -in \
         PRIVATE_KEY -pubout` writes one",
        name(path)
    );
    Ok(der.into())
}

/// Reads a signature or a MAC.
pub(super) fn signature(path: &Path, what: &str, base64: bool) -> anyhow::Result<Bytes> {
    binary(path, &read(path, SIGNATURE_MAX)?, what, SIGNATURE_MAX, base64)
}

fn all(
    files: Vec<PathBuf>,
    read: impl Fn(&Path) -> anyhow::Result<Bytes>,
) -> anyhow::Result<Vec<Input>> {
    let files = if files.is_empty() { vec![PathBuf::from("-")] } else { files };
    if files.iter().filter(|file| is_stdin(file)).count() > 1 {
        bail!("standard input, `-`, can be read only once");
    }
    files.into_iter().map(|name| Ok(Input { bytes: read(&name)?, name })).collect()
}

/// Reads up to one byte more than `max` from a file, or from standard input for `-`. The buffer
/// never grows, so that no copy of a secret is left behind, and is wiped.
fn read(path: &Path, max: usize) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(vec![0; max + 1]);
    let len = match is_stdin(path) {
        true => fill(io::stdin().lock(), &mut bytes),
        false => File::open(path).and_then(|file| fill(file, &mut bytes)),
    };
    bytes.truncate(len.with_context(|| format!("cannot read {}", name(path)))?);
    Ok(bytes)
}

/// Decodes random-looking bytes if they are said to be base64, and refuses them if they are base64
/// and not said to be.
fn binary(
    path: &Path,
    bytes: &[u8],
    what: &str,
    max: usize,
    base64: bool,
) -> anyhow::Result<Bytes> {
    /// Shorter binary input could be base64 by chance.
    const BASE64_DETECTION_LEN_MIN: usize = 32;
    let name = name(path);
    ensure!(bytes.len() <= max, "{name} is larger than {} KiB, too large for a {what}", max >> 10);
    if base64 {
        return decode(bytes).with_context(|| format!("{name} is not base64")).map(Bytes::from);
    }
    ensure!(
        bytes.len() < BASE64_DETECTION_LEN_MIN || decode(bytes).is_err(),
        "{name} is text, not a binary {what}: if it is base64, add `--base64`"
    );
    Ok(Bytes::copy_from_slice(bytes))
}

fn name(path: &Path) -> String {
    if is_stdin(path) { "standard input".to_owned() } else { shown(path) }
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

fn fill(mut source: impl Read, bytes: &mut [u8]) -> io::Result<usize> {
    let mut len = 0;
    while len < bytes.len() {
        match source.read(&mut bytes[len..]) {
            Ok(0) => break,
            Ok(count) => len += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(len)
}

/// Returns a file's name with one more ending: `report.pdf` has its signature in `report.pdf.sig`.
pub(super) fn with_extension(file: &Path, extension: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".");
    name.push(extension);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_over_the_limit_is_refused_with_a_hint() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("input");
        std::fs::write(&path, vec![7; MESSAGE_MAX]).unwrap();
        assert_eq!(messages(vec![path.clone()]).unwrap()[0].bytes.len(), MESSAGE_MAX);
        std::fs::write(&path, vec![7; MESSAGE_MAX + 1]).unwrap();
        let error = messages(vec![path]).map(drop).unwrap_err().to_string();
        assert!(error.contains("larger than 64 KiB") && error.contains("--digest"), "{error}");
    }

    #[test]
    fn base64_is_read_across_lines_and_binary_is_told_apart() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("input");
        for text in ["aGVs\nbG8=\n", "\u{feff}aGVs\r\n  bG8"] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(signature(&path, "MAC", true).unwrap(), "hello");
        }
        assert_eq!(decode(b"-_-_").unwrap(), decode(b"+/+/").unwrap());
        std::fs::write(&path, [0xce, 1, 1]).unwrap();
        let error = format!("{:#}", signature(&path, "MAC", true).unwrap_err());
        assert!(error.contains("input is not base64: omit `--base64`"), "{error}");
    }

    #[test]
    fn standard_input_is_read_once() {
        assert!(messages(vec![PathBuf::from("-"), PathBuf::from("-")]).is_err());
    }

    #[test]
    fn extension_is_appended_to_the_whole_file_name() {
        assert_eq!(with_extension(Path::new("a/b.pdf"), "sig"), Path::new("a/b.pdf.sig"));
    }
}
