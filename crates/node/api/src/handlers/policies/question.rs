//! Shared by ExplainAccess and ListResourceAccess: the request that a real call would be decided
//! by, and the description of the deciding role or statement.

use twinkeep_core::access::{Permission, Scope};
use twinkeep_core::id::InstanceId;
use twinkeep_core::policy::{
    CallerPolicy, Decision, Holder, Matched, PolicyLocation, Request, Subject, Target,
};
use twinkeep_pipeline::parse::policy_document::render_statement;
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_proto::v1;

use super::shown_target;
use crate::handlers::convert;

/// The actions that give access to any resource, or another caller's identity. They need a
/// cluster-wide role.
pub(super) const CLUSTER_GRANTS: [Permission; 8] = [
    Permission::IssueCallerCertificate,
    Permission::CreateToken,
    Permission::CreateAccessKey,
    Permission::CreateClientKey,
    Permission::PutJwtIssuer,
    Permission::PutAccessPoint,
    Permission::PutAccessPointPolicy,
    Permission::PutNetworkRule,
];

/// Describes a call without address or encryption context. For ReEncrypt, the subject is the source
/// key, and the destination is in the same instance.
pub(super) fn request(permission: Permission, subject: Subject<'_>) -> Request<'_> {
    use Permission::{Decrypt, ExportDataKey, ReEncrypt, Rewrap};
    let subject = if CLUSTER_GRANTS.contains(&permission) { Subject::Cluster } else { subject };
    Request {
        decrypts: matches!(permission, Decrypt | ReEncrypt | ExportDataKey),
        destination: subject.instance().filter(|_| matches!(permission, ReEncrypt | Rewrap)),
        ..Request::new(permission, subject, None)
    }
}

/// Describes the roles and statements of a caller.
pub(super) struct Sources<'a> {
    pub(super) caller: &'a Caller,
    /// An instance's admins and auditors learn that a cluster-wide role or policy decides, but not
    /// its content.
    pub(super) sees_cluster: bool,
}

fn described(description: String) -> v1::AccessSource {
    v1::AccessSource { description, ..Default::default() }
}

impl Sources<'_> {
    /// Returns the role, or else the statement, that allows a request.
    pub(super) fn allowing(
        &self,
        asked: &Request<'_>,
        decision: &Decision<'_>,
    ) -> Option<v1::AccessSource> {
        if !decision.by_role {
            return decision.allowed_by.map(|matched| self.statement(asked, matched));
        }
        let grants = self.caller.binding.grants.iter();
        let grant = grants
            .filter(|grant| grant.allows(asked.permission, asked.subject.resource()))
            .min_by_key(|grant| self.caller.group_with(grant).is_some())?;
        let group = self.caller.group_with(grant);
        let scope = match grant.scope {
            Scope::Cluster if !self.sees_cluster => {
                let holder = group.unwrap_or(&self.caller.name);
                return Some(described(format!("a cluster-wide role of {holder}")));
            }
            Scope::Cluster => "the whole cluster".to_owned(),
            Scope::Instance(id) => id.to_string(),
            Scope::Key(id) => id.to_string(),
        };
        let role = grant.role.as_str().to_uppercase().replace('-', "_");
        let of_group = group.map(|group| format!(" of {group}")).unwrap_or_default();
        Some(v1::AccessSource {
            role: Some(convert::grant(grant)),
            ..described(format!("the role {role}{of_group} on {scope}"))
        })
    }

    /// Describes a statement that matches a request.
    pub(super) fn statement(&self, asked: &Request<'_>, matched: Matched<'_>) -> v1::AccessSource {
        let Matched { holder, number, statement } = matched;
        let name = match holder {
            Holder::Caller(CallerPolicy { group: Some(group), .. }) => group,
            _ => &self.caller.name,
        };
        let (scope, target, policy) = match (holder, asked.subject) {
            (Holder::Caller(attached), _)
                if attached.scope == InstanceId::CLUSTER && !self.sees_cluster =>
            {
                return described(format!("a cluster-wide policy of {name}"));
            }
            (Holder::Caller(attached), _) => (
                attached.scope,
                Target::Caller(name.clone(), attached.name.clone()),
                format!("policy {} of {name}", attached.name),
            ),
            (_, Subject::Key(key)) => {
                (key.instance, Target::Key(key.id), "the key's policy".to_owned())
            }
            (_, Subject::Secret(secret)) => (
                secret.instance,
                Target::Secret(secret.name.clone()),
                "the secret's policy".to_owned(),
            ),
            _ => return described("a policy".to_owned()),
        };
        let sid =
            if statement.sid.is_empty() { String::new() } else { format!(" ({})", statement.sid) };
        v1::AccessSource {
            policy: Some(shown_target(&PolicyLocation { scope, target })),
            statement_number: number as u32,
            statement: render_statement(statement).to_string(),
            ..described(format!("statement {number}{sid} of {policy}"))
        }
    }
}
