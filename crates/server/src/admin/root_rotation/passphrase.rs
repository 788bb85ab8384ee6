//! Chooses the passphrase that seals the next root key.

use std::path::Path;

use twinkeep_core::record::SealRecord;
use twinkeep_envelope::SecretBytes;
use twinkeep_files::input;
use twinkeep_keyring::seal::passphrase;

use crate::admin::unseal::PASSPHRASE_LEN_MIN;
use crate::identity::read_secret;

/// Returns the `given` passphrase, or else the current one from the node's `file`. The error says
/// why neither is suitable.
pub(super) fn choose(
    current: &SealRecord,
    given: Option<SecretBytes>,
    file: Option<&Path>,
    must_change: bool,
) -> Result<SecretBytes, String> {
    let is_current = |secret: &SecretBytes| passphrase::open(current, secret).is_ok();
    // Only a passphrase that works today: nobody may know what else a file holds.
    let current_in = |text: &str| {
        let meant = input::passphrases(text).into_iter();
        meant.map(|words| SecretBytes::copy_of(words.as_bytes())).find(is_current)
    };
    let is_unchanged = |given: &SecretBytes| match str::from_utf8(given.danger_expose()) {
        Ok(text) => current_in(text).is_some(),
        Err(_) => is_current(given),
    };
    let why = match (given, file) {
        (Some(given), _) if is_short(&given) => {
            format!("it has fewer than {PASSPHRASE_LEN_MIN} characters")
        }
        (Some(given), _) if !must_change || !is_unchanged(&given) => return Ok(given),
        (Some(_), _) => "it must change after a compromise".to_owned(),
        (None, _) if must_change => "it must change after a compromise".to_owned(),
        (None, None) => "this node has no unseal.passphrase-file".to_owned(),
        (None, Some(path)) => match read_secret(path) {
            Ok(text) => match current_in(text.trim_end_matches('\n')) {
                Some(found) => return Ok(found),
                None => "unseal.passphrase-file does not hold the current one".to_owned(),
            },
            Err(error) => format!("unseal.passphrase-file: {error:#}"),
        },
    };
    Err(format!("{why}; give the new passphrase with --passphrase-file"))
}

fn is_short(secret: &SecretBytes) -> bool {
    let text = std::str::from_utf8(secret.danger_expose());
    text.map_or(secret.len(), |text| text.chars().count()) < PASSPHRASE_LEN_MIN
}

#[cfg(test)]
mod tests {
    use ring::rand::SystemRandom;
    use twinkeep_keyring::seal::passphrase::Cost;

    use super::*;

    const OLD: &str = "the passphrase from before";
    const NEW: &str = "a passphrase for the future";

    fn chosen(given: Option<&str>, in_file: Option<&str>, must_change: bool) -> String {
        chosen_for(OLD, given, in_file, must_change)
    }

    fn chosen_for(
        current: &str,
        given: Option<&str>,
        in_file: Option<&str>,
        must_change: bool,
    ) -> String {
        let secret = |text: &str| SecretBytes::copy_of(text.as_bytes());
        let cost = Cost { memory_kib: 64, passes: 1, lanes: 1 };
        let (seal, _) = passphrase::create(&secret(current), cost, &SystemRandom::new()).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), in_file.unwrap_or_default()).unwrap();
        match choose(&seal, given.map(secret), in_file.map(|_| file.path()), must_change) {
            Ok(found) => String::from_utf8(found.danger_expose().to_vec()).unwrap(),
            Err(why) => why,
        }
    }

    #[test]
    fn routine_rotation_takes_the_given_passphrase_or_the_current_one() {
        assert_eq!(chosen(Some(NEW), Some(OLD), false), NEW);
        assert_eq!(chosen(Some(OLD), None, false), OLD);
        assert_eq!(chosen(None, Some(&format!("{OLD}\r\n")), false), OLD);
        assert!(chosen(None, Some(NEW), false).contains("does not hold the current one"));
        assert!(chosen(None, None, false).contains("has no unseal.passphrase-file"));
        assert!(chosen(Some("short"), None, false).contains("fewer than"));
    }

    #[test]
    fn stored_passphrase_may_include_a_byte_order_mark_and_a_carriage_return() {
        let file = format!("\u{feff}{OLD}\r\n");
        for current in [format!("\u{feff}{OLD}"), format!("\u{feff}{OLD}\r"), format!("{OLD}\r")] {
            assert_eq!(chosen_for(&current, None, Some(&file), false), current);
        }
        let same_file = chosen_for(&format!("\u{feff}{OLD}"), Some(OLD), None, true);
        assert!(same_file.contains("must change"), "{same_file}");
    }

    #[test]
    fn passphrase_must_change_after_a_compromise() {
        assert_eq!(chosen(Some(NEW), Some(OLD), true), NEW);
        assert!(chosen(Some(OLD), None, true).contains("must change"));
        assert!(chosen(None, Some(OLD), true).contains("must change"));
    }
}
