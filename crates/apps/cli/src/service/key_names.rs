//! Converts the ways to name a key on the command line to an id or an alias.

use twinkeep_client::{Client, Error, v1};
use twinkeep_core::arn::{Account, KeyUuid};
use twinkeep_core::key_name::{KeyName, alias_name};

use super::{instance_names, lookup};
use crate::context::Context;
use crate::ui::exit::Usage;

/// Returns the id or alias of a key. `instance` qualifies an alias that names no instance.
pub(crate) async fn resolve(
    context: &Context,
    text: &str,
    instance: Option<&str>,
) -> anyhow::Result<String> {
    // Trimming would make it empty, which selects a default key or no filter.
    if !text.is_empty() && text.trim().is_empty() {
        return Err(Usage("the key's name is blank; give an id, alias or ARN".to_owned()).into());
    }
    Ok(match KeyName::parse(text).map_err(|remedy| Usage(remedy.to_owned()))? {
        KeyName::Native(name) => name,
        KeyName::Alias(name) => alias(&name.to_string(), instance),
        KeyName::AwsAlias(account, name) => {
            let found = instances_of(&context.client()?, Some(account)).await?.pop();
            format!("{}/{name}", found.ok_or_else(|| not_in(account))?)
        }
        KeyName::AwsKey(account, uuid) => key_of_uuid(&context.client()?, account, uuid).await?,
    })
}

/// Returns whether the text is an alias without an instance.
pub(crate) fn needs_instance(text: &str) -> bool {
    matches!(KeyName::parse(text), Ok(KeyName::Alias(_)))
}

/// Adds `alias/` and the instance to an alias that lacks them.
pub(crate) fn alias(text: &str, instance: Option<&str>) -> String {
    match (alias_name(text), instance) {
        (Some(name), Some(instance)) => format!("{instance}/{name}"),
        (Some(name), None) => name.to_string(),
        (None, _) => text.to_owned(),
    }
}

/// A key's UUID has the bytes of its id, except that a key from release 0.2.0 or earlier may differ
/// in six bits and has to be searched for.
async fn key_of_uuid(
    client: &Client,
    account: Option<Account>,
    uuid: KeyUuid,
) -> anyhow::Result<String> {
    let same_bytes = uuid.to_key_id().to_string();
    if let Some(key) = if_visible(lookup::describe_key(client, &same_bytes).await)?.key {
        return match account {
            Some(account) if !is_account_of(account, &key.instance_id) => {
                Err(not_in(account).into())
            }
            _ => Ok(key.key_id),
        };
    }
    let has_uuid = |key: &v1::Key| key.key_id.parse().is_ok_and(|id| KeyUuid::of(id) == uuid);
    for instance_id in instances_of(client, account).await? {
        let search = uuid.to_string();
        let mut request = v1::ListKeysRequest { instance_id, search, ..Default::default() };
        loop {
            let page = if_visible(client.list_keys(request.clone()).await)?;
            if let Some(key) = page.keys.into_iter().find(has_uuid) {
                return Ok(key.key_id);
            }
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
    }
    // A policy may allow the command without allowing these lookups.
    Ok(same_bytes)
}

/// Returns the ids of the caller's instances, or only of the one with an account number.
async fn instances_of(client: &Client, account: Option<Account>) -> anyhow::Result<Vec<String>> {
    let ids = instance_names::known(client).await?.into_keys();
    Ok(ids.filter(|id| account.is_none_or(|account| is_account_of(account, id))).collect())
}

fn is_account_of(account: Account, instance_id: &str) -> bool {
    instance_id.parse().is_ok_and(|id| Account::of(id) == account)
}

fn not_in(account: Account) -> Error {
    Error::NotFound(
        format!(
            "cannot find the ARN's key in the account {account}; give its id or INSTANCE/alias/NAME"
        )
        .into(),
    )
}

/// Treats a resource that is missing or hidden from the caller as an empty response.
fn if_visible<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(Error::NotFound(_) | Error::Denied(_) | Error::Precondition(_)) => Ok(T::default()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use twinkeep_core::id::{InstanceId, KeyId};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn arn_names_its_key_and_a_truncated_one_is_refused(
            key: [u8; 16],
            instance: [u8; 16],
            cut in 4..75_usize,
        ) {
            let (key, instance) = (KeyId::from_bytes(key), InstanceId::from_bytes(instance));
            let account = Account::of(instance);
            for (arn, expected) in [
                (
                    account.key_arn("eu-west-1", key),
                    KeyName::AwsKey(Some(account), KeyUuid::of(key)),
                ),
                (format!("acs:kms:eu:{instance}:key/{key}"), KeyName::Native(key.to_string())),
            ] {
                prop_assert_eq!(KeyName::parse(&arn), Ok(expected));
                prop_assert!(KeyName::parse(&arn[..cut]).is_err());
            }
        }

        #[test]
        fn qualified_alias_keeps_its_instance(text in "(alias/|key-|[a-z/é ]){0,6}") {
            let qualified = alias(&text, Some("shop"));
            prop_assert_eq!(alias(&qualified, Some("other")), qualified);
        }
    }

    #[test]
    fn mistyped_id_and_empty_text_are_no_aliases() {
        assert!(!needs_instance("key-00") && !needs_instance(""));
        assert!(needs_instance("alias/key-00") && needs_instance("team/orders"));
    }
}
