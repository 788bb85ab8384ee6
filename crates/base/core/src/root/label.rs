//! The short name of a root key, which tells people which shares, bundle and snapshots belong
//! together.

use std::fmt;
use std::str::FromStr;

use crate::id::{Epoch, hex_into, unhex};
use crate::record::CommandKey;

/// Names a root key, such as `2-9fb2a169`. It is not secret, and too short to authenticate
/// anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RootLabel {
    /// The epoch that began with the root key.
    pub epoch: Epoch,
    /// The start of that epoch's command key. A restore can reuse an epoch's number.
    pub check: [u8; 4],
}

impl RootLabel {
    /// Returns the label of the root key that a command key belongs to.
    #[must_use]
    pub fn of(key: &CommandKey) -> Self {
        Self { epoch: key.epoch, check: std::array::from_fn(|at| key.public[at]) }
    }
}

impl fmt::Display for RootLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = format!("{}-", self.epoch);
        hex_into(&mut text, &self.check);
        f.pad(&text)
    }
}

impl FromStr for RootLabel {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = text.split_once('-').and_then(|(epoch, check)| {
            Some(Self { epoch: epoch.parse().ok()?, check: unhex(check)? })
        });
        parsed.filter(|label| label.to_string() == text).ok_or(
            "a root key's label is its epoch, a hyphen and 8 lower-case hex digits, such as \
             `2-9fb2a169`",
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_canonical_text_parses() {
        assert_eq!("2-9fb2a169".parse::<RootLabel>().unwrap().check, [0x9f, 0xb2, 0xa1, 0x69]);
        for text in ["", "2", "2-", "0-9fb2a169", "02-9fb2a169", "+2-9fb2a169", "2-9FB2A169"] {
            assert!(text.parse::<RootLabel>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn label_round_trips(epoch in 1..=u32::MAX, public in any::<[u8; 32]>()) {
            let label = RootLabel::of(&CommandKey { epoch: Epoch::new(epoch).unwrap(), public });
            prop_assert!(public.starts_with(&label.check));
            prop_assert_eq!(label.to_string().parse::<RootLabel>(), Ok(label));
        }
    }
}
