//! BeginImport, ImportKey. For a hardware instance, material passes the node wrapped to a key that
//! only the HSM has.

use std::sync::Arc;
use std::time::Duration;

use twinkeep_core::hsm::HsmRefusal;
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionId};
use twinkeep_core::key::KeySpec;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{InstanceKind, KeyRecord, Origin, Record as _, Reservation};
use twinkeep_crypto::hsm::Object;
use twinkeep_crypto::import::Wrapped;
use twinkeep_crypto::limits::IMPORT_BYTES_MAX;
use twinkeep_crypto::{Call, PublicKey};
use twinkeep_pipeline::error::failure::never_proposed;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::{AdmittedCall, Attempt, Handle, operation as op};
use twinkeep_proto::v1;

use super::Hardware;
use crate::handlers::convert;
use crate::handlers::instances::named_or_only;
use crate::handlers::keys::{NewKey, Source, check_import_into, shown};
use crate::maintenance::material::random_id;
use crate::maintenance::objects::{ObjectFactory, WORK_MAX};

const IMPORT_LIFETIME: Duration = Duration::from_secs(24 * 3600);

fn refuse_external(kind: InstanceKind) -> Result<(), Invalid> {
    if kind != InstanceKind::External {
        return Ok(());
    }
    let problem = "an external instance holds no key material; import the key into its key \
                   manager, then use `twinkeep key create --external-key-id`";
    Err(Invalid::Text { field: "instance_id", problem: problem.to_owned() })
}

/// Returns the wrapping key's spec if the request chooses one, with the field that does.
fn wrapping_spec(
    request: &v1::BeginImportRequest,
) -> Result<(&'static str, Option<KeySpec>), Invalid> {
    use KeySpec::{Rsa2048, Rsa3072, Rsa4096};
    let field = "wrapping_key_spec";
    match (KeySpec::optional(field, request.wrapping_key_spec)?, request.rsa_2048) {
        (None, true) => Ok(("rsa_2048", Some(Rsa2048))),
        (Some(_), true) => Err(Invalid::Both { one: field, other: "rsa_2048", hint: "give one" }),
        (spec @ (None | Some(Rsa2048 | Rsa3072 | Rsa4096)), false) => Ok((field, spec)),
        _ => {
            Err(Invalid::Text { field, problem: "give RSA_2048, RSA_3072 or RSA_4096".to_owned() })
        }
    }
}

impl Handle<op::BeginImport> for Hardware {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::BeginImportRequest,
    ) -> Result<v1::BeginImportResponse, CallError> {
        let instance = call.on_instance(named_or_only(call, &request.instance_id)?)?;
        call.check_serving(instance.resource())?;
        refuse_external(instance.resource().kind)?;
        let (field, spec) = wrapping_spec(request)?;
        if instance.resource().kind == InstanceKind::Software {
            let key = Some(&request.key_id).filter(|id| !id.is_empty());
            let key = key.map(|id| field::parse("key_id", id)).transpose()?;
            return self.keys.begin_import(&instance, spec, key).await;
        }
        if spec.is_some() {
            let problem = "a hardware instance wraps with RSA-4096 only; use `twinkeep key import`";
            return Err(Invalid::Text { field, problem: problem.to_owned() }.into());
        }
        let factory = ObjectFactory::for_caller(&self.ports, &instance).await?;
        let object = Object {
            key: KeyId::from_bytes(random_id()?),
            id: KeyVersionId::from_random(random_id()?),
        };
        let hsm = Arc::clone(&factory.hsm);
        let work = async move { hsm.wrapping_key(Call::within(WORK_MAX), object).await };
        let (key, pending) =
            factory.create(Attempt::Generate, object, IMPORT_LIFETIME, work).await?;
        let reserved = pending.reserved;
        pending.keep();
        Ok(v1::BeginImportResponse {
            import_id: object.id.to_string(),
            wrapping_key_der: key.public_key.as_der().to_vec().into(),
            oaep_sha1: key.sha1,
            expires_unix_ms: reserved.expires_ms,
            state_index: reserved.index,
        })
    }
}

impl Handle<op::ImportKey> for Hardware {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ImportKeyRequest,
    ) -> Result<v1::ImportKeyResponse, CallError> {
        check(
            "wrapped_material",
            request.wrapped_material.len(),
            IMPORT_BYTES_MAX,
            "wrap one key",
        )?;
        check(
            "public_key_der",
            request.public_key_der.len(),
            PublicKey::LEN_MAX,
            "give one public key",
        )?;
        let instance = authorize(call, request)?;
        let token = self.changes.token(call, request)?;
        let mut outcome = match self.keys.earlier_import(call, token.as_ref()).await? {
            Some(earlier) => imported_into(call, earlier),
            None => Box::pin(self.import(call, request)).await,
        };
        // An attempt through another node may have finished meanwhile.
        if outcome.is_err()
            && let Some(earlier) = self.keys.earlier_import(call, token.as_ref()).await?
        {
            outcome = imported_into(call, earlier);
        }
        if let Some(token) = token.filter(|_| outcome.as_ref().err().is_none_or(is_final)) {
            self.keys.end_import(call, instance, &request.import_id, &token).await;
        }
        outcome
    }
}

fn new_key(request: &v1::ImportKeyRequest) -> Result<NewKey, CallError> {
    if request.new_version || request.keep_expiry || !request.key_version_id.is_empty() {
        let hint = "new_version, key_version_id and keep_expiry apply to an existing key";
        return Err(Invalid::Missing { field: "key_id", hint }.into());
    }
    let (when_stale, setup) = (request.when_stale.as_ref(), request.setup.as_ref());
    NewKey::of(request.spec, request.usage, &request.description, when_stale, setup)
}

