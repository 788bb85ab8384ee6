//! The everyday kinds of write, which the benchmarks and chaos runs time one by one.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;
use twinkeep_client::{Client, v1};

use crate::create_fail_closed;

/// The time from a zone loss within which a write that revokes nothing should be acknowledged.
const RESUME_MS: f64 = 1200.0;
/// Longer than an election and a freshness lease, which a revocation may have to wait for.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// A key can have 50 aliases. A rotated key is replaced as often, well below its limit of versions.
const WRITES_PER_KEY: u64 = 50;
/// Short, because a caller can have only 1,024 valid tokens.
const TOKEN_LIFETIME_S: u64 = 5;
const SECRET_VALUE: &[u8] = &[7; 32];

/// A kind of write, named after its RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WriteKind {
    /// Creates an AES key.
    CreateKey,
    /// Adds a version to a key.
    RotateKey,
    /// Adds a version to a secret.
    PutSecretValue,
    /// Moves a stage between two versions of a secret.
    UpdateSecretVersionStage,
    /// Changes the value of a tag.
    TagKey,
    /// Adds an alias to a key.
    CreateAlias,
    /// Creates a token. The client does not retry or hedge this call.
    CreateToken,
    /// The revocation: disables a fail-closed key, and succeeds only if that is effective
    /// everywhere.
    DisableKey,
}

impl WriteKind {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::CreateKey,
        Self::RotateKey,
        Self::PutSecretValue,
        Self::UpdateSecretVersionStage,
        Self::TagKey,
        Self::CreateAlias,
        Self::CreateToken,
        Self::DisableKey,
    ];

    /// Returns the target for [`Resumed::took_ms`]. A revocation also waits out the lost zone's
    /// freshness lease, plus 1%.
    #[must_use]
    pub fn resume_target_ms(self, lease_ms: u32) -> f64 {
        let lease_wait_ms = if self == Self::DisableKey { lease_ms + lease_ms / 100 } else { 0 };
        RESUME_MS + f64::from(lease_wait_ms)
    }
}

impl fmt::Display for WriteKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A write that was sent just after a fault, and repeated until it was acknowledged.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Resumed {
    /// Its kind.
    pub kind: WriteKind,
    /// Milliseconds from the fault to the acknowledgement, or the last error if there was none.
    pub took_ms: Result<f64, String>,
}

/// Sends one write with each writer, all at once, and times them from `fault`.
pub async fn time_each(writers: Vec<Writer>, fault: Instant, within: Duration) -> Vec<Resumed> {
    let mut tasks = JoinSet::new();
    for mut writer in writers {
        tasks.spawn(async move {
            let took_ms = match writer.until_acknowledged(within).await {
                Ok(_) => Ok(fault.elapsed().as_secs_f64() * 1e3),
                Err(error) => Err(format!("{error:#}")),
            };
            Resumed { kind: writer.kind, took_ms }
        });
    }
    let mut resumed = tasks.join_all().await;
    resumed.sort_by_key(|write| write.kind);
    resumed
}

/// Makes writes of one kind, on a key or secret of its own.
#[derive(Debug)]
pub struct Writer {
    kind: WriteKind,
    client: Client,
    instance_id: String,
    /// Because it is unique, it also names the secret, the aliases and the holder of the tokens.
    key_id: String,
    /// Whether the next write needs a new key.
    is_key_spent: bool,
    attempts: u64,
}

impl Writer {
    /// Creates what the writes need. The caller needs KEY_ADMIN, the `secret-admin` policy for
    /// secrets, and ADMIN on the cluster for tokens.
    pub async fn new(kind: WriteKind, client: &Client, instance_id: &str) -> anyhow::Result<Self> {
        let mut writer = Self {
            kind,
            client: client.with_deadline(ATTEMPT_MAX),
            instance_id: instance_id.to_owned(),
            key_id: String::new(),
            is_key_spent: false,
            attempts: 0,
        };
        writer.key_id = writer.create_key().await?;
        if matches!(kind, WriteKind::PutSecretValue | WriteKind::UpdateSecretVersionStage) {
            let request = v1::CreateSecretRequest {
                name: writer.key_id.clone(),
                instance_id: instance_id.to_owned(),
                value: Bytes::from_static(SECRET_VALUE),
                ..Default::default()
            };
            writer.client.create_secret(request).await?;
            writer.put_secret_value().await?;
        }
        Ok(writer)
    }

