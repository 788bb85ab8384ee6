//! The secrets under one prefix, read and written with one caller's token.

use std::time::{Duration, Instant};

use bytes::Bytes;
use twinkeep_client::v1::{self, ErrorReason};
use twinkeep_client::{Client, Error, Outcome};
use twinkeep_kmip::spec::Reason;
use twinkeep_kmip::{Result, require};

use super::config::ClientConfig;

/// KMIP clients rarely retry, so a read outlasts an election.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const READ_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const READ_RETRY_DELAY: Duration = Duration::from_millis(100);
/// A deletion waits for the lease of an unreachable node.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Folder {
    reader: Client,
    writer: Client,
    instance: String,
    pub(super) prefix: String,
    key: String,
}

/// What a read found.
pub(super) enum Entry {
    Value(Bytes, Stamp),
    /// The secret does not exist, or has never had a value.
    Missing,
    PendingDeletion,
}

/// The state of a secret when it was read.
pub(super) struct Stamp {
    pub(super) revision: u64,
    pub(super) version_id: String,
    pub(super) version_number: u64,
}

impl Folder {
    pub(super) fn new(config: &ClientConfig, client: &Client) -> Self {
        Self {
            reader: client.with_deadline(READ_ATTEMPT_TIMEOUT),
            writer: client.with_deadline(WRITE_TIMEOUT),
            instance: config.instance.clone(),
            prefix: format!("{}/", config.folder),
            key: config.key.clone(),
        }
    }

    /// Makes later reads see every write that was acknowledged before this call. The client sends
    /// the list's `state_index` with them.
    pub(super) async fn catch_up(&self) -> Result<()> {
        self.page("catch-up", String::new()).await.map(drop)
    }

    /// Returns a page of a linearizable list.
    pub(super) async fn page(
        &self,
        path: &str,
        page_token: String,
    ) -> Result<v1::ListSecretsResponse> {
        let (name_prefix, instance_id) = self.named(path);
        let request = v1::ListSecretsRequest {
            instance_id,
            name_prefix,
            page_token,
            page_size: 1000,
            linearizable: true,
            ..Default::default()
        };
        let page = retried(|| self.reader.list_secrets(request.clone())).await;
        page.map_err(|error| failure(&error))
    }

    pub(super) async fn read(&self, path: &str) -> Result<Entry> {
        let (name, instance_id) = self.named(path);
        let request = v1::GetSecretValueRequest {
            name,
            instance_id,
            allow_deleted: true,
            ..Default::default()
        };
        match retried(|| self.reader.get_secret_value(request.clone())).await {
            Ok(v1::GetSecretValueResponse { value: bytes, revision, name, version, .. }) => {
                // A client that is told "not found" may replace its key.
                require!(
                    !bytes.is_empty(),
                    GeneralFailure,
                    "the current version of {name} is deleted; restore it with `twinkeep secret \
                     undelete-versions`"
                );
                let v1::SecretVersion { version_id, number, .. } = version.unwrap_or_default();
                Ok(Entry::Value(bytes, Stamp { revision, version_id, version_number: number }))
            }
            Err(Error::NotFound(_)) => Ok(Entry::Missing),
            Err(error) if is_pending_deletion(&error) => Ok(Entry::PendingDeletion),
            Err(error) => Err(failure(&error)),
        }
    }

    /// Creates a secret, without a value if `value` is empty. Returns `false` if the secret exists.
    pub(super) async fn create(
        &self,
        path: &str,
        value: Bytes,
        custom_metadata: Vec<v1::Tag>,
    ) -> Result<bool> {
        let (name, instance_id) = self.named(path);
        let request = v1::CreateSecretRequest {
            name,
            instance_id,
            without_value: value.is_empty(),
            value,
            binary: true,
            key_id: self.key.clone(),
            custom_metadata,
            refuse_expiry: true,
            ..Default::default()
        };
        match Box::pin(self.writer.create_secret(request)).await {
            Ok(created) => self.check_lasting(path, created.version).map(|()| true),
            Err(error) if matches!(error, Error::Exists(_)) || is_pending_deletion(&error) => {
                Ok(false)
            }
            Err(error) => Err(failure(&error)),
        }
    }

    /// Replaces a value. Returns `false` if the secret has changed since that revision. An empty
    /// `version_id` lets the cluster choose one.
    pub(super) async fn replace(
        &self,
        path: &str,
        value: Bytes,
        expected_revision: u64,
        version_id: String,
    ) -> Result<bool> {
        let (name, instance_id) = self.named(path);
        let request = v1::PutSecretValueRequest {
            name,
            instance_id,
            value,
            binary: true,
            expected_revision,
            version_id,
            refuse_expiry: true,
            ..Default::default()
        };
        match Box::pin(self.writer.put_secret_value(request)).await {
            Ok(written) => self.check_lasting(path, written.version).map(|()| true),
            Err(error)
                if matches!(error, Error::Aborted(_) | Error::Exists(_))
                    || is_pending_deletion(&error) =>
            {
                Ok(false)
            }
            Err(error) => Err(failure(&error)),
        }
    }

    /// Schedules a deletion with the default recovery window.
    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        let (name, instance_id) = self.named(path);
        let request = v1::DeleteSecretRequest { name, instance_id, ..Default::default() };
        let deleted = Box::pin(self.writer.delete_secret(request)).await;
        deleted.map(drop).map_err(|error| failure(&error))
    }

    /// Reports an expiry that was set during the write, after the node had checked `refuse_expiry`.
    fn check_lasting(&self, path: &str, version: Option<v1::SecretVersion>) -> Result<()> {
        require!(
            version.is_none_or(|version| version.deletion_unix_ms == 0),
            GeneralFailure,
            "secret {}{path} was written, but will expire; run `twinkeep secret defaults {} \
             --delete-versions-after never`, then repeat this operation",
            self.prefix,
            self.instance
        );
        Ok(())
    }

    fn named(&self, path: &str) -> (String, String) {
        (format!("{}{path}", self.prefix), self.instance.clone())
    }
}

fn failure(error: &Error) -> twinkeep_kmip::Error {
    let reason = match error {
        Error::Unauthenticated(_) => Reason::AuthenticationNotSuccessful,
        Error::Denied(_) => Reason::PermissionDenied,
        _ => Reason::GeneralFailure,
    };
    match error.outcome() {
        Outcome::NotDone => reason.error(error.to_string()),
        Outcome::Unknown => reason.error(format!("the change may have been applied: {error}")),
    }
}

fn is_pending_deletion(error: &Error) -> bool {
    error.reason() == Some(ErrorReason::SecretPendingDeletion)
        && error.outcome() == Outcome::NotDone
}

async fn retried<T, F>(read: impl Fn() -> F) -> std::result::Result<T, Error>
where
    F: Future<Output = std::result::Result<T, Error>>,
{
    let started = Instant::now();
    loop {
        match Box::pin(read()).await {
            Err(error) if error.is_retryable() && started.elapsed() < READ_TIMEOUT => {}
            result => return result,
        }
        tokio::time::sleep(READ_RETRY_DELAY).await;
    }
}
