//! The text of ciphertexts, signatures and HMACs: `vault:vN:` and base64.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;

use crate::encoding::BASE64;
use crate::vault::error::Error;
use crate::vault::params::{Params, decode_base64};

const DER_INTEGER: u8 = 0x02;
const DER_SEQUENCE: u8 = 0x30;
/// Precedes a length from 128 to 255.
const DER_LONG: u8 = 0x81;

pub(super) fn prefix(version: u32) -> String {
    format!("vault:v{version}:")
}

pub(crate) fn write(version: u32, bytes: &[u8]) -> String {
    let mut text = prefix(version);
    BASE64.encode_string(bytes, &mut text);
    text
}

/// Writes a signature as JWS does. `scalar_len` is set for ECDSA, whose DER becomes r and s.
pub(crate) fn write_jws(
    version: u32,
    signature: &[u8],
    scalar_len: Option<usize>,
) -> Option<String> {
    let bytes = scalar_len.map_or_else(|| Some(signature.to_vec()), |len| fixed(signature, len))?;
    Some(format!("vault:v{version}:{}", URL_SAFE_NO_PAD.encode(bytes)))
}

/// Returns the key version and the bytes of a parameter.
pub(in crate::vault) fn read(params: Params<'_>, name: &str) -> Result<(u32, Bytes), Error> {
    read_with(params, name, decode_base64)
}

/// Reverses [`write_jws`].
pub(in crate::vault) fn read_jws(
    params: Params<'_>,
    name: &str,
    scalar_len: Option<usize>,
) -> Result<(u32, Bytes), Error> {
    read_with(params, name, |text| {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        match scalar_len {
            Some(len) => (bytes.len() == 2 * len).then(|| der(&bytes)),
            None => Some(bytes),
        }
    })
}

fn read_with(
    params: Params<'_>,
    name: &str,
    decode: impl FnOnce(&str) -> Option<Vec<u8>>,
) -> Result<(u32, Bytes), Error> {
    let text = params.text(name)?.ok_or_else(|| Error::invalid(format!("missing {name}")))?;
    let parse = || {
        let (version, rest) = text.strip_prefix("vault:v")?.split_once(':')?;
        // Vault's first releases called version 1 `v0`.
        Some((version.parse::<u32>().ok()?.max(1), decode(rest)?.into()))
    };
    parse().ok_or_else(|| {
        Error::invalid(format!(
            "invalid {name}: send it whole, as it was returned: `vault:vN:` and base64"
        ))
    })
}

/// Converts an ECDSA signature from DER to two scalars of `len` bytes.
fn fixed(der: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut rest = der.get(if der.get(1) == Some(&DER_LONG) { 3 } else { 2 }..)?;
    let mut out = Vec::with_capacity(2 * len);
    while let [DER_INTEGER, count, tail @ ..] = rest {
        let (integer, tail) = tail.split_at_checked(usize::from(*count))?;
        let digits = integer.strip_prefix(&[0]).unwrap_or(integer);
        out.resize(out.len() + len.checked_sub(digits.len())?, 0);
        out.extend_from_slice(digits);
        rest = tail;
    }
    (out.len() == 2 * len).then_some(out)
}

/// Converts two scalars of at most 66 bytes to DER.
fn der(scalars: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    for scalar in scalars.chunks(scalars.len() / 2) {
        let digits = &scalar[scalar.iter().take_while(|byte| **byte == 0).count()..];
        let needs_zero = digits.first().is_none_or(|first| *first >= 0x80);
        body.extend([DER_INTEGER, digits.len() as u8 + u8::from(needs_zero)]);
        body.extend(needs_zero.then_some(0));
        body.extend_from_slice(digits);
    }
    let long = (body.len() >= 0x80).then_some(DER_LONG);
    [&[DER_SEQUENCE], long.as_slice(), &[body.len() as u8], &body].concat()
}
