//! PEM files of certificates and keys (RFC 7468).
//!
//! Blocks of other kinds are skipped, so one file can hold a key and its certificates. Errors name
//! the form of the text and quote at most a block's label.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::pem::{Error, PemObject};
use rustls_pki_types::{
    CertificateDer, CertificateSigningRequestDer, PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer,
};
use twinkeep_files::input::decode_str;
use zeroize::Zeroizing;

use crate::key::PrivateKey;

const LINE: usize = 64;
const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";

/// Writes certificates, the holder's first.
#[must_use]
pub fn certificates(chain: &[CertificateDer<'_>]) -> String {
    chain.iter().map(|certificate| armor("CERTIFICATE", certificate).to_string()).collect()
}

/// Writes a certificate request (PKCS#10, DER).
#[must_use]
pub fn certificate_request(request: &[u8]) -> String {
    armor("CERTIFICATE REQUEST", request).to_string()
}

/// Writes a private key as PKCS#8; the text is wiped on drop.
#[must_use]
pub fn danger_private_key(key: &PrivateKey) -> Zeroizing<String> {
    danger_pkcs8(key.danger_pkcs8())
}

/// Writes a private key of any type that is given as PKCS#8 in DER; the text is wiped on drop.
#[must_use]
pub fn danger_pkcs8(der: &[u8]) -> Zeroizing<String> {
    armor("PRIVATE KEY", der)
}

/// Writes a public key (SubjectPublicKeyInfo, DER).
#[must_use]
pub fn public_key(der: &[u8]) -> String {
    armor("PUBLIC KEY", der).to_string()
}

/// Reads certificates, for example the roots to trust.
///
/// # Errors
/// [`NotPem`] when the text is damaged or holds no certificate.
pub fn read_certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, NotPem> {
    let text = normalized(text)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let chain = chain.map_err(|_| NotPem::Damaged)?;
    if chain.is_empty() { Err(why_missing(&text, "CERTIFICATE")) } else { Ok(chain) }
}

/// Reads a certificate request (PKCS#10) into DER.
///
/// # Errors
/// [`NotPem`] unless the text holds exactly one request.
pub fn read_certificate_request(text: &[u8]) -> Result<Vec<u8>, NotPem> {
    Ok(read_one::<CertificateSigningRequestDer<'static>>(text, "CERTIFICATE REQUEST")?.to_vec())
}

/// Reads a public key (`SubjectPublicKeyInfo`) into DER.
///
/// # Errors
/// [`NotPem`] unless the text holds exactly one public key.
pub fn read_public_key(text: &[u8]) -> Result<Vec<u8>, NotPem> {
    Ok(read_one::<SubjectPublicKeyInfoDer<'static>>(text, "PUBLIC KEY")?.to_vec())
}

/// Reads a private key (PKCS#8).
///
/// # Errors
/// [`NotPem`] unless the text holds exactly one key, of a kind that is used here.
pub fn read_private_key(text: &[u8]) -> Result<PrivateKey, NotPem> {
    let der = Zeroizing::new(read_one::<PrivatePkcs8KeyDer<'static>>(text, "PRIVATE KEY")?);
    PrivateKey::from_pkcs8(der.secret_pkcs8_der()).map_err(|_| NotPem::UnsupportedKey)
}

/// Reads the only block whose label ends with `label`, as `RSA PRIVATE KEY` does with
/// `PRIVATE KEY`.
pub(crate) fn read_one<T: PemObject>(text: &[u8], label: &'static str) -> Result<T, NotPem> {
    let count = labels(&normalized(text)?).filter(|found| found.ends_with(label)).count();
    if count > 1 {
        return Err(NotPem::Several { label, count });
    }
    read_first(text, label)
}

/// As [`read_one`], but ignores further blocks.
pub(crate) fn read_first<T: PemObject>(text: &[u8], label: &'static str) -> Result<T, NotPem> {
    let text = normalized(text)?;
    T::from_pem_slice(&text).map_err(|error| match error {
        Error::NoItemsFound => why_missing(&text, label),
        _ => NotPem::Damaged,
    })
}

/// Tells whether a text holds a password-protected private key, in PKCS#8 or in OpenSSL's older
/// format.
pub(crate) fn is_encrypted_key(text: &[u8]) -> bool {
    let markers: [&[u8]; 2] = [b"-----BEGIN ENCRYPTED PRIVATE KEY-----", b"Proc-Type: 4,ENCRYPTED"];
    lines(text).any(|line| markers.contains(&line))
}

/// Why a text does not hold the expected certificate, request or key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotPem {
    /// The text has no PEM block.
    #[error("expected PEM text with the line `-----BEGIN {0}-----`")]
    Missing(&'static str),
    /// The text has only blocks of other kinds.
    #[error("the PEM text has `{found}` where `{expected}` is expected")]
    OtherKind {
        /// The label of the last block.
        found: String,
        /// The expected label.
        expected: &'static str,
    },
    /// The text has several blocks of a kind of which only one can be used.
    #[error("the PEM text has {count} `{label}` blocks; keep only the one to use")]
    Several {
        /// The kind.
        label: &'static str,
        /// The number of blocks.
        count: usize,
    },
    /// The line breaks were replaced, as happens in variables and JSON.
    #[error(
        "the PEM text is on one line; restore its line breaks, which may have become spaces or \
         `\\n`"
    )]
    OneLine,
    /// A private key as `ssh-keygen` writes it by default.
    #[error(
        "the private key is in OpenSSH's format; convert a copy of an RSA or ECDSA key with \
         `ssh-keygen -p -N '' -m PKCS8 -f COPY`"
    )]
    OpenSshPrivateKey,
    /// A line of `authorized_keys`.
    #[error(
        "this is a public key in OpenSSH's format; `ssh-keygen -e -m PKCS8 -f FILE` writes PEM"
    )]
    OpenSshPublicKey,
    /// The bytes begin as DER does.
    #[error("this is binary, probably DER; convert it to PEM with `openssl` and `-inform DER`")]
    Der,
    /// A block cannot be decoded.
    #[error("the PEM text is damaged: check its BEGIN and END lines and the Base64 between them")]
    Damaged,
    /// The key is of an algorithm that is not used here.
    #[error("the private key is damaged or of an unsupported algorithm")]
    UnsupportedKey,
}

