//! The HSM seal. Its password is in a local file, because a sealed node cannot decrypt replicated
//! records.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use ring::rand::SystemRandom;
use twinkeep_core::id::{ClusterId, NodeId, Revision};
use twinkeep_core::record::{SealKind, SealRecord, SealedRecord};
use twinkeep_envelope::{OpenKey, SecretBytes};
use twinkeep_keyring::{SealKey, seal};
use twinkeep_pkcs11::seal::Guard;
use twinkeep_pkcs11::{Credential, Installation};

use super::unseal::{Trigger, Unsealer};
use crate::config::HsmConfig;
use crate::identity::read_secret;
use crate::ports::custody::NodeCustody;

/// Time between two attempts to unseal: after a power cut the HSM may be slower to come back than
/// the node.
const RETRY_AFTER: Duration = Duration::from_secs(3);
const STAGGER_SLOTS: u64 = 16;
const UNCONFIGURED: &str = "this node has no hsm.seal-endpoint and hsm.seal-password-file; set \
                            both on every data node and restart it";

#[derive(Clone)]
pub(crate) struct HsmSeal {
    pub(crate) installation: Installation,
    pub(crate) config: HsmConfig,
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
}

/// The last content of the password file, and the login state for that password. After a refusal,
/// only a different password is tried.
type LastLogin = Option<(SecretBytes, Credential)>;

impl HsmSeal {
    /// Creates a seal; returns its record and the root key wrapped by it.
    pub(crate) async fn create(
        &self,
        custody: &NodeCustody,
        last_login: &mut LastLogin,
    ) -> anyhow::Result<(SealRecord, SealedRecord)> {
        ensure!(!custody.is_sealed(), "this node is sealed; unseal it or call another node");
        let (record, key) = self.create_key(last_login).await?;
        Ok((record, custody.keyring()?.seal_root(&key, Revision::FIRST)?))
    }

    /// Creates a seal with a new key in the HSM; returns its record and its seal key.
    pub(crate) async fn create_key(
        &self,
        last_login: &mut LastLogin,
    ) -> anyhow::Result<(SealRecord, SealKey)> {
        let key = OpenKey::generate(&SystemRandom::new())?;
        let locked = self.reach(last_login).await?.wrap(&key).await?;
        Ok(seal::hsm::create(key, locked))
    }

    /// Retries until the node is unsealed by any method. A node that an operator has sealed stays
    /// sealed.
    pub(crate) async fn unseal(self, unsealer: Arc<Unsealer>) {
        let (mut last_login, mut last_error) = (None, String::new());
        while self.config.seal_endpoint.is_some() && unsealer.awaits_auto_unseal() {
            let Err(error) = self.attempt(&unsealer, &mut last_login).await else { return };
            let error = format!("{error:#}");
            if error != last_error {
                tracing::error!(
                    error,
                    "the HSM cannot unseal this node: fix the error, or give it shares with \
                     `twinkeep unseal`"
                );
            }
            last_error = error;
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn attempt(&self, unsealer: &Unsealer, last_login: &mut LastLogin) -> anyhow::Result<()> {
        let found = unsealer.seal_of(|kind| matches!(kind, SealKind::Hsm(_)), "an HSM");
        let Ok(record @ SealRecord { kind: SealKind::Hsm(locked), .. }) = &found else {
            bail!("the cluster has no HSM seal; create one with `twinkeep cluster hsm-seal add`");
        };
        let decrypted = self.reach(last_login).await?.unwrap(locked).await?;
        let key = seal::hsm::open(record, &decrypted)
            .context("the HSM returned a key that does not match the seal")?;
        Ok(unsealer.open(&key, Trigger::Automatic)?)
    }

    async fn reach(&self, last_login: &mut LastLogin) -> anyhow::Result<Guard> {
        let endpoint = self.config.seal_endpoint.as_ref().context(UNCONFIGURED)?.parse()?;
        let password = self.password().context("hsm.seal-password-file")?;
        // Stagger the logins, so that nodes that start together each see whether theirs would be
        // the last attempt before a lockout.
        let delay = crate::ports::hsms::LOGIN_STAGGER * (self.node.get() % STAGGER_SLOTS) as u32;
        last_login.take_if(|(before, _)| !before.same_as(&password));
        let (_, credential) = last_login.get_or_insert_with(|| {
            (
                SecretBytes::copy_of(password.danger_expose()),
                Credential::new(&self.config.seal_user, password).after(delay),
            )
        });
        Ok(Guard::reach(&self.installation, &endpoint, credential, self.cluster).await?)
    }

    fn password(&self) -> anyhow::Result<SecretBytes> {
        let path = self.config.seal_password_file.as_ref().context(UNCONFIGURED)?;
        let text = read_secret(path)?;
        let line = text.lines().next();
        let line = line.filter(|line| !line.is_empty()).context("it is empty")?;
        Ok(SecretBytes::copy_of(line.as_bytes()))
    }
}
