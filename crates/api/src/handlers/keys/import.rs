//! BeginImport and ImportKey for software instances. The node unwraps the material, checks it and
//! seals it.

use twinkeep_core::apply::now_ms;
use twinkeep_core::clock::{UnixMs, Utc};
use twinkeep_core::id::{KeyId, KeyVersionId};
use twinkeep_core::key::{Algorithm, KeySpec, KeyState, KeyUsage};
use twinkeep_core::lifecycle::{
    DAY_MS, Fingerprint, LifecycleChange, LifecycleEdit, LifecycleRefusal, OpenImport,
};
use twinkeep_core::record::{ClusterVersion, InstanceRecord, KeyRecord, Record as _};
use twinkeep_crypto::import::{fingerprint, is_same, unwrap_material};
use twinkeep_crypto::{Call, Error as BackendError, Generated, KeyTemplate, Material};
use twinkeep_envelope::{Context, SecretBytes};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::state::open_keys::template;
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized};
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::{Keys, NewKey, Source, shown};
use crate::handlers::material::{new_template, seal_generated};

pub(super) type Instance<'a> = Authorized<'a, Cached<InstanceRecord>>;

fn wrapping_template(spec: Option<KeySpec>) -> Result<KeyTemplate, CallError> {
    new_template(spec.unwrap_or(KeySpec::Rsa4096), KeyUsage::EncryptDecrypt)
}

/// One error for every step of unwrapping.
pub(super) fn not_unwrapped() -> Invalid {
    let problem = "cannot be unwrapped with this import's key; start a new import, and check the wrapping steps";
    Invalid::Text { field: "wrapped_material", problem: problem.to_owned() }
}

impl Keys {
    pub(crate) async fn begin_import(
        &self,
        instance: &Instance<'_>,
        spec: Option<KeySpec>,
    ) -> Result<v1::BeginImportResponse, CallError> {
        let call = instance.call();
        self.changes.cluster_from(ClusterVersion::LIFECYCLE)?;
        let template = wrapping_template(spec)?;
        let limit = Call::until(call.deadline()).of(call.share());
        let Generated { material, public_key } =
            self.ports.backends.software.generate(limit, &template).await?;
        let public_key =
            public_key.ok_or_else(|| CallError::Missing("the public wrapping key".to_owned()))?;
        let wrapping_key = seal_generated(&self.ports, instance.resource(), &template, material)?;
        let expires_ms = self.now_ms()?.saturating_add(DAY_MS);
        let begin = LifecycleChange::BeginImport(OpenImport {
            id: template.version_id,
            wrapping_key,
            expires_ms,
            spec,
        });
        let (_, reached) = self.changes.propose(call, None, begin.into()).await?.applied()?;
        Ok(v1::BeginImportResponse {
            import_id: template.version_id.to_string(),
            wrapping_key_der: public_key.as_der().to_vec().into(),
            oaep_sha1: false,
            expires_unix_ms: expires_ms,
            state_index: reached.index,
        })
    }

    /// Creates a key from wrapped material.
    pub(crate) async fn import(
        &self,
        instance: &Instance<'_>,
        new_key: NewKey,
        request: &v1::ImportKeyRequest,
    ) -> Result<(v1::Key, Reached), CallError> {
        let expires_ms = self.expiry(request)?;
        let spec = new_key.template.spec;
        if !self
            .ports
            .backends
            .software
            .capabilities()
            .keys
            .iter()
            .any(|offered| offered.spec == spec)
        {
            return Err(Invalid::Text {
                field: "spec",
                problem: format!("{spec} needs a hardware instance"),
            }
            .into());
        }
        let (generated, hash) =
            self.unwrap(instance.call(), instance.resource(), &new_key.template, request).await?;
        let fingerprint =
            self.seal_fingerprint(instance.resource(), new_key.template.key_id, &hash)?;
        let source = Source::Import { fingerprint, expires_ms };
        self.record(instance, None, new_key, generated, source).await
    }

    fn seal_fingerprint(
        &self,
        instance: &InstanceRecord,
        key: KeyId,
        hash: &SecretBytes,
    ) -> Result<Fingerprint, CallError> {
        let sealed = self.ports.vault.seal_material(
            &*self.ports.control.view(),
            instance,
            (&key, Fingerprint::version()),
            hash,
        )?;
        Ok(Fingerprint { key, sealed })
    }

