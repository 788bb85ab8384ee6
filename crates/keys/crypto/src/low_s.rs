//! Low-S signatures on secp256k1 (BIP 62, EIP-2). If (r, s) is valid, so is (r, n - s). Signatures
//! are public, so timing does not matter.

use crate::backend::{Error, Failure};

/// The order n of secp256k1, as its high and low 128 bits (SEC 2, 2.4.1).
const ORDER: (u128, u128) =
    (0xffff_ffff_ffff_ffff_ffff_ffff_ffff_fffe, 0xbaae_dce6_af48_a03b_bfd2_5e8c_d036_4141);

/// Returns a DER signature with the smaller of s and n - s.
///
/// # Errors
/// [`Error::Internal`] if the backend returned no such signature.
pub fn normalize(der: &[u8]) -> Result<Vec<u8>, Error> {
    let malformed = || Failure::Library { operation: "ECDSA signature parsing" };
    let parsed = yasna::parse_der(der, |reader| {
        reader.read_sequence(|fields| {
            Ok((fields.next().read_der()?, fields.next().read_bigint_bytes()?))
        })
    });
    let (r, (s, is_positive)) = parsed.map_err(|_| malformed())?;
    let s = number(&s).filter(|s| is_positive && *s < ORDER).ok_or_else(malformed)?;
    let (low, borrow) = ORDER.1.overflowing_sub(s.1);
    let s = s.min((ORDER.0 - s.0 - u128::from(borrow), low));
    Ok(yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_der(&r);
            fields
                .next()
                .write_bigint_bytes(&[s.0.to_be_bytes(), s.1.to_be_bytes()].concat(), true);
        });
    }))
}

fn number(big_endian: &[u8]) -> Option<(u128, u128)> {
    let digits = big_endian.strip_prefix(&[0]).unwrap_or(big_endian);
    let mut padded = [0; 32];
    padded[32_usize.checked_sub(digits.len())?..].copy_from_slice(digits);
    Some((u128::from_be_bytes(*padded.first_chunk()?), u128::from_be_bytes(*padded.last_chunk()?)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn signature(s: &str) -> Vec<u8> {
        let s = hex::decode(s).unwrap();
        [&[0x30, s.len() as u8 + 5, 2, 1, 7, 2, s.len() as u8], &s[..]].concat()
    }

    #[test]
    fn upper_half_is_mirrored_and_lower_half_is_kept() {
        // BIP 62 gives the largest low S.
        let largest = "7fffffffffffffffffffffffffffffff5d576e7357a4501ddfe92f46681b20a0";
        let next = "7fffffffffffffffffffffffffffffff5d576e7357a4501ddfe92f46681b20a1";
        let order_minus_one = "00fffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364140";
        for (s, low) in
            [(largest, largest), (next, largest), (order_minus_one, "01"), ("0080", "0080")]
        {
            assert_eq!(normalize(&signature(s)).unwrap(), signature(low), "{s}");
        }
    }

    proptest! {
        #[test]
        fn any_s_is_refused_or_becomes_a_fixed_point(
            s in proptest::collection::vec(any::<u8>(), 0..40),
        ) {
            if let Ok(low) = normalize(&signature(&hex::encode(s))) {
                prop_assert_eq!(normalize(&low).unwrap(), low);
            }
        }
    }
}
