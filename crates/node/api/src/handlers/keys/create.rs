//! CreateKey. The node that authorized the call generates and seals the material, and sends only
//! the signed command to the leader. Keys in an HSM take one more step
//! ([`crate::maintenance::objects`]).

use twinkeep_core::clock::UnixMs;
use twinkeep_core::external::{ExternalChange, ExternalKeyId, ExternalRefusal};
use twinkeep_core::freshness::WhenStale;
use twinkeep_core::hsm::HsmChange;
use twinkeep_core::id::KeyVersionNumber;
use twinkeep_core::key::{KeySpec, KeyUsage};
use twinkeep_core::lifecycle::{Fingerprint, LifecycleChange};
use twinkeep_core::name::Description;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{
    BackendKind, InstanceKind, InstanceRecord, KeyRecord, KeyVersionRecord, Origin, Token,
};
use twinkeep_crypto::{Call, Generated, KeyTemplate, Material};
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::change::unexpected_outcome;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::{Command, CreateKey, KeySetup};
use twinkeep_xks::XksBackend;

use super::{Keys, setup, shown};
use crate::handlers::{convert, instances};
use crate::maintenance::material::{generate_software, new_template, seal_generated};
use crate::maintenance::objects::{ObjectFactory, Pending};

/// The validated settings of a new key, and the ids that were generated for it.
pub(crate) struct NewKey {
    pub(crate) template: KeyTemplate,
    description: Description,
    when_stale: Option<WhenStale>,
    pub(crate) setup: KeySetup,
}

/// Where the material of a new key comes from.
pub(crate) enum Source {
    Software,
    Hsm(Box<Pending>, Origin),
    /// This key at an external instance's proxy.
    External(ExternalKeyId),
    /// A later import.
    AwaitImport,
    /// An import into a software instance.
    Import {
        fingerprint: Fingerprint,
        expires_ms: Option<UnixMs>,
    },
}

impl Handle<op::CreateKey> for Keys {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::CreateKeyRequest,
    ) -> Result<v1::CreateKeyResponse, CallError> {
        let new_key = NewKey::of(
            request.spec,
            request.usage,
            &request.description,
            request.when_stale.as_ref(),
            request.setup.as_ref(),
        )?;
        let token = self.changes.token(call, request)?;
        // Before the instance is resolved: an omitted instance may have become ambiguous since.
        if let Some(earlier) = self.changes.earlier(call, token.as_ref()).await? {
            let (applied, reached) = earlier.applied()?;
            let key = key(applied)?;
            call.on_new_key(key.instance, &new_key.setup)?;
            call.audit_record().annotate(|fields| fields.version(key.id, KeyVersionNumber::FIRST));
            return Ok(response(shown(call, &key)?, reached));
        }
        let instance = instances::named_or_only(call, &request.instance_id)?;
        let instance = call.on_new_key(instance, &new_key.setup)?;
        instance.check_accepts_keys()?;
        self.check_setup(&instance, &new_key, request.await_import)?;
        if request.await_import && instance.resource().kind != InstanceKind::Software {
            let problem = "only keys of a software instance can be created before their material; \
                           use `twinkeep key import`";
            return Err(Invalid::Text { field: "await_import", problem: problem.to_owned() }.into());
        }
        let (generated, source) = match instance.resource().kind {
            InstanceKind::External if request.external_key_id.is_empty() => {
                let hint = "the key of an external instance uses a key in its key manager: give \
                            that key's id (--external-key-id)";
                return Err(Invalid::Missing { field: "external_key_id", hint }.into());
            }
            InstanceKind::External => {
                let external = field::parse("external_key_id", &request.external_key_id)?;
                let backend = XksBackend::new(
                    self.ports.backends.external.of(instance.resource())?,
                    call.attribution(),
                );
                (
                    backend
                        .link(Call::until(call.deadline()), &new_key.template, &external)
                        .await?,
                    Source::External(external),
                )
            }
            _ if !request.external_key_id.is_empty() => {
                return Err(ExternalRefusal::NotExternal(instance.resource().id).into());
            }
            InstanceKind::Software
                if request.await_import && new_key.template.spec.is_asymmetric() =>
            {
                // The command's material is discarded, and a key pair is slow to generate.
                let material = Material::Sealable(SecretBytes::copy_of(&[0; 32]));
                (Generated { material, public_key: None }, Source::AwaitImport)
            }
            InstanceKind::Software => {
                let deadline = Call::until(call.deadline()).of(call.share());
                let transit = new_key.setup.transit;
                (
                    generate_software(&self.ports, deadline, &new_key.template, transit).await?,
                    if request.await_import { Source::AwaitImport } else { Source::Software },
                )
            }
            InstanceKind::Hardware => {
                let factory = ObjectFactory::for_caller(&self.ports, &instance).await?;
                let (generated, pending) = factory.generate(new_key.template).await?;
                (generated, Source::Hsm(Box::new(pending), Origin::Hsm))
            }
        };
        let (key, reached) = self.record(&instance, token, new_key, generated, source).await?;
        Ok(response(key, reached))
    }
}

