//! BeginImport and ImportKey for software instances. The node unwraps the material, checks it and
//! seals it.

use twinkeep_core::clock::{UnixMs, Utc, now_ms};
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionId};
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};
use twinkeep_core::lifecycle::{
    DAY_MS, Fingerprint, LifecycleChange, LifecycleRefusal, OpenImport,
};
use twinkeep_core::record::{InstanceRecord, KeyRecord, Record as _, Token};
use twinkeep_crypto::import::{fingerprint, unwrap_material};
use twinkeep_crypto::{Call, Error as BackendError, Generated, KeyTemplate, Material, PublicKey};
use twinkeep_envelope::{Context, SecretBytes};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized};
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::{Keys, NewKey, Source, create};
use crate::maintenance::material::{new_template, seal_generated};

pub(super) type Instance<'a> = Authorized<'a, Cached<InstanceRecord>>;

/// Material that fits its spec.
pub(super) struct Unwrapped {
    pub(super) secret: SecretBytes,
    pub(super) public_key: Option<PublicKey>,
    /// Its fingerprint.
    pub(super) hash: SecretBytes,
}

fn wrapping_template(spec: Option<KeySpec>) -> Result<KeyTemplate, CallError> {
    new_template(spec.unwrap_or(KeySpec::Rsa4096), KeyUsage::EncryptDecrypt)
}

/// One error for every step of unwrapping.
pub(super) fn not_unwrapped() -> Invalid {
    let problem = "cannot be unwrapped with this import's key; start a new import, and check the \
                   wrapping steps";
    Invalid::Text { field: "wrapped_material", problem: problem.to_owned() }
}

impl Keys {
    pub(crate) async fn begin_import(
        &self,
        instance: &Instance<'_>,
        spec: Option<KeySpec>,
        key: Option<KeyId>,
    ) -> Result<v1::BeginImportResponse, CallError> {
        let call = instance.call();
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
            key,
            reserved_for: None,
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
        let Unwrapped { secret, public_key, hash } =
            self.unwrap(instance.call(), instance.resource(), &new_key.template, request).await?;
        let fingerprint =
            self.seal_fingerprint(instance.resource(), new_key.template.key_id, &hash)?;
        let source = Source::Import { fingerprint, expires_ms };
        let generated = Generated { material: Material::Sealable(secret), public_key };
        let token = self.changes.token(instance.call(), request)?;
        self.record(instance, token, new_key, generated, source).await
    }

    pub(super) fn seal_fingerprint(
        &self,
        instance: &InstanceRecord,
        key: KeyId,
        hash: &SecretBytes,
    ) -> Result<Fingerprint, CallError> {
        let sealed = self.ports.custody.seal_material(
            &*self.ports.control.view(),
            instance,
            (&key, Fingerprint::version()),
            hash,
        )?;
        Ok(Fingerprint { key, sealed })
    }

    /// Returns the key of an earlier attempt of this request, if this node has applied one.
    pub(crate) async fn earlier_import(
        &self,
        call: &AdmittedCall,
        token: Option<&Token>,
    ) -> Result<Option<(Box<KeyRecord>, Reached)>, CallError> {
        let Some(earlier) = self.changes.earlier(call, token).await? else { return Ok(None) };
        let (applied, reached) = earlier.applied()?;
        Ok(Some((create::key(applied)?, reached)))
    }

    /// Deletes the wrapping key if it is reserved for this request. If that fails, the key stays
    /// until it expires, and no other request can use it.
    pub(crate) async fn end_import(
        &self,
        call: &AdmittedCall,
        instance: InstanceId,
        import_id: &str,
        token: &Token,
    ) {
        let Ok(id) = import_id.parse() else { return };
        let import = OpenImport::load(&*self.ports.control.view(), &(instance, id)).ok().flatten();
        if import.is_some_and(|import| import.reserved_for.as_deref() == Some(token)) {
            let end = LifecycleChange::EndImport { instance, id };
            if let Err(error) = self.changes.propose(call, None, end.into()).await {
                tracing::warn!(
                    import = %id,
                    %error,
                    "the wrapping key of a used import was not deleted"
                );
            }
        }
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
            self.ports.custody.open_material(&*self.ports.control.view(), &import.wrapping_key)?;
        // One ciphertext only: a series of failures could reveal what was wrapped (Manger, CRYPTO
        // 2001). A token is bound to its request, so a retry reveals nothing new.
        let claim = match self.changes.token(call, request)? {
            Some(token) => LifecycleChange::ReserveImport { instance: instance.id, id, token },
            None => LifecycleChange::ClaimImport { instance: instance.id, id },
        };
        let (_, reached) = self.changes.propose(call, None, claim.into()).await?.applied()?;
        self.changes.caught_up(call, reached).await?;

        let (backend, limit) =
            (&self.ports.backends.software, Call::until(call.deadline()).of(call.share()));
        let wrapping_key = backend
            .open(limit, &wrapping_template(import.spec)?, Material::Sealable(private_key))
            .await?;
        let wrapped = &request.wrapped_transport_key;
        let oaep =
            if request.oaep_sha1 { Algorithm::RsaOaepSha1 } else { Algorithm::RsaOaepSha256 };
        match backend.decrypt(limit, &wrapping_key, oaep, wrapped, &Context::NONE).await {
            Ok(transport) => Ok((Some(transport), import)),
            Err(BackendError::InvalidCiphertext) => Ok((None, import)),
            Err(error) => Err(error.into()),
        }
    }

    /// Uses up the import, and returns the checked material with its fingerprint.
    pub(super) async fn unwrap(
        &self,
        call: &AdmittedCall,
        instance: &InstanceRecord,
        template: &KeyTemplate,
        request: &v1::ImportKeyRequest,
    ) -> Result<Unwrapped, CallError> {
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
        let Generated { material: Material::Sealable(secret), public_key } = generated else {
            return Err(CallError::Missing(format!("the material of {}", template.key_id)));
        };
        let (der, given) =
            (public_key.as_ref().map(PublicKey::as_der), &request.public_key_der[..]);
        if der.is_some_and(|der| !given.is_empty() && given != der) {
            let problem = "does not match the private key".to_owned();
            return Err(Invalid::Text { field: "public_key_der", problem }.into());
        }
        let hash = fingerprint(der.unwrap_or(secret.danger_expose()));
        Ok(Unwrapped { secret, public_key, hash })
    }

    pub(super) fn expiry(
        &self,
        request: &v1::ImportKeyRequest,
    ) -> Result<Option<UnixMs>, CallError> {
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

    pub(super) fn now_ms(&self) -> Result<UnixMs, CallError> {
        Ok(self.ports.clock.unix_ms().max(now_ms(&*self.ports.control.view())?))
    }
}
