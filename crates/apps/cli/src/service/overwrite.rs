//! Protects stored records in a cluster whose nodes may not check what a write removes.

use twinkeep_client::v1::ErrorReason;
use twinkeep_client::{Client, Detail, Error};
use twinkeep_console::overwrite::{CHECKED_FROM, is_checked};

/// Refuses a write without `--replace` over a record that `exists`, unless the nodes check it.
pub(crate) async fn check(
    client: &Client,
    record: &str,
    exists: Result<bool, Error>,
) -> Result<(), Error> {
    decide(record, exists, Box::pin(is_checked(client))).await
}

async fn decide(
    record: &str,
    exists: Result<bool, Error>,
    is_checked: impl Future<Output = Result<Option<bool>, Error>>,
) -> Result<(), Error> {
    let is_safe = match exists {
        Ok(true) => is_checked.await? == Some(true),
        // The write itself reports a wrong name.
        Ok(false) | Err(Error::NotFound(_) | Error::Invalid(_)) => true,
        // It also reports that a caller has no access at all.
        Err(Error::Denied(_)) => is_checked.await? != Some(false),
        Err(error) => return Err(error),
    };
    if is_safe {
        return Ok(());
    }
    let text = format!(
        "below cluster version {CHECKED_FROM}, this could replace the whole stored {record}; run \
         `twinkeep cluster raise-version` first, or pass --replace"
    );
    Err(Error::Precondition(Detail::from(text).with_reason(ErrorReason::ReplaceRequired)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn record_is_overwritten_only_if_the_nodes_check_the_write() {
        let denied = || Err(Error::Denied("no".into()));
        for (exists, is_checked, is_refused) in [
            (Ok(true), Some(false), true),
            (Ok(true), None, true),
            (Ok(true), Some(true), false),
            (Ok(false), Some(false), false),
            (Err(Error::NotFound("no".into())), Some(false), false),
            (denied(), Some(false), true),
            (denied(), None, false),
        ] {
            let refusal = decide("policy", exists, async { Ok(is_checked) }).await.err();
            let expected = is_refused.then_some(ErrorReason::ReplaceRequired);
            assert_eq!(refusal.and_then(|error| error.reason()), expected);
        }
    }
}
