//! The names of groups. Roles and policies are stored for a group as for a caller, under
//! `group:ISSUER:NAME`. [`CallerName::parse`] refuses that form, so no credential can have it.

use std::fmt;
use std::str::FromStr;

use super::{CallerName, InvalidName, IssuerName};

/// Starts the name of every group.
pub const GROUP_PREFIX: &str = "group:";
/// Longest name of a group at its issuer, in bytes. The whole name must fit a page token.
pub const GROUP_NAME_BYTES_MAX: usize = 192;

/// A caller or a group: whatever roles and policies can be given to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grantee(pub CallerName);

/// Why a text names neither a caller nor a group.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidGrantee {
    /// The name of the caller or of the issuer is not valid.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The rest of a group's name is not valid.
    #[error(
        "write a group as group:ISSUER:NAME, where NAME has 1 to 192 bytes, no `*`, no control or \
         bidirectional characters, and no space at either end"
    )]
    Group,
}

/// `*` would look like a pattern, and the others could disguise a name in a list or a preview.
fn is_group_name(name: &str) -> bool {
    let is_refused = |c: char| {
        c.is_control()
            || matches!(c, '*' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
            || matches!(c, '\u{2060}'..='\u{206f}' | '\u{feff}')
    };
    (1..=GROUP_NAME_BYTES_MAX).contains(&name.len())
        && name.trim() == name
        && !name.contains(is_refused)
}

impl CallerName {
    /// Names a group of an issuer. Returns `None` for a group that cannot be given access.
    #[must_use]
    pub fn of_group(issuer: &IssuerName, name: &str) -> Option<Self> {
        is_group_name(name).then(|| Self(format!("{GROUP_PREFIX}{issuer}:{name}").into()))
    }

    /// Returns the issuer, if this names a group.
    #[must_use]
    pub fn group_issuer(&self) -> Option<IssuerName> {
        self.0.strip_prefix(GROUP_PREFIX)?.split_once(':')?.0.parse().ok()
    }

    /// Tells whether this names a group.
    #[must_use]
    pub fn is_group(&self) -> bool {
        self.0.starts_with(GROUP_PREFIX)
    }

    /// Parses the name of a caller or of a group.
    ///
    /// # Errors
    /// [`InvalidGrantee`].
    pub fn parse_grantee(text: &str) -> Result<Self, InvalidGrantee> {
        let Some(group) = text.strip_prefix(GROUP_PREFIX) else { return Ok(Self::parse(text)?) };
        let (issuer, name) = group.split_once(':').ok_or(InvalidGrantee::Group)?;
        Self::of_group(&issuer.parse()?, name).ok_or(InvalidGrantee::Group)
    }
}

impl FromStr for Grantee {
    type Err = InvalidGrantee;

    fn from_str(text: &str) -> Result<Self, InvalidGrantee> {
        CallerName::parse_grantee(text).map(Self)
    }
}

impl fmt::Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<Grantee> for CallerName {
    fn from(grantee: Grantee) -> Self {
        grantee.0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn group_keeps_its_spelling_and_is_never_a_caller() {
        for name in ["/eng/payments", "Team Payments", "a:b", "支付", &"g".repeat(192)] {
            let text = format!("group:sso:{name}");
            let group = CallerName::parse_grantee(&text).unwrap();
            assert_eq!((group.as_str(), group.group_issuer()), (&*text, "sso".parse().ok()));
            assert!(CallerName::parse(&text).is_err());
        }
        for name in ["", "*", " a", "a ", "a\nb", "a\u{202e}b", "a\u{1b}[2J", &"g".repeat(193)] {
            assert!(CallerName::parse_grantee(&format!("group:sso:{name}")).is_err(), "{name:?}");
        }
        for text in ["group:sso", "group::a", "group:SSO:a", "Group:sso:a"] {
            assert!(CallerName::parse_grantee(text).is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn accepted_name_is_stored_and_read_unchanged(text in "(group:)?[a-z:]{0,4}\\PC{0,8}") {
            if let Ok(name) = CallerName::parse_grantee(&text) {
                prop_assert_eq!(name.as_str(), text);
                let bytes = minicbor::to_vec(&name).unwrap();
                prop_assert_eq!(minicbor::decode::<CallerName>(&bytes).unwrap(), name);
            }
        }
    }
}
