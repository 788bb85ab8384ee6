use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use twinkeep_proto::v1::Algorithm;

use super::*;

/// A request with an empty body, signed at Unix time 0.
const HEAD: &str = "x-kms-signaturemethod:RSA_PKCS1_SHA_256\nx-kms-apiname: Sign \
                    \nx-kms-acccesskeyid:id\nhost:kms\nauthorization:TOKEN \
                    AAAA\ncontent-type:application/x-protobuf\ndate:Thu, 01 Jan 1970 00:00:00 \
                    GMT\ncontent-sha256:\
                    E3B0C44298FC1C149AFBF4C8996FB92427AE41E4649B934CA495991B7852B855";

fn headers() -> HeaderMap {
    let pairs = HEAD.lines().filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

fn envelope() -> Bytes {
    [0xcb, 1, 1, 0].into_iter().chain(4..110).collect()
}

#[test]
fn string_to_sign_has_sorted_and_trimmed_headers() {
    let expected = "POST\n\
                     E3B0C44298FC1C149AFBF4C8996FB92427AE41E4649B934CA495991B7852B855\n\
                     application/x-protobuf\nThu, 01 Jan 1970 00:00:00 GMT\n\
                     x-kms-acccesskeyid:id\nx-kms-apiname:Sign\n\
                     x-kms-signaturemethod:RSA_PKCS1_SHA_256\n/";
    assert_eq!(Claim::of(&headers(), 900_999).unwrap().message, expected.as_bytes());
    assert_eq!(Claim::of(&headers(), 901_000).err().unwrap().code, Code::TimeTooSkewed);
}

/// Applications store these bytes.
#[test]
fn layout_of_an_envelope_is_frozen() {
    let version = "00000000-0000-4000-8000-000000000000";
    let header = [&[0x24, 0, 2], version.as_bytes(), &Vec::from_iter(36..48)].concat();
    for (advance, prefix) in [(None, &[][..]), (Some(version), &header)] {
        let (iv, blob) = blob::split(envelope(), Algorithm::SymmetricDefault, advance);
        assert_eq!(
            (&iv[..], &blob[..]),
            (&Vec::from_iter(36..48)[..], &[prefix, &envelope()].concat()[..])
        );
        assert_eq!(blob::join(&iv, blob.clone()).unwrap().ciphertext, envelope());
        assert_eq!(blob::join(b"", blob.clone()).unwrap().ciphertext, envelope());
        assert_ne!(blob::join(&[0; 12], blob).unwrap().ciphertext, envelope());
    }
}

#[test]
fn openapi_blob_is_returned_in_base64_unless_it_has_the_text_flag() {
    for (flags, wants_base64) in [(0, true), (1, false)] {
        let mut passed_on = [&b"$\x00\x02"[..], &envelope()[..]].concat();
        passed_on[6] = flags;
        let joined = blob::join(b"", passed_on.clone().into()).unwrap();
        assert_eq!((&joined.ciphertext[..], joined.wants_base64), (&passed_on[3..], wants_base64));
    }
}

#[test]
fn block_modes_default_to_padding() {
    assert_eq!(algorithm::cipher("AES_CBC", "").unwrap(), Algorithm::AesCbcPkcs7);
    assert_eq!(algorithm::cipher("AES_ECB", "NO_PADDING").unwrap(), Algorithm::AesEcb);
    for (name, padding) in
        [("AES_GCM", "PKCS7_PADDING"), ("", "NO_PADDING"), ("AES_CBC", "ZERO"), ("DES", "")]
    {
        assert_eq!(algorithm::cipher(name, padding).unwrap_err().code, Code::InvalidParameter);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn raw_ciphertext_round_trips_even_if_it_looks_like_an_envelope(
        iv in any::<[u8; 16]>(),
        rest in prop_oneof![vec(any::<u8>(), 16..200), Just(envelope().to_vec())],
    ) {
        for (algorithm, len) in
            [(Algorithm::AesGcm, 12), (Algorithm::AesCbc, 16), (Algorithm::AesEcb, 0)]
        {
            let native = Bytes::from([&iv[..len], &rest].concat());
            let (iv, blob) = blob::split(native.clone(), algorithm, None);
            prop_assert_eq!((iv.len(), blob::join(&iv, blob).unwrap().ciphertext), (len, native));
        }
    }

    #[test]
    fn damaged_input_never_panics(at in 0..HEAD.len(), noise in vec(any::<u8>(), 0..8)) {
        parse_all(&[&HEAD.as_bytes()[..at], &noise, &HEAD.as_bytes()[at + 1..]].concat());
        parse_all(&[b"$\x00\x02", &envelope()[..at % 110], &noise].concat());
    }
}