/// Returns the lines without surrounding white space. Each is decoded as the start of a file,
/// because files may have been concatenated.
fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| matches!(byte, b'\n' | b'\r'))
        .map(|line| str::from_utf8(line).map_or(line, |line| decode_str(line).as_bytes()))
        .map(<[u8]>::trim_ascii)
}

/// Returns the [`lines`] in a form in which the parser skips no block.
fn normalized(text: &[u8]) -> Result<Zeroizing<Vec<u8>>, NotPem> {
    // Allocated once: a growing buffer would leave copies behind.
    let mut out = Zeroizing::new(Vec::with_capacity(2 * text.len() + 2));
    for line in lines(text) {
        // `cat` joins two markers if the first file has no final line break.
        let joint = find(line, BEGIN).filter(|_| line.starts_with(END));
        let (end, line) = line.split_at(joint.unwrap_or(0));
        if line.starts_with(BEGIN) && find(line, END).is_some() {
            return Err(NotPem::OneLine);
        }
        for part in [end, line].into_iter().filter(|part| !part.is_empty()) {
            out.extend_from_slice(part);
            out.push(b'\n');
        }
    }
    Ok(out)
}

/// Returns the label of each block. Other text in a label's place is left out: it may be secret.
fn labels(text: &[u8]) -> impl Iterator<Item = &str> {
    let is_label = |label: &&str| {
        label.len() <= 40
            && label.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b' '))
    };
    lines(text)
        .filter_map(|line| str::from_utf8(line.strip_prefix(BEGIN)?.strip_suffix(b"-----")?).ok())
        .filter(is_label)
}

/// Says what a text holds instead of a block with the expected label.
fn why_missing(text: &[u8], expected: &'static str) -> NotPem {
    /// The first byte of a DER sequence.
    const SEQUENCE: u8 = 0x30;
    match labels(text).last() {
        Some("OPENSSH PRIVATE KEY") => NotPem::OpenSshPrivateKey,
        Some(found) => NotPem::OtherKind { found: found.to_owned(), expected },
        None if lines(text).any(|line| find(line, BEGIN).and(find(line, END)).is_some()) => {
            NotPem::OneLine
        }
        None if text.starts_with(b"ssh-") || text.starts_with(b"ecdsa-sha2-") => {
            NotPem::OpenSshPublicKey
        }
        None if text.first() == Some(&SEQUENCE) && !text.is_ascii() => NotPem::Der,
        None => NotPem::Missing(expected),
    }
}

fn find(line: &[u8], marker: &[u8]) -> Option<usize> {
    line.windows(marker.len()).position(|window| window == marker)
}

