//! Credentials: `twinkeep.v1.CredentialService`.

mod agent_report;
mod aliases;
mod certificates;
mod issued;
mod jwt_issuers;
mod login_client;
mod offboarding;
mod people;
mod tokens;
pub(super) mod usable;

use std::sync::Arc;

use twinkeep_core::access::{Grant, Permission, Scope};
use twinkeep_core::credential::{Credential, CredentialChange, CredentialId};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Applied;
use twinkeep_core::policy::{PolicyLocation, Target};
use twinkeep_pipeline::change::{Changes, unexpected_outcome};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::{Ports, Reached};
use twinkeep_pipeline::state::page::Row;
use twinkeep_pipeline::state::{Caches, page};
use twinkeep_pipeline::{AdmittedCall, Handle, Proof, operation as op};
use twinkeep_proto::v1::{self, CredentialType};

pub(super) use self::certificates::record_issued;
pub(super) use self::jwt_issuers::{shown as shown_issuer, text as claim_text};
use super::convert;
use super::policies::shown_target;

/// `twinkeep.v1.CredentialService`.
pub(crate) struct Credentials {
    changes: Changes,
    caches: Arc<Caches>,
    ports: Ports,
}

impl Credentials {
    pub(crate) fn new(caches: Arc<Caches>, ports: &Ports) -> Self {
        Self { changes: Changes::new(ports), caches, ports: ports.clone() }
    }

    async fn propose(
        &self,
        call: &AdmittedCall,
        change: CredentialChange,
    ) -> Result<(Vec<v1::Credential>, Reached), CallError> {
        match self.changes.propose(call, None, change.into()).await?.applied()? {
            (Applied::Credentials(changed), reached) => {
                Ok((changed.iter().map(shown).collect(), reached))
            }
            (other, _) => Err(unexpected_outcome(other)),
        }
    }
}

/// Returns the default instances of a caller whose new credential this node has applied, and adds
/// them to the audit record: issuing the credential may have set them.
pub(super) fn holder_defaults(
    call: &AdmittedCall,
    holder: &CallerName,
) -> Result<Vec<String>, CallError> {
    let instances = convert::default_instances(&call.records().caller(holder)?.binding);
    call.audit_record().annotate(|fields| fields.default_instances(&instances));
    Ok(instances)
}

fn shown(credential: &Credential) -> v1::Credential {
    let is_token = matches!(credential.id, CredentialId::Token(_));
    let bare = v1::Credential {
        r#type: if is_token { CredentialType::Token } else { CredentialType::Certificate }.into(),
        id: credential.id.to_string(),
        revoked_unix_ms: credential.revoked_ms.unwrap_or(0),
        ..Default::default()
    };
    let Some(details) = &credential.details else { return bare };
    v1::Credential {
        caller: details.caller.to_string(),
        description: details.description.as_str().to_owned(),
        created_by: details.created_by.as_ref().map(ToString::to_string).unwrap_or_default(),
        created_unix_ms: details.created_ms,
        expires_unix_ms: details.expires_ms,
        renewal_of: details.renewal_of.map(|serial| serial.to_string()).unwrap_or_default(),
        not_renewable: details.is_final,
        public_key_sha256: if is_token {
            String::new()
        } else {
            details.sha256.0.map(|byte| format!("{byte:02x}")).concat()
        },
        ..bare
    }
}

