//! The calls that show whether a KMIP client could get its objects.
//!
//! Nodes check the VPCs, the instance's state and a key's state only when a key is used, so the
//! probe must read real objects.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use twinkeep_client::v1::{self, ErrorReason};
use twinkeep_client::{Client, Error};

use super::config::ClientConfig;
use super::store::OBJECTS;

/// Tells the probe's audit records from the client's. The trace id is `twinkeep-checks!` in hex.
const TRACEPARENT: &str = "00-7477696e6b6565702d636865636b7321-0000000000000001-00";
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Ids are random, so the first objects are a fair sample of the folder.
const LISTED_MAX: u32 = 100;
const READS_MAX: usize = 8;

pub(super) struct Probe {
    client: Client,
    instance: String,
    prefix: String,
    has_login: bool,
    /// 0 until a node has accepted the token, if it does not expire, or if a login replaces it.
    token_expiry_unix: AtomicU64,
}

impl Probe {
    pub(super) fn new(config: &ClientConfig, client: &Client) -> Self {
        Self {
            client: client.with_deadline(CALL_TIMEOUT).with_traceparent(TRACEPARENT),
            instance: config.instance.clone(),
            prefix: format!("{}/{OBJECTS}", config.folder),
            has_login: config.login.is_some(),
            token_expiry_unix: AtomicU64::new(0),
        }
    }

    /// Returns when the last accepted token expires.
    pub(super) fn token_expiry_unix(&self) -> Option<u64> {
        Some(self.token_expiry_unix.load(Relaxed)).filter(|unix| *unix > 0)
    }

    /// Lists the folder as Locate does, and reads one object under each key.
    pub(super) async fn run(&self) -> anyhow::Result<()> {
        let identity = self.client.get_caller_identity(Default::default()).await?;
        if !self.has_login {
            self.token_expiry_unix.store(identity.expires_unix_ms / 1000, Relaxed);
        }
        let (mut used_keys, mut reads) = (BTreeSet::new(), 0);
        for secret in self.list().await? {
            let has_value = !secret.current_version_id.is_empty();
            if has_value && reads < READS_MAX && !used_keys.contains(&secret.key_id) {
                reads += 1;
                if self.read(secret.name).await? {
                    used_keys.insert(secret.key_id);
                }
            }
        }
        if reads == 0 {
            // An empty folder can show only the permission.
            self.read(format!("{}check", self.prefix)).await?;
        }
        Ok(())
    }

    async fn list(&self) -> anyhow::Result<Vec<v1::Secret>> {
        let request = v1::ListSecretsRequest {
            instance_id: self.instance.clone(),
            name_prefix: self.prefix.clone(),
            page_size: LISTED_MAX,
            linearizable: true,
            // Leaves out destroyed objects, which could otherwise fill the page.
            one_per_folder: true,
            ..Default::default()
        };
        Ok(self.client.list_secrets(request).await?.secrets)
    }

    /// Returns whether the node decrypted a value. A secret that is gone is no failure.
    async fn read(&self, name: String) -> Result<bool, Error> {
        let instance_id = self.instance.clone();
        let request = v1::GetSecretValueRequest { name, instance_id, ..Default::default() };
        match self.client.get_secret_value(request).await {
            Ok(response) => {
                twinkeep_client::wipe(response.value);
                Ok(true)
            }
            Err(Error::NotFound(_)) => Ok(false),
            Err(error) if error.reason() == Some(ErrorReason::SecretPendingDeletion) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
