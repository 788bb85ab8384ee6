//! Encrypts and decrypts the values of secrets. Only their data keys reach the backend.

use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::ValueId;
use twinkeep_core::key::KeyUsage;
use twinkeep_core::record::{BackendKind, KeyRecord, SealedBlob};
use twinkeep_core::root::RootState;
use twinkeep_core::secret::{Secret, SecretName, SecretRefusal, Value, VersionState};
use twinkeep_crypto::{generate_data_key, secret_value};
use twinkeep_envelope::Context;
use twinkeep_envelope::ciphertext::Header;
use twinkeep_pipeline::Authorized;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::Work;
use twinkeep_pipeline::state::records::Cached;
use zeroize::Zeroizing;

use super::{Crypto, KeyRequest, Version};
use crate::maintenance::is_exposed;
use crate::maintenance::material::random_id;

impl Crypto {
    /// Encrypts a new value, and rechecks the key so that the caller can propose it.
    pub(crate) async fn encrypt_secret(
        &self,
        key: &Authorized<'_, Cached<KeyRecord>>,
        name: &SecretName,
        value: &[u8],
    ) -> Result<Value, CallError> {
        let id = ValueId::from_bytes(random_id()?);
        let binding = Value::binding(key.resource().instance, name, id);
        self.check_not_exposed(key).await?;
        let ready = self
            .ready(
                key,
                KeyRequest {
                    usage: KeyUsage::EncryptDecrypt,
                    version: Version::Primary,
                    algorithm: 0,
                    work: Work::Light,
                },
            )
            .await?;
        let context = Context::of_secret(&binding);
        let data_key = generate_data_key(
            &**ready.backend,
            ready.call,
            ready.handle(),
            secret_value::KEY_BYTES,
            &context,
        )
        .await?;
        self.count(&ready)?;
        let (data_key, ciphertext) = secret_value::encrypt(data_key, &binding, value)?;
        key.call().recheck(Ok(Value {
            id,
            data_key: SealedBlob::from_envelope(data_key),
            ciphertext: SealedBlob::from_envelope(ciphertext),
        }))
    }

    /// Refuses a software key whose primary version predates a compromise.
    async fn check_not_exposed(
        &self,
        key: &Authorized<'_, Cached<KeyRecord>>,
    ) -> Result<(), CallError> {
        let records = key.call().records();
        let exposed_before = RootState::current(&*records.control().view())?.exposed_before;
        let Some(exposed_before) = exposed_before else { return Ok(()) };
        key.check_enabled()?;
        let primary = records.primary(key.resource())?;
        if primary.backend == BackendKind::Software && is_exposed(&primary, exposed_before) {
            return Err(CallError::KeyExposed(primary.key));
        }
        // Until a rotation is durable, `ready` chooses the version before it, which may be exposed.
        self.durable(key.call(), &primary).await
    }

    /// Decrypts the current version, and rechecks the key so that the caller can use the value at
    /// once.
    pub(crate) async fn current_secret_value(
        &self,
        authorized: &Authorized<'_, Cached<Secret>>,
        now: UnixMs,
    ) -> Result<Zeroizing<Vec<u8>>, CallError> {
        let (call, secret) = (authorized.call(), authorized.resource());
        secret.check_active()?;
        let current = secret.current()?;
        if current.state_at(now) != VersionState::Active {
            return Err(
                SecretRefusal::VersionDeleted(secret.name.clone(), current.id.clone()).into()
            );
        }
        let value = call
            .records()
            .secret_value(secret, current.value)?
            .ok_or(CallError::ConcurrentChange)?;
        call.recheck(self.decrypt_secret(&authorized.key(current.key)?, &secret.name, &value).await)
    }

    pub(crate) async fn decrypt_secret(
        &self,
        key: &Authorized<'_, Cached<KeyRecord>>,
        name: &SecretName,
        value: &Value,
    ) -> Result<Zeroizing<Vec<u8>>, CallError> {
        let (binding, wrapped) =
            (Value::binding(key.resource().instance, name, value.id), value.data_key.as_bytes());
        let version = Header::parse(wrapped)
            .ok()
            .and_then(|header| header.version().ok())
            .ok_or(CallError::InvalidCiphertext)?;
        let ready = self
            .ready(
                key,
                KeyRequest {
                    usage: KeyUsage::EncryptDecrypt,
                    version: Version::OfCiphertext(version),
                    algorithm: 0,
                    work: Work::Private,
                },
            )
            .await?;
        let data_key = ready
            .backend
            .decrypt(
                ready.call,
                ready.handle(),
                ready.algorithm,
                wrapped,
                &Context::of_secret(&binding),
            )
            .await?;
        Ok(secret_value::decrypt(&data_key, &binding, value.ciphertext.as_bytes())?)
    }
}
