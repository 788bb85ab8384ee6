//! BeginImport, ImportKey. Material passes the node wrapped to a key that only the HSM has.

use std::sync::Arc;
use std::time::Duration;

use twinkeep_core::hsm::Refusal;
use twinkeep_core::id::{KeyId, KeyVersionId};
use twinkeep_core::record::{Origin, Record as _, Reservation};
use twinkeep_crypto::hsm::Object;
use twinkeep_crypto::import::Wrapped;
use twinkeep_crypto::limits::IMPORT_BYTES_MAX;
use twinkeep_crypto::{Call, PublicKey};
use twinkeep_proto::v1;

use super::maker::WORK_MAX;
use super::{Hardware, Maker, on_hardware};
use crate::authorize::{Attempt, Entered, Handle};
use crate::error::{CallError, Invalid};
use crate::keys::{Wanted, drawn};
use crate::limits::check;
use crate::operation as op;
use crate::status::never_proposed;
use crate::{convert, field};

const IMPORT_LIFE: Duration = Duration::from_secs(24 * 3600);

impl Handle<op::BeginImport> for Hardware {
    async fn handle(
        &self,
        call: &Entered<op::BeginImport>,
        request: &v1::BeginImportRequest,
    ) -> Result<v1::BeginImportResponse, CallError> {
        let maker =
            Maker::for_caller(&self.ports, &on_hardware(call, &request.instance_id)?).await?;
        let object =
            Object { key: KeyId::from_bytes(drawn()?), id: KeyVersionId::from_random(drawn()?) };
        let hsm = Arc::clone(&maker.hsm);
        let work = async move { hsm.wrapping_key(Call::within(WORK_MAX), object).await };
        let (key, pending) = maker.make(Attempt::Generate, object, IMPORT_LIFE, work).await?;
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
        call: &Entered<op::ImportKey>,
        request: &v1::ImportKeyRequest,
    ) -> Result<v1::ImportKeyResponse, CallError> {
        let wanted = Wanted::of(
            request.spec,
            request.usage,
            &request.description,
            request.when_stale.as_ref(),
        )?;
        let (template, import) = (wanted.template, field::parse("import_id", &request.import_id)?);
        let wrapped = wrapped(request, template.spec.is_asymmetric())?;
        let instance = on_hardware(call, &request.instance_id)?;
        let maker = Maker::for_caller(&self.ports, &instance).await?;
        let begun = Reservation::load(&*self.ports.control.view(), &import)?
            .filter(|begun| {
                begun.instance == instance.resource().id
                    && begun.expires_ms > self.ports.clock.unix_ms()
            })
            .ok_or(Refusal::NotReserved(import))?;
        // One try, whatever comes of it: a series of failures could tell of what was wrapped (Manger, CRYPTO 2001).
        let (wrapping_key, hsm) = (maker.claim(begun).await?, Arc::clone(&maker.hsm));
        let work = async move {
            let _destroyed_afterwards = wrapping_key;
            hsm.unwrap(Call::within(WORK_MAX), &template, import, &wrapped).await
        };
        let (generated, pending) =
            maker.make(Attempt::Unwrap, (&template).into(), WORK_MAX, work).await.map_err(spent)?;
        let (key, reached) = self
            .keys
            .record(&instance, None, wanted, generated, Some((pending, Origin::External)))
            .await
            .map_err(spent)?;
        Ok(v1::ImportKeyResponse {
            key: Some(key),
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

/// Makes those errors final that a client would send the call again after.
fn spent(error: CallError) -> CallError {
    if never_proposed(&error) { CallError::ImportSpent(error.to_string()) } else { error }
}

fn wrapped(request: &v1::ImportKeyRequest, is_pair: bool) -> Result<Wrapped, CallError> {
    check("wrapped_material", request.wrapped_material.len(), IMPORT_BYTES_MAX, "wrap one key")?;
    let (field, way_out) = ("public_key_der", "give the public half of the key pair");
    check(field, request.public_key_der.len(), PublicKey::LEN_MAX, way_out)?;
    if is_pair && request.public_key_der.is_empty() {
        return Err(Invalid::Missing { field, way_out }.into());
    }
    Ok(Wrapped {
        transport_key: request.wrapped_transport_key.to_vec(),
        material: request.wrapped_material.to_vec(),
        public_key: is_pair.then(|| PublicKey::from_der(&request.public_key_der[..])),
    })
}
