//! The ways in which people name a key: by id, alias, ARN or the AWS KMS API's UUID.

use crate::arn::{Account, KeyUuid, is_region};
use crate::id::{InstanceId, KeyId};
use crate::lifecycle::AliasName;

/// A key as a user wrote it.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyName {
    /// An id, `INSTANCE/alias/NAME`, or invalid text, for the service to check.
    Native(String),
    /// An alias without an instance.
    Alias(AliasName),
    /// The AWS ARN of an alias.
    AwsAlias(Account, AliasName),
    /// A key's UUID, with the account if it is from an ARN.
    AwsKey(Option<Account>, KeyUuid),
}

impl KeyName {
    /// Classifies a name. Fails, with a remedy, only for an ARN that Twinkeep cannot have issued.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.trim();
        if text.starts_with("arn:") || text.starts_with("acs:") {
            return Self::parse_arn(text).ok_or(
                "the ARN is not that of a Twinkeep key or alias; `twinkeep key describe` shows a \
                 key's ARN",
            );
        }
        if let Some(uuid) = KeyUuid::parse(&text.to_ascii_lowercase()) {
            return Ok(Self::AwsKey(None, uuid));
        }
        // A mistyped id must get an error about ids, and must not select an alias.
        let alias = alias_name(text).filter(|_| !text.starts_with(KeyId::PREFIX));
        Ok(alias.map_or_else(|| Self::Native(text.to_owned()), Self::Alias))
    }

    fn parse_arn(text: &str) -> Option<Self> {
        match text.split(':').collect::<Vec<_>>()[..] {
            ["arn", "aws", "kms", region, account, resource] if is_region(region) => {
                let account = Account::parse(account)?;
                Some(match resource.strip_prefix("key/") {
                    Some(uuid) => Self::AwsKey(Some(account), KeyUuid::parse(uuid)?),
                    None => Self::AwsAlias(account, resource.parse().ok()?),
                })
            }
            ["acs", "kms", _region, instance, resource] => {
                Some(Self::Native(match resource.strip_prefix("key/") {
                    Some(id) => id.parse::<KeyId>().ok()?.to_string(),
                    None => {
                        let instance = instance.parse::<InstanceId>().ok()?;
                        format!("{instance}/{}", resource.parse::<AliasName>().ok()?)
                    }
                }))
            }
            _ => None,
        }
    }
}

/// Reads `NAME` or `alias/NAME`. Returns `None` for `INSTANCE/alias/NAME`.
#[must_use]
pub fn alias_name(text: &str) -> Option<AliasName> {
    match text.split_once('/') {
        Some(("alias", _)) => text.parse().ok(),
        Some((_, rest)) if rest.starts_with(AliasName::PREFIX) => None,
        _ => format!("{}{text}", AliasName::PREFIX).parse().ok(),
    }
}