impl Keys {
    /// Stores a key whose first version has been generated.
    pub(crate) async fn record(
        &self,
        instance: &Authorized<'_, Cached<InstanceRecord>>,
        token: Option<Token>,
        new_key: NewKey,
        generated: Generated,
        source: Source,
    ) -> Result<(v1::Key, Reached), CallError> {
        let (call, new) = (instance.call(), self.new_key(instance.resource(), new_key, generated)?);
        let has_setup = new.setup.is_some();
        let (version, command, pending) = match source {
            Source::Software => {
                (first_version(&new, None), Command::CreateKey(Box::new(new)), None)
            }
            Source::AwaitImport => (
                first_version(&new, Some(Origin::External)),
                LifecycleChange::AwaitImport(Box::new(new)).into(),
                None,
            ),
            Source::External(external) => (
                first_version(&new, Some(Origin::KeyManager)),
                ExternalChange::AddKey(Box::new(new), external).into(),
                None,
            ),
            Source::Hsm(pending, origin) => {
                let reserved = pending.reserved;
                (
                    first_version(&new, Some(origin)),
                    HsmChange::AddKey { reserved, new, origin }.into(),
                    Some(pending),
                )
            }
            Source::Import { fingerprint, expires_ms } => {
                let version = first_version(&new, Some(Origin::External));
                (
                    version,
                    LifecycleChange::ImportKey { new: Box::new(new), fingerprint, expires_ms }
                        .into(),
                    None,
                )
            }
        };
        let (applied, reached) = self.changes.propose(call, token, command).await?.applied()?;
        let key = key(applied)?;
        call.audit_record().annotate(|fields| fields.version(key.id, key.primary));
        if key.id != version.key {
            // An earlier request with the same token created the key, through another node.
            self.changes.caught_up(call, reached).await?;
            return Ok((shown(call, &key)?, reached));
        }
        if let Some(pending) = pending {
            pending.keep();
        }
        if has_setup {
            // As after CreateAlias, the next call may name the alias on another node.
            self.changes.visible(call, reached).await?;
            return Ok((shown(call, &key)?, reached));
        }
        let version = KeyVersionRecord { created_ms: key.created_ms, ..version };
        Ok((convert::key(&key, &version, &*call.records().instance_of(&key)?), reached))
    }

    fn new_key(
        &self,
        instance: &InstanceRecord,
        NewKey { template, description, when_stale, setup }: NewKey,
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
                InstanceKind::External => BackendKind::Xks,
            },
            public_key: generated.public_key.map(|key| key.as_der().to_vec()),
            sealed: seal_generated(&self.ports, instance, &template, generated.material)?,
            when_stale,
            setup: (setup != KeySetup::default()).then(|| Box::new(setup)),
        })
    }
}

impl NewKey {
    pub(crate) fn of(
        spec: i32,
        usage: i32,
        description: &str,
        when_stale: Option<&v1::WhenStale>,
        setup: Option<&v1::KeySetup>,
    ) -> Result<Self, CallError> {
        let spec = KeySpec::required("spec", spec)?;
        let setup = setup.map(|setup| setup::parse(spec, setup)).transpose()?.unwrap_or_default();
        let usage =
            if setup.transit.is_some() { setup::transit_usage(spec, usage)? } else { usage };
        let usage = match (KeyUsage::optional("usage", usage)?, spec.default_usage()) {
            (Some(usage), _) if spec.usages().contains(&usage) => usage,
            (Some(usage), _) => return Err(Refusal::UsageMismatch { spec, usage }.into()),
            (None, Some(default)) => default,
            (None, None) => {
                let hint = "a key of this spec can sign or decrypt, not both: specify one usage";
                return Err(Invalid::Missing { field: "usage", hint }.into());
            }
        };
        Ok(Self {
            template: new_template(spec, usage)?,
            description: field::parse_with("description", description, Description::parse)?,
            when_stale: field::when_stale(when_stale)?,
            setup,
        })
    }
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
        other => Err(unexpected_outcome(other)),
    }
}

fn response(key: v1::Key, reached: Reached) -> v1::CreateKeyResponse {
    let durability = convert::durability(reached);
    v1::CreateKeyResponse { key: Some(key), durability, state_index: reached.index }
}