impl Handle<op::ListCredentials> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListCredentialsRequest,
    ) -> Result<v1::ListCredentialsResponse, CallError> {
        let (size, caller) = (
            field::page_size(request.page_size)?,
            field::optional::<CallerName>("caller", &request.caller)?,
        );
        let after: Option<CredentialId> = field::optional("page_token", &request.page_token)?;
        if ![CredentialType::Unspecified, CredentialType::Certificate, CredentialType::Token]
            .map(i32::from)
            .contains(&request.r#type)
        {
            return Err(Invalid::Text {
                field: "type",
                problem: "give CERTIFICATE or TOKEN; JWT issuers and AccessKeys have their own \
                          lists"
                    .to_owned(),
            }
            .into());
        }
        call.on_cluster()?;
        let now_ms = self.ports.clock.unix_ms();
        let is_wanted = |found: &v1::Credential| {
            [0, found.r#type].contains(&request.r#type)
                && caller.as_ref().is_none_or(|caller| caller.as_str() == found.caller)
                && (request.include_expired
                    || found.expires_unix_ms == 0
                    || found.expires_unix_ms > now_ms)
        };
        let row = |credential: &Credential| {
            let wanted = Some(shown(credential)).filter(is_wanted);
            (credential.id, wanted.map_or(Row::Excluded, Row::Shown))
        };
        let chunk = |after: Option<CredentialId>, limit: usize| -> Result<Vec<_>, CallError> {
            let view = self.changes.control().view();
            let credentials = Credential::page(&*view, caller.as_ref(), after, limit)?;
            Ok(credentials.iter().map(row).collect())
        };
        let page = page::scan(after, size, None, |_| 0, chunk).await?;
        Ok(v1::ListCredentialsResponse {
            credentials: page.shown,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}

impl Handle<op::GetCallerIdentity> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        _request: &v1::GetCallerIdentityRequest,
    ) -> Result<v1::GetCallerIdentityResponse, CallError> {
        let ((proof, expires_ms), binding) = (call.credential(), call.binding());
        let (credential_type, credential_id) = match proof {
            Proof::Certificate(serial, ..) => (CredentialType::Certificate, serial.to_string()),
            Proof::Token(token) => (CredentialType::Token, token.id.to_string()),
            Proof::Jwt(verified, _) => (CredentialType::Jwt, verified.issuer.to_string()),
            Proof::ShortLived(token) => (CredentialType::ShortLivedToken, token.id().to_string()),
            Proof::AccessKey(id) => (CredentialType::AccessKey, id.to_string()),
            Proof::ClientKey(key) => (CredentialType::ClientKey, key.record.id.to_string()),
        };
        let membership = call.access().membership().cloned().unwrap_or_default();
        // The Denies of other groups may apply too, but their names are not the caller's business.
        let policies = binding.attached.policies.iter().filter_map(|attached| {
            let holder = attached.group.as_ref().unwrap_or(&binding.caller);
            let target = Target::Caller(holder.clone(), attached.name.clone());
            let is_own = attached.group.is_none() || membership.groups.contains(holder);
            is_own.then_some(PolicyLocation { scope: attached.scope, target })
        });
        let mut groups = Vec::new();
        for name in &membership.groups {
            let grants = call.records().caller(name)?.binding.grants.clone();
            let grants = grants.iter().map(convert::grant).collect();
            groups.push(v1::CallerGroup { name: name.to_string(), grants });
        }
        let by_rule = call.rule_default();
        let sealed = self.ports.cluster.is_sealed();
        let unseals =
            |grant: &Grant| grant.scope == Scope::Cluster && grant.role.permits(Permission::Unseal);
        let seal = match sealed && binding.grants.iter().any(unseals) {
            true => self.ports.cluster.seal_status(),
            false => v1::SealStatus::default(),
        };
        Ok(v1::GetCallerIdentityResponse {
            sealed: Some(sealed),
            shares_given: seal.shares_given,
            shares_needed: seal.shares_needed,
            caller: call.caller().to_string(),
            display_name: match proof {
                Proof::Jwt(verified, _) => verified.claims.labels.display_name.clone(),
                _ => None,
            }
            .unwrap_or_default(),
            credential_type: credential_type.into(),
            login_token: match proof {
                Proof::ShortLived(token) => Some(super::logins::shown_token(token)),
                _ => None,
            },
            credential_id,
            expires_unix_ms: expires_ms.unwrap_or(0),
            grants: binding.grants.iter().map(convert::grant).collect(),
            policies: policies.map(|place| shown_target(&place)).collect(),
            groups,
            issuers_without_groups: membership.unknown.iter().map(ToString::to_string).collect(),
            policy_permissions: call.policy_permissions().map(ToString::to_string).collect(),
            default_instance_ids: by_rule
                .map_or_else(|| convert::default_instances(binding), |id| vec![id.to_string()]),
            default_instances_pinned: by_rule.is_some() || binding.attached.defaults.pinned,
            region: call.records().region()?,
            source_address: call
                .audit_record()
                .source()
                .map(|address| address.to_string())
                .unwrap_or_default(),
            state_index: 0,
        })
    }
}