    /// Imports material into an existing key, and replaces its expiry time.
    pub(crate) async fn reimport(
        &self,
        call: &AdmittedCall,
        request: &v1::ImportKeyRequest,
    ) -> Result<(v1::Key, Reached), CallError> {
        if request.spec != 0
            || request.usage != 0
            || !request.description.is_empty()
            || request.when_stale.is_some()
            || request.setup.is_some()
            || request.history.is_some()
        {
            let (other, hint) = (
                "spec, usage, description, when_stale, setup or history",
                "the existing key's settings apply; leave these fields empty",
            );
            return Err(Invalid::Both { one: "key_id", other, hint }.into());
        }
        let expires_ms = self.expiry(request)?;
        let authorized = call.on_key(field::key("key_id", &request.key_id)?)?;
        let key: &KeyRecord = authorized.resource();
        if matches!(key.state, KeyState::PendingDeletion | KeyState::Destroyed) {
            return Err(LifecycleRefusal::State(key.id, key.state).into());
        }
        let first = match Fingerprint::load(&*self.ports.control.view(), &key.id)? {
            Some(first) => {
                Some(self.ports.vault.open_material(&*self.ports.control.view(), &first.sealed)?)
            }
            None if key.state == KeyState::PendingImport => {
                for alias in key.lifecycle.aliases.keys() {
                    call.may_name_known_material(key.instance, alias)?;
                }
                None
            }
            None => return Err(LifecycleRefusal::NotImported(key.id).into()),
        };
        let (instance, template) =
            (call.records().instance_of(key)?, template(key, &*call.records().primary(key)?));
        let (generated, hash) = self.unwrap(call, &instance, &template, request).await?;
        let sealed = seal_generated(&self.ports, &instance, &template, generated.material)?;
        let edit = match first {
            Some(first) if is_same(&first, &hash) => LifecycleEdit::Reimport { sealed, expires_ms },
            Some(_) => return Err(CallError::IncorrectMaterial(key.id)),
            None => {
                let fingerprint = Box::new(self.seal_fingerprint(&instance, key.id, &hash)?);
                LifecycleEdit::FirstImport { sealed, expires_ms, fingerprint }
            }
        };
        let (key, reached) = self.edit(call, key.id, edit, None, None).await?;
        Ok((shown(call, &key)?, reached))
    }

    /// Uses up the import. Returns its transport key, if that decrypts, and the import.
    pub(super) async fn claim_import(
        &self,
        call: &AdmittedCall,
        instance: &InstanceRecord,
        request: &v1::ImportKeyRequest,
    ) -> Result<(Option<Zeroizing<Vec<u8>>>, OpenImport), CallError> {
        let id: KeyVersionId = field::parse("import_id", &request.import_id)?;
        self.changes.still_allowed(call).await?;
        self.ports.control.catch_up(call.deadline()).await?;
        let import = OpenImport::load(&*self.ports.control.view(), &(instance.id, id))?
            .ok_or(LifecycleRefusal::NoImport(id))?;
        let private_key =
            self.ports.vault.open_material(&*self.ports.control.view(), &import.wrapping_key)?;
        // One attempt only: a series of failures could reveal what was wrapped (Manger, CRYPTO
        // 2001).
        self.changes
            .propose(call, None, LifecycleChange::ClaimImport { instance: instance.id, id }.into())
            .await?
            .applied()?;

        let (backend, limit) =
            (&self.ports.backends.software, Call::until(call.deadline()).of(call.share()));
        let wrapping_key = backend
            .open(limit, &wrapping_template(import.spec)?, Material::Sealable(private_key))
            .await?;
        let wrapped = &request.wrapped_transport_key;
        match backend
            .decrypt(limit, &wrapping_key, Algorithm::RsaOaepSha256, wrapped, &Context::NONE)
            .await
        {
            Ok(transport) => Ok((Some(transport), import)),
            Err(BackendError::InvalidCiphertext) => Ok((None, import)),
            Err(error) => Err(error.into()),
        }
    }

    /// Uses up the import, and returns the checked material with its fingerprint.
    async fn unwrap(
        &self,
        call: &AdmittedCall,
        instance: &InstanceRecord,
        template: &KeyTemplate,
        request: &v1::ImportKeyRequest,
    ) -> Result<(Generated, SecretBytes), CallError> {
        let (transport, import) = self.claim_import(call, instance, request).await?;
        // Only on request: otherwise a forgotten `wrapped_material` would import the transport key.
        let is_direct = import.spec.is_some()
            && !request.key_id.is_empty()
            && request.wrapped_material.is_empty();
        let material = match transport {
            Some(material) if is_direct => Some(SecretBytes::from_vec(material.to_vec())),
            Some(transport) => {
                unwrap_material(template.spec, &transport, &request.wrapped_material)
            }
            None => None,
        };
        let material = material.ok_or_else(not_unwrapped)?;
        let limit = Call::until(call.deadline()).of(call.share());
        let generated = self.ports.backends.software.import(limit, template, material).await?;
        let hash = match (&generated.public_key, &generated.material) {
            (Some(public_key), _)
                if !request.public_key_der.is_empty()
                    && request.public_key_der != public_key.as_der() =>
            {
                return Err(Invalid::Text {
                    field: "public_key_der",
                    problem: "does not match the private key".to_owned(),
                }
                .into());
            }
            (Some(public_key), _) => fingerprint(public_key.as_der()),
            (None, Material::Sealable(secret)) => fingerprint(secret.danger_expose()),
            (None, _) => {
                return Err(CallError::Missing(format!("the material of {}", template.key_id)));
            }
        };
        Ok((generated, hash))
    }

    fn expiry(&self, request: &v1::ImportKeyRequest) -> Result<Option<UnixMs>, CallError> {
        /// The end of the year 9999.
        const LATEST_MS: UnixMs = 253_402_300_799_000;
        match request.material_expires_unix_ms {
            0 => Ok(None),
            at_ms if (self.now_ms()?..=LATEST_MS).contains(&at_ms) => Ok(Some(at_ms)),
            at_ms => {
                let problem = format!(
                    "the expiry is {}; give a time in the future and before the year 10000",
                    Utc(at_ms)
                );
                Err(Invalid::Text { field: "material_expires_unix_ms", problem }.into())
            }
        }
    }

    fn now_ms(&self) -> Result<UnixMs, CallError> {
        Ok(self.ports.clock.unix_ms().max(now_ms(&*self.ports.control.view())?))
    }
}