fn armor(label: &str, der: &[u8]) -> Zeroizing<String> {
    // Reserved in one piece: a growing buffer would leave unwiped copies of a key behind.
    let digits = der.len().div_ceil(3) * 4;
    let mut text = Zeroizing::new(String::with_capacity(
        digits + digits.div_ceil(LINE) + 2 * label.len() + 40,
    ));
    let encoded = Zeroizing::new(STANDARD.encode(der));
    text.push_str("-----BEGIN ");
    text.push_str(label);
    text.push_str("-----\n");
    for line in encoded.as_bytes().chunks(LINE) {
        text.push_str(std::str::from_utf8(line).expect("base64 is ASCII"));
        text.push('\n');
    }
    text.push_str("-----END ");
    text.push_str(label);
    text.push_str("-----\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_back() {
        let key = PrivateKey::generate().unwrap();
        let text = danger_private_key(&key);
        let read = read_private_key(text.as_bytes()).unwrap();
        assert_eq!(read.danger_pkcs8(), key.danger_pkcs8());

        let request = key.certificate_request().unwrap();
        let text = certificate_request(&request);
        assert_eq!(read_certificate_request(text.as_bytes()).unwrap(), request);

        for len in [0, 1, 47, 48, 49, 200] {
            let chain = [CertificateDer::from(vec![7; len]), CertificateDer::from(vec![8; len])];
            let text = certificates(&chain);
            assert_eq!(read_certificates(text.as_bytes()).unwrap(), chain, "{len} bytes");
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn marks_indentation_and_line_endings_change_nothing(
            der in proptest::collection::vec(0u8.., 1..200),
            mark in "\u{feff}?",
            indent in "[ \t]{0,6}",
            end in " ?\r?\n",
        ) {
            let one = CertificateDer::from(der);
            let lines = certificates(std::slice::from_ref(&one));
            let file: String =
                lines.lines().flat_map(|line| [indent.as_str(), line, end.as_str()]).collect();
            let chain = format!("{mark}{file}{mark}{file}");
            proptest::prop_assert_eq!(
                read_certificates(chain.as_bytes()),
                Ok(vec![one.clone(), one])
            );
        }
    }

    #[test]
    fn text_of_another_kind_is_refused() {
        let key = PrivateKey::generate().unwrap();
        let request = certificate_request(&key.certificate_request().unwrap());
        let other = |found: &str, expected| NotPem::OtherKind { found: found.to_owned(), expected };
        assert_eq!(
            read_certificate_request(danger_private_key(&key).as_bytes()),
            Err(other("PRIVATE KEY", "CERTIFICATE REQUEST"))
        );
        assert_eq!(
            read_private_key(request.as_bytes()).unwrap_err(),
            other("CERTIFICATE REQUEST", "PRIVATE KEY")
        );
        let cases: [(&[u8], NotPem); 6] = [
            (request.as_bytes(), other("CERTIFICATE REQUEST", "CERTIFICATE")),
            (b"", NotPem::Missing("CERTIFICATE")),
            (b"junk", NotPem::Missing("CERTIFICATE")),
            (b"-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n", NotPem::Damaged),
            (b"ssh-rsa AAAA ann@example\n", NotPem::OpenSshPublicKey),
            (&[0x30, 0x82, 1, 0], NotPem::Der),
        ];
        for (text, expected) in cases {
            assert_eq!(read_certificates(text), Err(expected));
        }
    }

    #[test]
    fn text_of_a_key_is_built_without_growing() {
        for len in 0..300 {
            let text = armor("PRIVATE KEY", &vec![0; len]);
            assert!(text.len() <= text.capacity());
            let digits = len.div_ceil(3) * 4;
            assert!(text.len() <= digits + digits.div_ceil(LINE) + 62, "{len}");
        }
    }

    #[test]
    fn no_block_is_skipped_silently() {
        let request = certificate_request(&[7; 60]).repeat(2);
        let error = read_certificate_request(request.as_bytes()).unwrap_err();
        assert!(error.to_string().contains("has 2 `CERTIFICATE REQUEST` blocks"), "{error}");
        let error = read_public_key(public_key(&[7; 60]).repeat(2).as_bytes()).unwrap_err();
        assert!(error.to_string().contains("has 2 `PUBLIC KEY` blocks"), "{error}");

        let chain = [CertificateDer::from(vec![7; 60]), CertificateDer::from(vec![8; 60])];
        let (first, second) = (certificates(&chain[..1]), certificates(&chain[1..]));
        let joined = format!("{}{second}", first.trim_end());
        assert_eq!(read_certificates(joined.as_bytes()).unwrap(), chain);
        assert_eq!(read_certificates(joined.replace('\n', "\r").as_bytes()).unwrap(), chain);
        let flat = format!("{}\n{second}", first.replace('\n', " "));
        let error = read_certificates(flat.as_bytes()).unwrap_err();
        assert!(error.to_string().contains("on one line"), "{error}");
    }
}