    /// Returns a writer of each kind.
    pub async fn of_each_kind(client: &Client, instance_id: &str) -> anyhow::Result<Vec<Self>> {
        let mut writers = Vec::new();
        for kind in WriteKind::ALL {
            let writer = Self::new(kind, client, instance_id).await;
            writers.push(writer.with_context(|| format!("cannot prepare {kind}"))?);
        }
        Ok(writers)
    }

    /// Returns the kind of its writes.
    #[must_use]
    pub fn kind(&self) -> WriteKind {
        self.kind
    }

    /// Writes until an attempt succeeds, and returns the errors of the earlier attempts.
    pub async fn until_acknowledged(&mut self, within: Duration) -> anyhow::Result<Vec<String>> {
        let (began, mut errors) = (Instant::now(), Vec::new());
        while let Err(error) = self.write().await {
            ensure!(began.elapsed() < within, "{error:#}");
            errors.push(format!("{error:#}"));
            sleep(RETRY_PAUSE).await;
        }
        Ok(errors)
    }

    /// Makes one attempt. First replaces a key that is disabled or has reached its limit.
    pub async fn write(&mut self) -> anyhow::Result<()> {
        let kind = self.kind;
        if self.is_key_spent {
            self.key_id = self.create_key().await.with_context(|| format!("no key for {kind}"))?;
        }
        // A failed attempt counts, because it may have been applied.
        self.attempts += 1;
        self.is_key_spent = matches!(kind, WriteKind::RotateKey | WriteKind::CreateAlias)
            && self.attempts.is_multiple_of(WRITES_PER_KEY);
        self.send().await.with_context(|| format!("{kind} failed"))?;
        self.is_key_spent |= kind == WriteKind::DisableKey;
        Ok(())
    }

    async fn send(&self) -> anyhow::Result<()> {
        let (client, key_id, number) = (&self.client, self.key_id.clone(), self.attempts);
        match self.kind {
            WriteKind::CreateKey => {
                self.create_key().await?;
            }
            WriteKind::RotateKey => {
                client.rotate_key(v1::RotateKeyRequest { key_id, ..Default::default() }).await?;
            }
            WriteKind::PutSecretValue => self.put_secret_value().await?,
            WriteKind::UpdateSecretVersionStage => {
                let request = v1::UpdateSecretVersionStageRequest {
                    name: key_id,
                    instance_id: self.instance_id.clone(),
                    stage: "canary".to_owned(),
                    version_id: format!("v{}", 1 + number % 2),
                    ..Default::default()
                };
                client.update_secret_version_stage(request).await?;
            }
            WriteKind::TagKey => {
                let tags = vec![v1::Tag { key: "write".to_owned(), value: number.to_string() }];
                client.tag_key(v1::TagKeyRequest { key_id, tags, ..Default::default() }).await?;
            }
            WriteKind::CreateAlias => {
                let alias = format!("alias/{number}-of-{key_id}");
                let request = v1::CreateAliasRequest { alias, key_id, ..Default::default() };
                client.create_alias(request).await?;
            }
            WriteKind::CreateToken => {
                let request = v1::CreateTokenRequest {
                    caller: key_id,
                    lifetime_s: TOKEN_LIFETIME_S,
                    ..Default::default()
                };
                client.create_token(request).await?;
            }
            WriteKind::DisableKey => {
                let request = v1::DisableKeyRequest { key_id, ..Default::default() };
                let response = client.disable_key(request).await?;
                ensure!(response.effective_everywhere, "pending in {:?}", response.pending_in);
            }
        }
        Ok(())
    }

    async fn create_key(&self) -> anyhow::Result<String> {
        let request = v1::CreateKeyRequest {
            instance_id: self.instance_id.clone(),
            spec: v1::KeySpec::Aes256.into(),
            ..Default::default()
        };
        if self.kind == WriteKind::DisableKey {
            return create_fail_closed(&self.client, request).await;
        }
        Ok(self.client.create_key(request).await?.key.context("the response has no key")?.key_id)
    }

    /// The service deletes the oldest version to stay within the limit.
    async fn put_secret_value(&self) -> anyhow::Result<()> {
        let request = v1::PutSecretValueRequest {
            name: self.key_id.clone(),
            instance_id: self.instance_id.clone(),
            value: Bytes::from_static(SECRET_VALUE),
            ..Default::default()
        };
        self.client.put_secret_value(request).await?;
        Ok(())
    }
}
