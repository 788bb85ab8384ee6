//! Unique Identifiers.

use std::fmt;

/// The Unique Identifier of an object: 128 random bits, written as 32 lower-case hex digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id(pub [u8; 16]);

impl Id {
    /// Reads an id in either case, also with the dashes of a UUID, which ScyllaDB inserts.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let groups = || text.split('-').map(str::len);
        let is_valid = (groups().eq([32]) || groups().eq([8, 4, 4, 4, 12]))
            && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let digits = is_valid.then(|| text.replace('-', ""))?;
        Some(Self(u128::from_str_radix(&digits, 16).ok()?.to_be_bytes()))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}