/// Authorizes a request, which may be a retry, and returns its instance.
fn authorize(call: &AdmittedCall, request: &v1::ImportKeyRequest) -> Result<InstanceId, CallError> {
    if !request.key_id.is_empty() {
        check_import_into(request)?;
        return Ok(call.on_key(field::key("key_id", &request.key_id)?)?.resource().instance);
    }
    let setup = new_key(request)?.setup;
    Ok(call.on_new_key(named_or_only(call, &request.instance_id)?, &setup)?.resource().id)
}

/// Tells whether a retry would fail in the same way.
fn is_final(error: &CallError) -> bool {
    match error {
        CallError::Backend(error) => !error.is_retryable(),
        CallError::Refused(refusal) => !matches!(refusal, Refusal::RevisionMismatch { .. }),
        _ => matches!(error, CallError::Invalid(_) | CallError::IncorrectMaterial { .. }),
    }
}

fn response(key: v1::Key, reached: Reached) -> v1::ImportKeyResponse {
    v1::ImportKeyResponse {
        key_version_id: key.primary_version.clone().unwrap_or_default().version_id,
        key: Some(key),
        durability: convert::durability(reached),
        state_index: reached.index,
    }
}

fn imported_into(
    call: &AdmittedCall,
    (key, reached): (Box<KeyRecord>, Reached),
) -> Result<v1::ImportKeyResponse, CallError> {
    let mut response = response(shown(call, &key)?, reached);
    if let Some(latest) = key.lifecycle.imported.iter().max_by_key(|one| one.last_index) {
        response.key_version_id = latest.id.to_string();
    }
    Ok(response)
}

impl Hardware {
    async fn import(
        &self,
        call: &AdmittedCall,
        request: &v1::ImportKeyRequest,
    ) -> Result<v1::ImportKeyResponse, CallError> {
        if request.key_id.is_empty() {
            let (key, reached) = self.import_new(call, request).await?;
            return Ok(response(key, reached));
        }
        imported_into(call, self.keys.import_into(call, request).await?)
    }

    async fn import_new(
        &self,
        call: &AdmittedCall,
        request: &v1::ImportKeyRequest,
    ) -> Result<(v1::Key, Reached), CallError> {
        let new_key = new_key(request)?;
        let (template, import) = (new_key.template, field::parse("import_id", &request.import_id)?);
        let instance =
            call.on_new_key(named_or_only(call, &request.instance_id)?, &new_key.setup)?;
        instance.check_accepts_keys()?;
        refuse_external(instance.resource().kind)?;
        self.keys.check_setup(&instance, &new_key, request.history.is_none())?;
        if let Some(history) = &request.history {
            return Box::pin(self.keys.import_history(&instance, new_key, request, history)).await;
        }
        if instance.resource().kind == InstanceKind::Software {
            return self.keys.import(&instance, new_key, request).await;
        }
        if request.material_expires_unix_ms != 0 {
            let problem = "material in a hardware instance cannot expire; schedule the key's \
                           deletion instead"
                .to_owned();
            return Err(Invalid::Text { field: "material_expires_unix_ms", problem }.into());
        }
        // RFC 3394 adds 8 bytes.
        if let Some(bytes) = template.spec.secret_bytes().filter(|_| template.spec.is_hmac())
            && request.wrapped_material.len() > bytes + 8
        {
            let problem = format!(
                "a hardware instance takes exactly {bytes} bytes for {}; use a software instance",
                template.spec
            );
            return Err(Invalid::Text { field: "wrapped_material", problem }.into());
        }
        let wrapped = wrapped(request, template.spec.is_asymmetric())?;
        let factory = ObjectFactory::for_caller(&self.ports, &instance).await?;
        let reservation = Reservation::load(&*self.ports.control.view(), &import)?
            .filter(|reservation| {
                reservation.instance == instance.resource().id
                    && reservation.expires_ms > self.ports.clock.unix_ms()
            })
            .ok_or(HsmRefusal::NotReserved(import))?;
        self.changes.require_approval(call, None).await?;
        // One attempt only, whatever its outcome: a series of failures could reveal the wrapped key
        // (Manger, CRYPTO 2001).
        let (wrapping_key, hsm) = (factory.claim(reservation).await?, Arc::clone(&factory.hsm));
        let work = async move {
            let _destroyed_afterwards = wrapping_key;
            hsm.unwrap(Call::within(WORK_MAX), &template, import, &wrapped).await
        };
        let (generated, pending) = factory
            .create(Attempt::Unwrap, (&template).into(), WORK_MAX, work)
            .await
            .map_err(not_retryable)?;
        self.keys
            .record(
                &instance,
                self.changes.token(call, request)?,
                new_key,
                generated,
                Source::Hsm(Box::new(pending), Origin::External),
            )
            .await
            .map_err(not_retryable)
    }
}

/// Converts errors that a client would retry into final ones.
fn not_retryable(error: CallError) -> CallError {
    if never_proposed(&error) { CallError::ImportSpent(error.to_string()) } else { error }
}

fn wrapped(request: &v1::ImportKeyRequest, is_pair: bool) -> Result<Wrapped, CallError> {
    let (field, hint) = ("public_key_der", "provide the public key of the key pair");
    if is_pair && request.public_key_der.is_empty() {
        return Err(Invalid::Missing { field, hint }.into());
    }
    Ok(Wrapped {
        transport_key: request.wrapped_transport_key.to_vec(),
        material: request.wrapped_material.to_vec(),
        public_key: is_pair.then(|| PublicKey::from_der(&request.public_key_der[..])),
    })
}
