//! Takes apart the DER structures whose fields PKCS#11 presents separately.

/// Returns the curve's OID (RFC 5480; RFC 8410 for Ed25519) and the point as an octet string.
pub(crate) fn ec_key(spki: &[u8]) -> Option<[Vec<u8>; 2]> {
    let [algorithm, point] = split_spki(spki)?;
    Some([elements(&algorithm)?.pop()?, yasna::construct_der(|out| out.write_bytes(&point))])
}

/// Returns the modulus and the public exponent.
pub(crate) fn rsa_key(spki: &[u8]) -> Option<[Vec<u8>; 2]> {
    integer_pair(&split_spki(spki)?[1])
}

/// Returns r and s, each padded to `width` bytes.
pub(crate) fn ecdsa_signature(der: &[u8], width: usize) -> Option<Vec<u8>> {
    let [r, s] = integer_pair(der)?;
    Some([left_padded(&r, width)?, left_padded(&s, width)?].concat())
}

/// Returns the encoded serial number, issuer and subject (RFC 5280, 4.1).
pub(crate) fn certificate_names(der: &[u8]) -> Option<[Vec<u8>; 3]> {
    const VERSION_TAG: u8 = 0xa0;
    let fields = elements(elements(der)?.first()?)?.into_iter();
    let mut fields = fields.skip_while(|field| field.starts_with(&[VERSION_TAG]));
    Some([fields.next()?, fields.nth(1)?, fields.nth(1)?])
}

pub(crate) fn left_padded(number: &[u8], width: usize) -> Option<Vec<u8>> {
    Some([&vec![0; width.checked_sub(number.len())?], number].concat())
}

fn split_spki(spki: &[u8]) -> Option<[Vec<u8>; 2]> {
    let [algorithm, key] = elements(spki)?.try_into().ok()?;
    Some([algorithm, yasna::parse_der(&key, |key| key.read_bitvec_bytes()).ok()?.0])
}

fn integer_pair(der: &[u8]) -> Option<[Vec<u8>; 2]> {
    let unsigned = |der: &[u8]| {
        let (bytes, is_positive) = yasna::parse_der(der, |one| one.read_bigint_bytes()).ok()?;
        is_positive.then(|| bytes.strip_prefix(&[0]).unwrap_or(&bytes).to_vec())
    };
    let [first, second] = elements(der)?.try_into().ok()?;
    Some([unsigned(&first)?, unsigned(&second)?])
}

fn elements(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |all| all.collect_sequence_of(|one| one.read_der())).ok()
}
