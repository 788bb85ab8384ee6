//! DeleteSecretVersions, UndeleteSecretVersions, DestroySecretVersions.

use std::future::ready;

use twinkeep_core::record::ClusterVersion;
use twinkeep_core::secret::{
    Precondition, Secret, SecretEdit, Selection, VERSIONS_MAX, VersionState,
};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::message::Tokened;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::propagation::{GRACE_MAX, Propagation, Wait};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::write::Write;
use super::{Named, Secrets, shown};
use crate::handlers::convert::durability;

fn selection(ids: &[String], numbers: &[u64], current: bool) -> Result<Selection, CallError> {
    check("numbers", numbers.len(), VERSIONS_MAX, "a secret has no more versions")?;
    if ids.is_empty() && numbers.is_empty() && !current {
        let hint = "give the versions by id or by number";
        return Err(Invalid::Missing { field: "version_ids", hint }.into());
    }
    Ok(Selection {
        ids: field::list("version_ids", ids, VERSIONS_MAX)?,
        numbers: numbers.to_vec(),
        current,
    })
}

impl Secrets {
    async fn set_state(
        &self,
        call: &AdmittedCall,
        request: &impl Tokened,
        named: Named,
        selection: Selection,
        state: VersionState,
    ) -> Result<(Box<Secret>, Reached, Propagation), CallError> {
        self.changes.cluster_from(ClusterVersion::VAULT_API)?;
        let write =
            Write::Edit(named, Precondition::default(), SecretEdit::SetState(selection, state));
        let (secret, reached) = self.write(call, request, ready(Ok(write))).await?;
        let propagation = match state {
            VersionState::Active => self.propagate(call, &secret, reached, false).await?,
            _ => self.changes.propagate(call, reached, Wait::Barrier, GRACE_MAX).await?,
        };
        Ok((secret, reached, propagation))
    }
}

macro_rules! handle {
    ($op:ident, $request:ident, $response:ident, $state:ident $(, $current:ident)?) => {
        impl Handle<op::$op> for Secrets {
            async fn handle(
                &self,
                call: &AdmittedCall,
                request: &v1::$request,
            ) -> Result<v1::$response, CallError> {
                let named = Named::parse(&request.name, &request.instance_id)?;
                let current = false $(|| request.$current)?;
                let selection = selection(&request.version_ids, &request.numbers, current)?;
                // A token is bound to a permission and a request's bytes, and these calls can have
                // the same of both. No secret's name has a space.
                let name = format!("{} {}", stringify!($op), request.name);
                let tokened = v1::$request { name, ..request.clone() };
                let state = VersionState::$state;
                let (secret, reached, propagation) =
                    self.set_state(call, &tokened, named, selection.clone(), state).await?;
                let versions = secret.selected(&selection);
                Ok(v1::$response {
                    versions: versions.map(|one| self.shown_version(&secret, one)).collect(),
                    secret: Some(shown(&secret)),
                    pending_node_ids: propagation.pending_node_ids,
                    effective_everywhere: propagation.effective_everywhere,
                    pending_in: propagation.pending_in,
                    durability: durability(reached),
                    state_index: reached.index,
                })
            }
        }
    };
}

handle!(
    DeleteSecretVersions,
    DeleteSecretVersionsRequest,
    DeleteSecretVersionsResponse,
    Deleted,
    current
);
handle!(
    UndeleteSecretVersions,
    UndeleteSecretVersionsRequest,
    UndeleteSecretVersionsResponse,
    Active
);
handle!(
    DestroySecretVersions,
    DestroySecretVersionsRequest,
    DestroySecretVersionsResponse,
    Destroyed
);
