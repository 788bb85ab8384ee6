//! A share file: an unseal share, and the keys of the nodes that it may be sent to.
//!
//! ```text
//! tkshare1…
//! # node-key 1 9fb2a169…
//! ```
//!
//! A key is the SHA-256 of the node's `SubjectPublicKeyInfo`. The node id is only for the reader.
//! A `#` starts a comment or a pin anywhere in a line, so a file keeps its pins when a shell joins
//! its lines.

use twinkeep_core::id::NodeId;
use zeroize::Zeroizing;

use twinkeep_files::input::decode_str;
use twinkeep_pki::certificate::SpkiSha256;

const SHARE_PREFIX: &str = "tkshare1";
const PIN: &str = "node-key";

/// A line of a share file starts like a pin, but is not one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "line {line} is not a valid pin; write `# node-key ID KEY`, where KEY has 64 hex digits, or \
     delete the line"
)]
pub struct InvalidPin {
    /// The line's number, from 1.
    pub line: usize,
}

/// Returns the text of a share file.
#[must_use]
pub fn share_file(share: &str, keys: &[(NodeId, SpkiSha256)]) -> Zeroizing<String> {
    let pin = |(node, key): &(NodeId, SpkiSha256)| format!("# {PIN} {node} {}\n", hex::encode(key));
    let pins: String = keys.iter().map(pin).collect();
    // `concat` allocates once: a growing buffer would leave copies behind.
    Zeroizing::new([share, "\n", pins.as_str()].concat())
}

/// Returns the unseal share in a text, without comments and pins, or `None` if the text does not
/// begin as a share does.
#[must_use]
pub fn as_share(text: &str) -> Option<&str> {
    let mut rest = decode_str(text).trim_start();
    while rest.starts_with('#') {
        rest = rest.split_once('\n')?.1.trim_start();
    }
    let share = rest.split_once('#').map_or(rest, |(share, _)| share).trim_end();
    let prefix = share.get(..SHARE_PREFIX.len())?;
    prefix.eq_ignore_ascii_case(SHARE_PREFIX).then_some(share)
}

/// Returns the pinned node keys of a share file; none for a share from `twinkeep init`.
///
/// # Errors
/// [`InvalidPin`] for a malformed pin. Skipping it could leave the share without any.
pub fn share_pins(text: &str) -> Result<Vec<SpkiSha256>, InvalidPin> {
    let mut keys = Vec::new();
    for (index, line) in decode_str(text).lines().enumerate() {
        for part in line.split('#').map(str::trim_start) {
            if let Some((start, rest)) = part.split_at_checked(PIN.len())
                && start.eq_ignore_ascii_case(PIN)
            {
                keys.push(pinned_key(rest).ok_or(InvalidPin { line: index + 1 })?);
            }
        }
    }
    Ok(keys)
}

/// Parses `ID KEY`.
fn pinned_key(text: &str) -> Option<SpkiSha256> {
    let mut words = text.split_whitespace();
    words.next()?.parse::<NodeId>().ok()?;
    let mut key = [0; 32];
    hex::decode_to_slice(words.next()?, &mut key).ok()?;
    words.next().is_none().then_some(key)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn share_is_recognized_with_a_mark_indentation_or_upper_case() {
        assert_eq!(as_share("\u{feff}  TKSHARE1QQ\r\n"), Some("TKSHARE1QQ"));
        assert_eq!(as_share("\ttkshare1qq"), Some("tkshare1qq"));
        for other in ["", "tkshare", "correct horse", "ääääääää", "#tkshare1qq", "# a\nb"] {
            assert_eq!(as_share(other), None);
        }
    }

    #[test]
    fn share_file_has_the_documented_form() {
        let file = share_file("tkshare1qq", &[(NodeId::FIRST, [0xab; 32])]);
        assert_eq!(*file, format!("tkshare1qq\n# node-key 1 {}\n", "ab".repeat(32)));
    }

    #[test]
    fn malformed_pin_is_refused_with_its_line() {
        let key = "ab".repeat(32);
        for pin in [
            "# node-key".to_owned(),
            format!("# node-key {key}"),
            format!("# node-key: 1 {key}"),
            format!("# node-key 0 {key}"),
            format!("# node-key 1 {key}ab"),
            format!("# node-key 1 {}", &key[1..]),
            format!("# node-key 1 {key} {key}"),
        ] {
            let file = format!("tkshare1qq\n{pin}\n");
            assert_eq!(share_pins(&file), Err(InvalidPin { line: 2 }), "{pin}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn share_and_pins_survive_editors_and_shells(
            share in "tkshare1[a-z0-9]{75}",
            nodes in proptest::collection::vec((1..=u64::MAX, any::<[u8; 32]>()), 0..5),
            start in "\u{feff}?(# [a-z ä]{0,20}\r?\n)?",
            line_end in "\n|\r\n| \n\n| ",
        ) {
            let pins: Vec<_> =
                nodes.iter().map(|(id, key)| (NodeId::new(*id).unwrap(), *key)).collect();
            let saved = format!("{start}{}", share_file(&share, &pins).replace('\n', &line_end));
            prop_assert_eq!(as_share(&saved), Some(share.as_str()));
            let keys: Vec<_> = nodes.iter().map(|(_, key)| *key).collect();
            prop_assert_eq!(share_pins(&saved), Ok(keys));
        }

        #[test]
        fn truncated_pin_is_refused_or_complete(cut in PIN.len()..80) {
            let file = share_file("", &[(NodeId::FIRST, [7; 32])]);
            let pins = share_pins(&file[..file.len().min("\n# ".len() + cut)]);
            prop_assert!(pins.is_err() || pins == Ok(vec![[7; 32]]));
        }
    }
}
