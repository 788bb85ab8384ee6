//! CreateKey: material is made and sealed here, on the node that authorised the call; what travels
//! to the leader is the signed command. Keys in an HSM take a step more ([`crate::hardware`]).

use twinkeep_core::command::{Command, CreateKey};
use twinkeep_core::freshness::WhenStale;
use twinkeep_core::hsm::Change;
use twinkeep_core::id::{KeyId, KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::{KeySpec, KeyUsage};
use twinkeep_core::name::Description;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{
    BackendKind, InstanceKind, InstanceRecord, KeyRecord, KeyVersionRecord, Origin, SealedRecord,
    Token,
};
use twinkeep_crypto::{Call, Generated, KeyTemplate, Material, random};
use twinkeep_envelope::SecretBytes;
use twinkeep_proto::v1;

use super::{Keys, shown};
use crate::authorize::{Authorized, Entered, Handle};
use crate::change::strange;
use crate::convert::{self, Wire as _};
use crate::error::{CallError, Invalid};
use crate::field;
use crate::hardware::{Maker, Pending};
use crate::instances;
use crate::operation::{self as op, Operation};
use crate::ports::{Ports, Reached};
use crate::records::Kept;

/// What a caller wants of a new key, checked, and the ids that were drawn for it.
pub(crate) struct Wanted {
    pub(crate) template: KeyTemplate,
    description: Description,
    when_stale: Option<WhenStale>,
}

impl Handle<op::CreateKey> for Keys {
    async fn handle(
        &self,
        call: &Entered<op::CreateKey>,
        request: &v1::CreateKeyRequest,
    ) -> Result<v1::CreateKeyResponse, CallError> {
        let wanted = Wanted::of(
            request.spec,
            request.usage,
            &request.description,
            request.when_stale.as_ref(),
        )?;
        let token = self.changes.token::<op::CreateKey>(request)?;
        // Before the instance is looked for: one that was not named may have got company since.
        if let Some(earlier) = self.changes.earlier(call, token.as_ref()).await? {
            let (applied, reached) = earlier.applied()?;
            let key = key(applied)?;
            call.on_instance(key.instance)?;
            return Ok(answer(shown(call, &key)?, reached));
        }
        let instance = instances::named_or_only(call, &request.instance_id)?;
        let instance = call.on_instance(instance)?;
        let (generated, in_hsm) = match instance.resource().kind {
            InstanceKind::Software => {
                let deadline = Call::until(call.deadline()).of(call.share());
                (self.ports.backends.software.generate(deadline, &wanted.template).await?, None)
            }
            InstanceKind::Hardware => {
                let maker = Maker::for_caller(&self.ports, &instance).await?;
                let (generated, pending) = maker.generate(wanted.template).await?;
                (generated, Some((pending, Origin::Hsm)))
            }
        };
        let (key, reached) = self.record(&instance, token, wanted, generated, in_hsm).await?;
        Ok(answer(key, reached))
    }
}

impl Keys {
    /// Has a key recorded whose first version is made.
    pub(crate) async fn record<O: Operation>(
        &self,
        instance: &Authorized<'_, O, Kept<InstanceRecord>>,
        token: Option<Token>,
        wanted: Wanted,
        generated: Generated,
        in_hsm: Option<(Pending, Origin)>,
    ) -> Result<(v1::Key, Reached), CallError> {
        let (call, new) = (instance.call(), self.new_key(instance.resource(), wanted, generated)?);
        let version = first_version(&new, in_hsm.as_ref().map(|(_, origin)| *origin));
        let command = match &in_hsm {
            None => Command::CreateKey(Box::new(new)),
            Some((pending, origin)) => {
                Change::AddKey { reserved: pending.reserved, new, origin: *origin }.into()
            }
        };
        let (applied, reached) = self.changes.propose(call, token, command).await?.applied()?;
        let key = key(applied)?;
        call.draft().tell(|about| about.version(key.id, key.primary));
        if key.id != version.key {
            // An earlier request with the same token made the key, through another node.
            self.changes.caught_up(call, reached).await?;
            return Ok((shown(call, &key)?, reached));
        }
        if let Some((pending, _)) = in_hsm {
            pending.keep();
        }
        let version = KeyVersionRecord { created_ms: key.created_ms, ..version };
        Ok((convert::key(&key, &version), reached))
    }

    fn new_key(
        &self,
        instance: &InstanceRecord,
        Wanted { template, description, when_stale }: Wanted,
        generated: Generated,
    ) -> Result<CreateKey, CallError> {
        Ok(CreateKey {
            id: template.key_id,
            instance: instance.id,
            spec: template.spec,
            usage: template.usage,
            description,
            version: template.version_id,
            backend: match instance.kind {
                InstanceKind::Software => BackendKind::Software,
                InstanceKind::Hardware => BackendKind::Pkcs11,
            },
            public_key: generated.public_key.map(|key| key.as_der().to_vec()),
            sealed: seal_generated(&self.ports, instance, &template, generated.material)?,
            when_stale,
        })
    }
}

impl Wanted {
    pub(crate) fn of(
        spec: i32,
        usage: i32,
        description: &str,
        when_stale: Option<&v1::WhenStale>,
    ) -> Result<Self, CallError> {
        let spec = KeySpec::required("spec", spec)?;
        let usage = match (KeyUsage::optional("usage", usage)?, spec.usages()) {
            (Some(usage), usages) if usages.contains(&usage) => usage,
            (Some(usage), _) => return Err(Refusal::UsageMismatch { spec, usage }.into()),
            (None, [only]) => *only,
            (None, _) => {
                let way_out = "a key of this spec can sign or decrypt, not both: name one";
                return Err(Invalid::Missing { field: "usage", way_out }.into());
            }
        };
        let (key_id, version_id) =
            (KeyId::from_bytes(drawn()?), KeyVersionId::from_random(drawn()?));
        Ok(Self {
            template: KeyTemplate {
                key_id,
                version: KeyVersionNumber::FIRST,
                version_id,
                spec,
                usage,
            },
            description: field::parse_with("description", description, Description::parse)?,
            when_stale: field::when_stale(when_stale)?,
        })
    }
}

/// Seals what is to be stored of a key version. What an HSM's key is recognised by is no secret, and is sealed against change.
pub(crate) fn seal_generated(
    ports: &Ports,
    instance: &InstanceRecord,
    template: &KeyTemplate,
    material: Material,
) -> Result<SealedRecord, CallError> {
    let bytes = match (instance.kind, material) {
        (InstanceKind::Software, Material::Sealable(secret)) => secret,
        (InstanceKind::Hardware, Material::Kept(check_value)) => SecretBytes::from_vec(check_value),
        _ => return Err(CallError::Missing(format!("the material of {}", template.key_id))),
    };
    let place = (&template.key_id, template.version);
    Ok(ports.vault.seal_material(&*ports.control.view(), instance, place, &bytes)?)
}

/// Returns the version as it will be recorded, but for its time and index.
fn first_version(new: &CreateKey, origin: Option<Origin>) -> KeyVersionRecord {
    KeyVersionRecord {
        key: new.id,
        number: KeyVersionNumber::FIRST,
        id: new.version,
        backend: new.backend,
        public_key: new.public_key.clone(),
        created_ms: 0,
        created_index: 0,
        origin,
    }
}

pub(super) fn key(applied: Applied) -> Result<Box<KeyRecord>, CallError> {
    match applied {
        Applied::Key(key) => Ok(key),
        other => Err(strange(other)),
    }
}

fn answer(key: v1::Key, reached: Reached) -> v1::CreateKeyResponse {
    let durability = convert::durability(reached);
    v1::CreateKeyResponse { key: Some(key), durability, state_index: reached.index }
}

/// Draws the bytes of an id.
pub(crate) fn drawn() -> Result<[u8; 16], CallError> {
    let mut bytes = [0; 16];
    random::fill(&mut bytes)?;
    Ok(bytes)
}
