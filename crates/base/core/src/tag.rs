//! Tags: labels on resources.

use std::collections::BTreeMap;

/// The tags of one resource.
pub type Tags = BTreeMap<TagKey, TagValue>;

/// Most tags of an instance or secret, and of a key before cluster version 19.
pub const TAGS_MAX: usize = 20;
/// Most tags of a key, as in AWS KMS.
pub const KEY_TAGS_MAX: usize = 50;

/// Why a text is not a tag key or value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidTag(&'static str);

macro_rules! tag_text {
    ($(#[$doc:meta])* $name:ident, $lengths:expr, $symbols:literal, $rule:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode)]
        #[cbor(transparent)]
        pub struct $name(#[n(0)] String);

        impl $name {
            /// Returns the text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = InvalidTag;

            fn from_str(text: &str) -> Result<Self, InvalidTag> {
                let valid = $lengths.contains(&text.chars().count())
                    && text.chars().all(|c| c.is_alphanumeric() || $symbols.contains(c));
                valid.then(|| Self(text.to_owned())).ok_or(InvalidTag($rule))
            }
        }

        // The alphabet is not checked here. It depends on the compiler's Unicode version, and nodes
        // must decode alike.
        impl<'b, C> minicbor::Decode<'b, C> for $name {
            fn decode(
                d: &mut minicbor::Decoder<'b>,
                _: &mut C,
            ) -> Result<Self, minicbor::decode::Error> {
                Ok(Self(d.str()?.to_owned()))
            }
        }
    };
}

tag_text! {
    /// The key of a tag. It has no `=`, so `KEY=VALUE` is unambiguous.
    TagKey, 1..=128, " _.:/+-@",
    "a tag key has 1 to 128 letters, digits, spaces and `_ . : / + - @`"
}
tag_text! {
    /// The value of a tag.
    TagValue, 0..=256, " _.:/+-@=",
    "a tag value has at most 256 letters, digits, spaces and `_ . : / + - @ =`"
}

impl std::borrow::Borrow<str> for TagKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_accept_any_script_and_no_control_characters() {
        for good in ["env", "cost center", "环境", &"k".repeat(128)] {
            assert!(good.parse::<TagKey>().is_ok(), "{good}");
        }
        for bad in ["", "a=b", "a\nb", "\u{1b}[31m", "a\u{202e}b", "<b>", &"k".repeat(129)] {
            assert!(bad.parse::<TagKey>().is_err(), "{bad:?}");
        }
        assert!("".parse::<TagValue>().is_ok() && "a=b".parse::<TagValue>().is_ok());
    }
}
