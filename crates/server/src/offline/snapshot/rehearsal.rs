//! A rehearsal opens every software key version and decrypts every secret version of a restored
//! state, whatever their keys' states. HSMs and external key managers are never called.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use twinkeep_core::id::KeyVersionNumber;
use twinkeep_core::key::{Algorithm, KeyState};
use twinkeep_core::record::{
    BackendKind, InstanceRecord, KeyRecord, KeyVersionRecord, Record, RecordKind, SealedRecord,
};
use twinkeep_core::secret::{Secret, Value, Version};
use twinkeep_core::state::{Fault, Read};
use twinkeep_crypto::{
    Call, KeyBackend as _, KeyHandle, KeyTemplate, Material, SoftwareBackend, secret_value, transit,
};
use twinkeep_envelope::Context;
use twinkeep_envelope::ciphertext::Header;
use twinkeep_keyring::Keyring;

use super::report::PRINTED_MAX;

/// Records that are read at a time.
const PAGE: usize = 1024;
/// Longest time of one operation of the software backend.
const CALL_MAX: Duration = Duration::from_secs(60);

/// The result of a rehearsal.
#[derive(Debug, Default)]
pub(super) struct Findings {
    keys: Counts,
    secrets: Counts,
}

#[derive(Debug, Default)]
struct Counts {
    opened: u64,
    /// Versions in an HSM, behind a proxy, or without material.
    skipped: u64,
    failed: u64,
    /// The first [`PRINTED_MAX`] failures.
    failures: Vec<String>,
}

impl Counts {
    fn add<T>(&mut self, result: anyhow::Result<Option<T>>, name: impl FnOnce() -> String) {
        match result {
            Ok(Some(_)) => self.opened += 1,
            Ok(None) => self.skipped += 1,
            Err(error) => {
                self.failed += 1;
                if self.failures.len() < PRINTED_MAX {
                    self.failures.push(format!("{}: {error:#}", name()));
                }
            }
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} decrypted, {} skipped, {} failed", self.opened, self.skipped, self.failed)
    }
}

impl Findings {
    /// Prints the result, and fails if anything did not open.
    pub(super) fn conclude(&self) -> anyhow::Result<()> {
        let Self { keys, secrets } = self;
        println!("key versions: {keys}\nsecret versions: {secrets}");
        for failure in keys.failures.iter().chain(&secrets.failures) {
            println!("failed: {failure}");
        }
        let failed = keys.failed + secrets.failed;
        ensure!(
            failed == 0,
            "the rehearsal failed: {failed} key or secret versions cannot be decrypted"
        );
        println!("the rehearsal succeeded; nothing was changed");
        Ok(())
    }
}

/// Opens everything that the root key alone can open.
pub(super) async fn open_all(state: &dyn Read, keyring: &Keyring) -> anyhow::Result<Findings> {
    let opener = Opener { state, keyring, backend: SoftwareBackend::new()? };
    let mut findings = Findings::default();
    let mut from = Vec::new();
    while let Some(versions) = next_page::<KeyVersionRecord>(state, &[], &mut from)? {
        let ids: Vec<_> = versions.iter().map(|version| version.key).collect();
        let keys = KeyRecord::load_each(state, &ids)?.into_iter().zip(&versions);
        let found: Vec<_> = keys.filter_map(|(key, version)| Some((key?, version))).collect();
        let ids: Vec<_> = found.iter().map(|(key, version)| material_id(key, version)).collect();
        for ((key, version), sealed) in found.iter().zip(SealedRecord::load_each(state, &ids)?) {
            let name = || format!("key {} version {}", key.id, version.number);
            findings.keys.add(opener.open(key, Some(version), sealed).await, name);
        }
    }
    from.clear();
    while let Some(secrets) = next_page::<Secret>(state, Secret::PREFIX, &mut from)? {
        for secret in &secrets {
            for version in secret.stored_versions() {
                let Secret { name, instance, .. } = secret;
                let name = || format!("secret {name} version {} in {instance}", version.id);
                findings.secrets.add(opener.secret(secret, version).await, name);
            }
        }
    }
    Ok(findings)
}

/// Reads the records from the row `from` on, and moves `from` past them; `None` at the end.
fn next_page<R: Record>(
    state: &dyn Read,
    prefix: &[u8],
    from: &mut Vec<u8>,
) -> Result<Option<Vec<R>>, Fault> {
    let page = R::list(state, prefix, from, PAGE)?;
    let Some(last) = page.last() else { return Ok(None) };
    *from = [last.own_row(), vec![0]].concat();
    Ok(Some(page))
}

fn material_id(key: &KeyRecord, version: &KeyVersionRecord) -> <SealedRecord as Record>::Id {
    (RecordKind::KeyMaterial, key.instance, version.own_row())
}

