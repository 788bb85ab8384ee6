//! How requests name keys: by UUID, alias, the ARN of either, or Twinkeep's own id.

use twinkeep_api::Operations;
use twinkeep_core::arn::{Account, KeyUuid, is_region};
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::lifecycle::AliasName;

/// An id that no key has. An RPC refuses and audits it like any missing key.
pub(super) const NO_KEY: KeyId = KeyId::from_bytes([0; 16]);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct KeyName<'a> {
    /// Set for an ARN.
    pub(super) account: Option<Account>,
    /// Set for an ARN.
    pub(super) region: Option<&'a str>,
    pub(super) target: Target,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Target {
    Uuid(KeyUuid),
    Id(KeyId),
    Alias(AliasName),
}

impl<'a> KeyName<'a> {
    /// Accepts only one spelling of a key's ARN. The AWS Encryption SDK cannot decrypt a message if
    /// its keyring spells the ARN differently than the response did.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (region, account, name) = match text.strip_prefix("arn:aws:kms:") {
            Some(rest) => {
                let (region, rest) =
                    rest.split_once(':').filter(|(region, _)| is_region(region))?;
                let (account, name) = rest.split_once(':')?;
                (Some(region), Some(Account::parse(account)?), name)
            }
            None => (None, None, text),
        };
        let target = match (name.parse(), account) {
            (Ok(alias), _) => Target::Alias(alias),
            (Err(_), Some(_)) => Target::Uuid(KeyUuid::parse(name.strip_prefix("key/")?)?),
            (Err(_), None) if name.starts_with(KeyId::PREFIX) => Target::Id(name.parse().ok()?),
            (Err(_), None) => Target::Uuid(KeyUuid::parse(name)?),
        };
        Some(Self { account, region, target })
    }

    /// Returns the id or alias that RPCs accept.
    pub(super) fn to_native(&self, operations: &Operations) -> String {
        let is_in_region = |instance: &InstanceId| {
            self.region.is_none()
                || operations.directory().aws_region(*instance).as_deref() == self.region
        };
        match (&self.target, self.account) {
            (Target::Id(id), _) => id.to_string(),
            (Target::Uuid(uuid), account) => {
                let found = operations.directory().key_of_uuid(*uuid).filter(|(instance, _)| {
                    account.is_none_or(|account| account == Account::of(*instance))
                        && is_in_region(instance)
                });
                found.map_or(NO_KEY, |(_, id)| id).to_string()
            }
            (Target::Alias(alias), None) => alias.to_string(),
            (Target::Alias(alias), Some(account)) => {
                match operations.directory().instance_of_account(account).filter(is_in_region) {
                    Some(instance) => format!("{instance}/{alias}"),
                    None => NO_KEY.to_string(),
                }
            }
        }
    }
}
