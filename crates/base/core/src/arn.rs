//! The names of instances and keys in the AWS KMS API (ADR 71).
//!
//! They are derived from ids and the instance's region. Clients store them beside their
//! ciphertexts, so the derivation must never change.

use std::fmt;
use std::ops::RangeInclusive;

use crate::checked_text::checked_text;
use crate::id::{InstanceId, KeyId, KeyVersionId};
use crate::name::CallerName;

/// The region of an instance that was created without one.
pub const DEFAULT_REGION: &str = "us-east-1";

checked_text! {
    /// The region in an instance's ARNs.
    Region, region
}

impl Default for Region {
    fn default() -> Self {
        Self(DEFAULT_REGION.to_owned())
    }
}

/// Tells whether a text has the form of a region in the partition `aws`. The check is strict
/// because a typo in an instance's region cannot be corrected.
#[must_use]
pub fn is_region(text: &str) -> bool {
    const DIRECTIONS: &str =
        "east west central north south northeast northwest southeast southwest";
    let Some((area, rest)) = text.split_once('-') else { return false };
    let Some((direction, number)) = rest.split_once('-') else { return false };
    matches!(area.as_bytes(), [b'a'..=b'z', b'a'..=b'z'])
        && area != "cn"
        && DIRECTIONS.split(' ').any(|known| known == direction)
        && matches!(number.as_bytes(), [b'1'..=b'9'] | [b'1'..=b'9', b'0'..=b'9'])
}

fn region(text: &str) -> Result<String, &'static str> {
    Some(text.to_ascii_lowercase()).filter(|text| is_region(text)).ok_or(
        "give an AWS region such as us-east-1 or eu-west-1; those of other partitions, such as \
         China and GovCloud, are not supported",
    )
}

/// Returns the caller that the `PATH/NAME` of an IAM role stands for. As at AWS, the name alone
/// identifies a role, whatever its case.
#[must_use]
pub fn role_name(path_and_name: &str) -> Option<CallerName> {
    CallerName::parse(&path_and_name.rsplit('/').next()?.to_ascii_lowercase()).ok()
}

/// An instance's account number: 10^11 plus the first 39 bits of its id, which gives 12 digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Account(u128);

impl Account {
    const FIRST: u128 = 100_000_000_000;
    const OTHER_BITS: u32 = 128 - 39;

    /// Returns the account of an instance.
    #[must_use]
    pub const fn of(instance: InstanceId) -> Self {
        Self(u128::from_be_bytes(*instance.as_bytes()) >> Self::OTHER_BITS)
    }

    /// Reads a number that an instance can have.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bits = text.parse::<u128>().ok()?.checked_sub(Self::FIRST)?;
        (text.len() == 12 && bits <= u128::MAX >> Self::OTHER_BITS).then_some(Self(bits))
    }

    /// Returns all instance ids that have this number.
    #[must_use]
    pub fn instances(self) -> RangeInclusive<InstanceId> {
        let id =
            |rest| InstanceId::from_bytes(u128::to_be_bytes(self.0 << Self::OTHER_BITS | rest));
        id(0)..=id((1 << Self::OTHER_BITS) - 1)
    }

    /// Returns the ARN of a key.
    #[must_use]
    pub fn key_arn(self, region: &str, key: KeyId) -> String {
        format!("arn:aws:kms:{region}:{self}:key/{}", KeyUuid::of(key))
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (Self::FIRST + self.0).fmt(f)
    }
}

/// A key's id with the six version and variant bits of a random UUID, which clients validate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyUuid(KeyVersionId);

impl KeyUuid {
    /// Returns the UUID of a key.
    #[must_use]
    pub const fn of(key: KeyId) -> Self {
        Self(KeyVersionId::from_random(*key.as_bytes()))
    }

    /// Reads a UUID in lower case. Without the six bits, it belongs to no key.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        text.parse().ok().map(Self)
    }

    /// Returns the key id with the same bytes. Keys of releases up to 0.2.0 may differ from it in
    /// the six bits.
    #[must_use]
    pub const fn to_key_id(self) -> KeyId {
        KeyId::from_bytes(*self.0.as_bytes())
    }

    /// Returns the bytes that its key's id certainly starts with.
    #[must_use]
    pub fn id_prefix(&self) -> &[u8] {
        &self.0.as_bytes()[..6]
    }
}

impl fmt::Display for KeyUuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arns_never_change() {
        for (byte, arn) in [
            (0x00, "arn:aws:kms:us-east-1:100000000000:key/00000000-0000-4000-8000-000000000000"),
            (0x20, "arn:aws:kms:us-east-1:168988964880:key/20202020-2020-4020-a020-202020202020"),
            (0xff, "arn:aws:kms:us-east-1:649755813887:key/ffffffff-ffff-4fff-bfff-ffffffffffff"),
        ] {
            let instance = InstanceId::from_bytes([byte; 16]);
            let account = Account::of(instance);
            assert_eq!(account.key_arn(DEFAULT_REGION, KeyId::from_bytes([byte; 16])), arn);
            assert_eq!(Account::parse(&account.to_string()), Some(account));
            assert!(account.instances().contains(&instance));
        }
    }

    #[test]
    fn mistyped_region_is_refused() {
        assert_eq!(" AP-Southeast-2\r\n".parse::<Region>().unwrap().as_str(), "ap-southeast-2");
        for text in
            ["", "eu-west1", "eu-wset-1", "eu-west-1a", "eu-west-01", "cn-north-1", "us-gov-west-1"]
        {
            assert!(text.parse::<Region>().is_err(), "{text}");
        }
    }

    #[test]
    fn account_has_one_spelling() {
        for text in ["", "099999999999", "649755813888", "+100000000000", "0100000000000"] {
            assert_eq!(Account::parse(text), None, "{text}");
        }
    }
}