struct Opener<'a> {
    state: &'a dyn Read,
    keyring: &'a Keyring,
    backend: SoftwareBackend,
}

impl Opener<'_> {
    /// Loads a key version into the backend; `None` if it is skipped.
    async fn key(
        &self,
        key: &KeyRecord,
        number: KeyVersionNumber,
    ) -> anyhow::Result<Option<KeyHandle>> {
        let version = KeyVersionRecord::load(self.state, &(key.id, number))?;
        let load = |version| SealedRecord::load(self.state, &material_id(key, version));
        let sealed = version.as_ref().map(load).transpose()?.flatten();
        self.open(key, version.as_ref(), sealed).await
    }

    async fn open(
        &self,
        key: &KeyRecord,
        version: Option<&KeyVersionRecord>,
        sealed: Option<SealedRecord>,
    ) -> anyhow::Result<Option<KeyHandle>> {
        let instance = InstanceRecord::load(self.state, &key.instance)?;
        if key.lifecycle.material_deleted
            || matches!(key.state, KeyState::Destroyed | KeyState::PendingImport)
            || instance.is_some_and(|instance| instance.is_released())
        {
            return Ok(None);
        }
        let version = version.context("the key version is missing")?;
        if version.backend != BackendKind::Software {
            return Ok(None);
        }
        let sealed = sealed.context("the key material is missing")?;
        let material = self.keyring.open_material(self.state, &sealed)?;
        let template = KeyTemplate {
            key_id: key.id,
            version: version.number,
            version_id: version.id,
            spec: key.spec,
            usage: key.usage,
        };
        let call = Call::within(CALL_MAX);
        let handle = match key.lifecycle.transit {
            Some(settings) => {
                transit::open(&self.backend, call, &template, settings, &material).await?
            }
            None => self.backend.open(call, &template, Material::Sealable(material)).await?,
        };
        Ok(Some(handle))
    }

    /// Decrypts a secret version and discards the value; `None` if its key is skipped or deleted.
    async fn secret(&self, secret: &Secret, version: &Version) -> anyhow::Result<Option<()>> {
        let Some(key) = KeyRecord::load(self.state, &version.key)? else { return Ok(None) };
        let value = Value::load(self.state, &version.value)?.context("the value is missing")?;
        let wrapped = value.data_key.as_bytes();
        let number = Header::parse(wrapped).ok().and_then(|header| header.version().ok());
        let number = number.context("the data key is damaged")?;
        let Some(handle) = self.key(&key, number).await? else { return Ok(None) };
        let binding = Value::binding(key.instance, &secret.name, value.id);
        let (call, context) = (Call::within(CALL_MAX), Context::of_secret(&binding));
        let algorithm = Algorithm::SymmetricDefault;
        let data_key = self.backend.decrypt(call, &handle, algorithm, wrapped, &context).await?;
        secret_value::decrypt(&data_key, &binding, value.ciphertext.as_bytes())?;
        Ok(Some(()))
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::{
        ClusterId, InstanceKeyVersion, KeyId, KeyVersionId, Revision, ValueId,
    };
    use twinkeep_core::key::{KeySpec, KeyUsage};
    use twinkeep_core::record::{InstanceKind, InstanceStatus, SealedBlob};
    use twinkeep_crypto::generate_data_key;
    use twinkeep_envelope::SecretBytes;
    use twinkeep_sysmem::Arena;
    use twinkeep_testkit::memory::Memory;
    use twinkeep_testkit::records::{INSTANCE, sealed};

    use super::*;

    const FIRST: KeyVersionNumber = KeyVersionNumber::FIRST;

    /// A state with one software instance.
    struct Restored {
        state: Memory,
        keyring: Keyring,
        instance: InstanceRecord,
    }

    impl Restored {
        fn new() -> Self {
            let arena = Arena::new(Keyring::SLOTS).unwrap();
            let keyring = Keyring::generate(ClusterId::from_bytes([1; 16]), arena).unwrap();
            let instance = InstanceRecord {
                id: INSTANCE,
                name: "shop".parse().unwrap(),
                kind: InstanceKind::Software,
                status: InstanceStatus::Connected,
                key_version: InstanceKeyVersion::FIRST,
                created_by: "admin".parse().unwrap(),
                created_ms: 0,
                revision: Revision::FIRST,
                when_stale: None,
                hsm: None,
                reason: None,
                settings: Default::default(),
            };
            let mut state = Memory::default();
            instance.store(&mut state);
            keyring.new_instance_key(&INSTANCE).unwrap().store(&mut state);
            Self { state, keyring, instance }
        }

        /// Adds a disabled AES key with valid material.
        fn add_key(&mut self, id: u8, backend: BackendKind) -> KeyRecord {
            let key = KeyRecord {
                id: KeyId::from_bytes([id; 16]),
                instance: INSTANCE,
                spec: KeySpec::Aes256,
                usage: KeyUsage::EncryptDecrypt,
                state: KeyState::Disabled,
                primary: FIRST,
                description: Default::default(),
                created_by: "admin".parse().unwrap(),
                created_ms: 0,
                updated_ms: 0,
                revision: Revision::FIRST,
                when_stale: None,
                lifecycle: Default::default(),
            };
            key.store(&mut self.state);
            let version = KeyVersionRecord {
                key: key.id,
                number: FIRST,
                id: KeyVersionId::from_random([id; 16]),
                backend,
                public_key: None,
                created_ms: 0,
                created_index: 1,
                origin: None,
            };
            version.store(&mut self.state);
            let (material, place) = (SecretBytes::copy_of(&[id; 32]), (&key.id, FIRST));
            self.keyring
                .seal_material(&self.state, &self.instance, place, Revision::FIRST, &material)
                .unwrap()
                .store(&mut self.state);
            key
        }

        async fn add_secret(&mut self, id: u8, key: &KeyRecord) -> Value {
            let (name, id) =
                (format!("secret-{id}").parse().unwrap(), ValueId::from_bytes([id; 16]));
            let binding = Value::binding(INSTANCE, &name, id);
            let backend = SoftwareBackend::new().unwrap();
            let opener = Opener { state: &self.state, keyring: &self.keyring, backend };
            let handle = opener.key(key, FIRST).await.unwrap().unwrap();
            let (call, context) = (Call::within(CALL_MAX), Context::of_secret(&binding));
            let data_key = generate_data_key(&opener.backend, call, &handle, 32, &context).await;
            drop(opener);
            let (data_key, ciphertext) =
                secret_value::encrypt(data_key.unwrap(), &binding, b"value").unwrap();
            let value = Value {
                id,
                data_key: SealedBlob::from_envelope(data_key),
                ciphertext: SealedBlob::from_envelope(ciphertext),
            };
            value.store(&mut self.state);
            let version = Version {
                id: "v1".parse().unwrap(),
                value: id,
                key: key.id,
                binary: false,
                number: None,
                state: Default::default(),
                deletion_ms: None,
                created_by: key.created_by.clone(),
                created_ms: 0,
            };
            let secret = Secret {
                instance: INSTANCE,
                name,
                origin: id,
                key: key.id,
                description: Default::default(),
                tags: Default::default(),
                versions: vec![version],
                stages: Default::default(),
                versions_added: 1,
                rotation: None,
                metadata: Default::default(),
                created_by: key.created_by.clone(),
                created_ms: 0,
                updated_ms: 0,
                revision: Revision::FIRST,
                deletion_ms: None,
                policy: None,
            };
            secret.store(&mut self.state);
            value
        }
    }

    #[tokio::test]
    async fn rehearsal_names_a_key_that_does_not_open() {
        let mut restored = Restored::new();
        let good = restored.add_key(1, BackendKind::Software);
        let bad = restored.add_key(2, BackendKind::Software);
        let mut deleted = restored.add_key(3, BackendKind::Software);
        restored.add_key(4, BackendKind::Pkcs11);
        restored.add_secret(1, &good).await;
        let mut value = restored.add_secret(2, &good).await;
        restored.add_secret(3, &deleted).await;
        let Restored { mut state, keyring, .. } = restored;
        deleted.lifecycle.material_deleted = true;
        deleted.store(&mut state);
        let intact = open_all(&state, &keyring).await.unwrap();
        assert_eq!(intact.keys.to_string(), "2 decrypted, 2 skipped, 0 failed", "{intact:?}");
        assert_eq!(intact.secrets.to_string(), "2 decrypted, 1 skipped, 0 failed", "{intact:?}");
        intact.conclude().unwrap();

        let place = KeyVersionRecord::material_key(&bad.id, FIRST);
        sealed(RecordKind::KeyMaterial, INSTANCE, place).store(&mut state);
        value.ciphertext = SealedBlob::from_envelope(vec![0; 32]);
        value.store(&mut state);
        let damaged = open_all(&state, &keyring).await.unwrap();
        assert_eq!(damaged.keys.to_string(), "1 decrypted, 2 skipped, 1 failed");
        assert_eq!(damaged.secrets.to_string(), "1 decrypted, 1 skipped, 1 failed");
        assert!(damaged.keys.failures[0].starts_with(&format!("key {} version 1: ", bad.id)));
        assert!(damaged.secrets.failures[0].starts_with("secret secret-2 version v1 in "));
        assert!(damaged.conclude().unwrap_err().to_string().contains("2 key or secret"));
    }
}
