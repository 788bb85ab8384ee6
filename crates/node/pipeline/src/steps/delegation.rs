//! Authorizes calls on the secret ids of a login role, and keeps a token from a login from
//! obtaining a credential that would outlive it (ADR 115).

use twinkeep_core::access::{Permission, Rights};
use twinkeep_core::id::InstanceId;
use twinkeep_core::login::{AuthMount, RoleKey, RoleName, Source};
use twinkeep_core::policy::{Effect, Statement, Subject};
use twinkeep_state::command::Command;

use super::AdmittedCall;
use super::authenticate::{Authenticated, Proof};
use crate::error::CallError;
use crate::parse::reference::InstanceRef;
use crate::state::caller::Caller;

const CREATES_CREDENTIAL: &str = "a token from a login cannot create credentials, login roles or \
                                  issuers, except the secret ids of a login role that its policy \
                                  names; call with a certificate or a stored token";

impl Authenticated {
    /// Tells whether the credential is a token from a login, or a child of such a token or a JWT.
    fn is_from_login(&self) -> bool {
        let Proof::ShortLived(token) = &self.proof else { return false };
        match token.claims.source {
            Source::Role { .. } | Source::Jwt { .. } => true,
            Source::Token { .. } => false,
        }
    }

    /// Refuses a login's token the calls that create credentials.
    pub(super) fn check_may_call(
        &self,
        permission: Permission,
        caller: &Caller,
    ) -> Result<(), CallError> {
        use Permission as P;
        let creates_credential = match permission {
            P::IssueCallerCertificate
            | P::CreateToken
            | P::CreateAccessKey
            | P::CreateClientKey
            | P::PutJwtIssuer
            | P::PutLoginRole => true,
            // Otherwise `on_login_role` decides.
            P::CreateSecretId => !caller.by_policy.contains(permission),
            _ => false,
        };
        if creates_credential && self.is_from_login() {
            return Err(CallError::NeedsMoreAccess(CREATES_CREDENTIAL));
        }
        Ok(())
    }
}

impl AdmittedCall {
    /// Authorizes the operation on a login role of an instance, or without one of the cluster.
    pub fn on_login_role(
        &self,
        instance: Option<InstanceRef>,
        mount: AuthMount,
        name: RoleName,
    ) -> Result<RoleKey, CallError> {
        let id = instance.map(|named| self.instance_id(named)).transpose()?;
        let key = RoleKey { instance: id.unwrap_or(InstanceId::CLUSTER), mount, name };
        let request = self.request(Subject::LoginRole(&key));
        match id {
            Some(id) => drop(self.on_instance_as(id.into(), |_| request.subject)?),
            None => self.require(&request)?,
        }
        if request.permission == Permission::CreateSecretId
            && self.authenticated.is_from_login()
            && !request.decide(self.binding(), &Rights::default()).is_allowed()
        {
            return Err(CallError::NeedsMoreAccess(CREATES_CREDENTIAL));
        }
        Ok(key)
    }

    /// Keeps a login's token from allowing itself to create secret ids.
    pub(super) fn check_may_delegate(&self, command: &Command) -> Result<(), CallError> {
        let Command::Policy(change) = command else { return Ok(()) };
        let delegates = |one: &Statement| {
            one.effect == Effect::Allow && one.permissions().contains(Permission::CreateSecretId)
        };
        let mut statements = change.policy.iter().flat_map(|policy| policy.statements());
        if self.authenticated.is_from_login() && statements.any(delegates) {
            return Err(CallError::NeedsMoreAccess(
                "a token from a login cannot set a policy that allows CreateSecretId; call with a \
                 certificate or a stored token",
            ));
        }
        Ok(())
    }
}
