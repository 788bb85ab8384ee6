//! Instances: `twinkeep.v1.InstanceService`.

mod contents;
mod describe;
mod enable;
mod health;
mod list;
mod terms;
mod update;

use std::sync::Arc;

use twinkeep_core::arn::Region;
use twinkeep_core::freshness::WhenStale;
use twinkeep_core::id::InstanceId;
use twinkeep_core::instance::{InstanceChange, InstanceEdit, Terms};
use twinkeep_core::name::InstanceName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{InstanceKind, InstanceRecord, Record as _, Token};
use twinkeep_crypto::random;
use twinkeep_pipeline::change::{Changes, unexpected_outcome};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::ports::{Ports, Reached};
use twinkeep_pipeline::state::Caches;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::{Command, CreateInstance};

use crate::handlers::convert;
use crate::handlers::hsm::Hardware;

/// `twinkeep.v1.InstanceService`.
pub(crate) struct Instances {
    changes: Changes,
    caches: Arc<Caches>,
    hardware: Hardware,
    ports: Ports,
}

/// Returns the instance that a request names, else the one whose endpoint was called, else the
/// caller's default.
pub(crate) fn named_or_only(call: &AdmittedCall, text: &str) -> Result<InstanceRef, CallError> {
    match text {
        "" => Ok(call.default_instance()?.into()),
        text => Ok(field::parse("instance_id", text)?),
    }
}

/// Reads the name for an instance. An id wins over a name wherever both are accepted, so a name may
/// not be one.
fn new_name(text: &str) -> Result<InstanceName, Invalid> {
    match text.parse::<InstanceId>() {
        Ok(_) => Err(Invalid::Text {
            field: "name",
            problem: "it has the form of an instance id; choose another name".to_owned(),
        }),
        Err(_) if text == "alias" => Err(Invalid::Text {
            field: "name",
            problem:
                "`alias/alias/NAME` would not mean a key of this instance; choose another name"
                    .to_owned(),
        }),
        Err(_) => field::parse("name", text),
    }
}

/// Authorizes a call that only cluster administrators may make. An instance's administrators could
/// otherwise raise its limits.
fn as_cluster_admin(call: &AdmittedCall, instance: &str) -> Result<InstanceId, CallError> {
    let id = call.on_instance(field::parse::<InstanceRef>("instance_id", instance)?)?.resource().id;
    call.on_cluster()?;
    Ok(id)
}

impl Handle<op::CreateInstance> for Instances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::CreateInstanceRequest,
    ) -> Result<v1::CreateInstanceResponse, CallError> {
        let name = new_name(&request.name)?;
        let kind = InstanceKind::required("type", request.r#type)?;
        let when_stale = field::when_stale(request.when_stale.as_ref())?;
        let region =
            field::optional::<Region>("aws_region", &request.aws_region)?.unwrap_or_default();
        call.on_cluster()?;
        let token = self.changes.token(call, request)?;
        let (applied, reached) = match self.changes.earlier(call, token.as_ref()).await? {
            Some(earlier) => earlier.applied()?,
            None => {
                let subscription = (Some(request.expires_unix_ms), Some(request.auto_renew_months));
                let terms = terms::changed(
                    Terms::default(),
                    request.specification,
                    subscription,
                    self.ports.clock.unix_ms(),
                )?;
                let new = self.new_instance(name, kind, when_stale, region)?;
                let command = match request.no_enable || terms != Terms::default() {
                    true => InstanceChange::Create { new, awaits_enable: request.no_enable, terms }
                        .into(),
                    false => Command::CreateInstance(Box::new(new)),
                };
                self.changes.propose(call, token, command).await?.applied()?
            }
        };
        let Applied::Instance(instance) = applied else { return Err(unexpected_outcome(applied)) };
        call.audit_record().annotate(|fields| fields.instance = Some(instance.id));
        let durability = convert::durability(reached);
        Ok(v1::CreateInstanceResponse {
            instance: Some(self.shown(&instance)),
            durability,
            state_index: reached.index,
        })
    }
}

impl Instances {
    pub(crate) fn new(caches: Arc<Caches>, ports: &Ports) -> Self {
        Self {
            changes: Changes::new(ports),
            caches,
            hardware: Hardware::new(ports),
            ports: ports.clone(),
        }
    }

    fn shown(&self, instance: &InstanceRecord) -> v1::Instance {
        convert::instance(instance, self.ports.clock.unix_ms())
    }

    fn latest(&self, id: InstanceId) -> Result<InstanceRecord, CallError> {
        Ok(InstanceRecord::load(&*self.changes.control().view(), &id)?
            .ok_or(Refusal::NoInstance(id))?)
    }

    /// Applies the edit that `edit` derives from the instance's latest record.
    async fn edit(
        &self,
        call: &AdmittedCall,
        (id, token): (InstanceId, Option<Token>),
        edit: impl Fn(&InstanceRecord) -> Result<InstanceEdit, CallError> + Send + Sync,
    ) -> Result<(Option<v1::Instance>, Reached), CallError> {
        let command = || {
            let instance = self.latest(id)?;
            Ok(InstanceChange::Edit {
                instance: id,
                edit: edit(&instance)?,
                expected: instance.revision,
            }
            .into())
        };
        match self.changes.propose_on_latest(call, token, &command).await? {
            (Applied::Instance(instance), reached) => Ok((Some(self.shown(&instance)), reached)),
            (other, _) => Err(unexpected_outcome(other)),
        }
    }

    fn new_instance(
        &self,
        name: InstanceName,
        kind: InstanceKind,
        when_stale: Option<WhenStale>,
        region: Region,
    ) -> Result<CreateInstance, CallError> {
        let mut bytes = [0; 16];
        random::fill(&mut bytes)?;
        let id = InstanceId::from_bytes(bytes);
        let sealed =
            self.changes.custody().seal_instance_key(&*self.changes.control().view(), id)?;
        Ok(CreateInstance { id, name, kind, sealed, when_stale, aws_region: Some(region) })
    }
}
