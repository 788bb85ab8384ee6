//! DeleteSecretVersions, UndeleteSecretVersions, DestroySecretVersions.

use std::collections::BTreeSet;

use twinkeep_core::secret::{
    Precondition, Secret, SecretEdit, SecretRefusal, Selection, VERSIONS_MAX, VersionState,
};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::message::Tokened;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::propagation::{Extent, Propagation, Wait};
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

/// Refuses to undelete a destroyed version by its id. Numbers are skipped instead, as in Vault.
fn check_not_destroyed(secret: &Secret, selection: &Selection) -> Result<(), SecretRefusal> {
    match secret.versions.iter().find(|one| !one.has_value() && selection.ids.contains(&one.id)) {
        Some(one) => Err(SecretRefusal::VersionDestroyed(secret.name.clone(), one.id.clone())),
        None => Ok(()),
    }
}

/// Names the numbers that an undeletion skipped, and a version that was destroyed concurrently.
fn not_undeleted(secret: &Secret, selection: &Selection) -> Vec<String> {
    let mut skipped = BTreeSet::from_iter(selection.numbers.iter().copied());
    for (number, version) in secret.numbered() {
        if version.has_value() {
            skipped.remove(&number);
        } else if selection.ids.contains(&version.id) {
            skipped.insert(number);
        }
    }
    let numbers = skipped.iter().map(u64::to_string).reduce(|all, one| format!("{all}, {one}"));
    let warning = |all| format!("destroyed or unknown versions were not undeleted: {all}");
    Vec::from_iter(numbers.map(warning))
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
        let write = async move {
            if state == VersionState::Active {
                check_not_destroyed(named.authorize(call)?.resource(), &selection)?;
            }
            Ok(Write::Edit(named, Precondition::default(), SecretEdit::SetState(selection, state)))
        };
        let (secret, reached) = self.write(call, request, write).await?;
        let propagation = match state {
            VersionState::Active => self.propagate(call, &secret, reached, false).await?,
            _ => {
                let extent = Extent::Instance(secret.instance);
                self.changes.propagate(call, reached, Wait::Barrier, extent).await?
            }
        };
        Ok((secret, reached, propagation))
    }
}

macro_rules! handle {
    ($op:ident, $request:ident, $response:ident, $state:ident $(, $current:ident)?
     $(; $warnings:ident)?) => {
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
                    $($warnings: not_undeleted(&secret, &selection),)?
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
    Active;
    warnings
);
handle!(
    DestroySecretVersions,
    DestroySecretVersionsRequest,
    DestroySecretVersionsResponse,
    Destroyed
);
