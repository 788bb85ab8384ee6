//! The handout of a root key ceremony, as the file that share holders and operators confirm.
//!
//! The file is [`Handout::to_bytes`] in Base64, between two armor lines. It has no plaintext
//! secret: each share and each part of the recovery bundle is encrypted to its holder.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use twinkeep_core::root::Handout;

use crate::order::{OrderError, wrong};

/// Size limit of the file, in bytes.
pub const BYTES_MAX: usize = 256 << 10;

const BEGIN: &str = "-----BEGIN TWINKEEP ROOT HANDOUT-----";
const END: &str = "-----END TWINKEEP ROOT HANDOUT-----";
/// The bytes of one line of 64 characters.
const LINE_BYTES: usize = 48;

/// Returns the file's text.
#[must_use]
pub fn to_text(handout: &Handout) -> String {
    let bytes = handout.to_bytes();
    let lines: Vec<_> = bytes.chunks(LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
    format!("{BEGIN}\n{}\n{END}\n", lines.join("\n"))
}

/// Parses the file. Its digest and keys are verified when a person decrypts it.
///
/// # Errors
/// If the text is too long, is another kind of file, or is damaged.
pub fn parse(text: &str) -> Result<Handout, OrderError> {
    if text.len() > BYTES_MAX {
        return Err(wrong("handout", format!("it is over {} KiB", BYTES_MAX >> 10)));
    }
    let body = text.trim().strip_prefix(BEGIN).ok_or_else(|| {
        wrong("handout", "expected the file root.handout of `twinkeep cluster rotate-root`")
    })?;
    let encoded = body.strip_suffix(END).map(|body| body.split_whitespace().collect::<String>());
    let bytes = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
    let handout = bytes.and_then(|bytes| Handout::from_bytes(&bytes));
    handout.ok_or_else(|| wrong("handout", "it is incomplete or damaged; copy it again"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use twinkeep_core::root::{Files, HeldShare, NewKeys};

    use super::*;

    fn handout(age: Vec<u8>) -> Handout {
        let order = crate::root_order::tests::order();
        let keys = NewKeys {
            command_key: order.from.clone(),
            audit_key: [1; 32],
            former_audit_key: [2; 32],
            files_sha256: twinkeep_core::record::Digest([3; 32]),
        };
        let shares = vec![HeldShare { holder: "ann".parse().unwrap(), age }];
        Handout { order, keys, files: Files { bundle: "bundle".to_owned(), shares } }
    }

    #[test]
    fn other_and_oversized_files_are_refused_without_quoting_them() {
        let error = parse("AGE-SECRET-KEY-1QQQQ").unwrap_err().to_string();
        assert!(error.contains("root.handout") && !error.contains("QQQQ"), "{error}");
        let long = to_text(&handout(vec![0; BYTES_MAX]));
        assert!(parse(&long).unwrap_err().to_string().contains("256 KiB"));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 64,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn handout_survives_other_line_endings_but_not_a_lost_line(
            age in proptest::collection::vec(any::<u8>(), 0..300),
            lost in any::<prop::sample::Index>(),
        ) {
            let handout = handout(age);
            let text = to_text(&handout);
            prop_assert_eq!(parse(&text.replace('\n', " \r\n")).unwrap(), handout);
            let mut lines: Vec<_> = text.lines().collect();
            lines.remove(lost.index(lines.len()));
            prop_assert!(parse(&lines.join("\n")).is_err());
        }
    }
}
