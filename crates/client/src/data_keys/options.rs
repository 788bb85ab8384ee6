//! Limits of cached data keys.

use std::time::Duration;

use twinkeep_proto::v1;

use super::DataKeyError;

/// Limits on how long and how much [`DataKeys`](super::DataKeys) uses a data key.
///
/// The next data key is fetched in the background when the current one reaches 80% of any limit.
#[derive(Debug, Clone)]
pub struct DataKeyOptions {
    pub(super) age_max: Duration,
    pub(super) messages_max: u64,
    pub(super) bytes_max: u64,
    pub(super) opened_max: usize,
    pub(super) encryption_context: Vec<v1::ContextPair>,
    pub(super) allowed_keys: Option<Vec<String>>,
}

impl Default for DataKeyOptions {
    fn default() -> Self {
        Self {
            age_max: Duration::from_secs(300),
            messages_max: 1 << 20,
            bytes_max: 1 << 36,
            opened_max: 1000,
            encryption_context: Vec::new(),
            allowed_keys: None,
        }
    }
}

impl DataKeyOptions {
    /// Sets how long a data key is cached, counted from its request. This is also how long it can
    /// still be used after its KMS key is disabled. Default: 5 minutes.
    ///
    /// If the request itself takes longer, the data key serves the callers that waited for it and
    /// is then wiped, so their messages still succeed.
    #[must_use]
    pub fn age_max(mut self, age: Duration) -> Self {
        self.age_max = age;
        self
    }

    /// Sets how many messages one data key encrypts. Default: 2^20. The cipher imposes no limit,
    /// because each message has its own derived key.
    #[must_use]
    pub fn messages_max(mut self, messages: u64) -> Self {
        self.messages_max = messages;
        self
    }

    /// Sets how many bytes one data key encrypts. Its first message may exceed the limit. Default:
    /// 64 GiB.
    #[must_use]
    pub fn bytes_max(mut self, bytes: u64) -> Self {
        self.bytes_max = bytes;
        self
    }

    /// Sets how many data keys are cached for decryption. Beyond that, the least recently used key
    /// is wiped. Default: 1000; minimum: 1.
    #[must_use]
    pub fn opened_max(mut self, keys: usize) -> Self {
        self.opened_max = keys.max(1);
        self
    }

    /// Binds the data keys to an encryption context, which the service sees and audits. Decryption
    /// requires the same context. Each message also has a context of its own. Default: empty.
    #[must_use]
    pub fn encryption_context<K, V>(mut self, pairs: impl IntoIterator<Item = (K, V)>) -> Self
    where
        K: Into<String>,
        V: Into<String>,
    {
        let pair = |(key, value): (K, V)| v1::ContextPair { key: key.into(), value: value.into() };
        self.encryption_context = pairs.into_iter().map(pair).collect();
        self
    }

    /// Encrypts and decrypts only under the keys with these ids. By default, a cache that was
    /// created with an alias decrypts under the keys that the service knows to have or have had
    /// the alias.
    #[must_use]
    pub fn allowed_keys(mut self, ids: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.allowed_keys = Some(ids.into_iter().map(Into::into).collect());
        self
    }

    /// Checks the id of the key that the service used.
    pub(super) fn check_key(&self, id: &str) -> Result<(), DataKeyError> {
        match &self.allowed_keys {
            Some(ids) if !ids.iter().any(|allowed| allowed == id) => {
                Err(DataKeyError::KeyNotAllowed(id.to_owned()))
            }
            _ => Ok(()),
        }
    }

    /// Returns the interval between sweeps for expired data keys.
    pub(super) fn sweep_interval(&self) -> Duration {
        (self.age_max / 8).clamp(Duration::from_millis(50), Duration::from_secs(10))
    }
}
