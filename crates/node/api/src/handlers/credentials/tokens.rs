//! Creates and revokes bearer tokens.

use twinkeep_core::credential::{Credential, CredentialChange, CredentialId, Details};
use twinkeep_core::id::{InstanceId, TokenId};
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::login::{Claims, Link, LoginChange, Source, TTL_S_MAX, TokenState};
use twinkeep_core::name::{CallerName, Description};
use twinkeep_core::record::{Digest, Record as _};
use twinkeep_crypto::random;
use twinkeep_pipeline::bearer::{sha256, token_text};
use twinkeep_pipeline::change::Effect;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{CERTIFICATE_LIFETIME_MAX, check};
use twinkeep_pipeline::parse::{field, login_token};
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::{AdmittedCall, Handle, Proof, operation as op};
use twinkeep_proto::v1;

use super::{Credentials, holder_defaults};
use crate::handlers::convert::durability;
use crate::maintenance::material::random_id;

impl Handle<op::CreateToken> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::CreateTokenRequest,
    ) -> Result<v1::CreateTokenResponse, CallError> {
        let caller: CallerName = field::parse("caller", &request.caller)?;
        check("description", request.description.len(), 256, "shorten it")?;
        let description =
            field::parse_with("description", &request.description, Description::parse)?;
        let lifetime_ms = match request.lifetime_s {
            0 => DAY_MS,
            seconds if seconds <= CERTIFICATE_LIFETIME_MAX.as_secs() => seconds * 1000,
            number => {
                return Err(Invalid::OutOfRange {
                    field: "lifetime_s",
                    number,
                    range: "a token is valid for at most 397 days (34300800 s)",
                }
                .into());
            }
        };
        // On the whole cluster: whoever creates tokens can become any caller.
        call.on_cluster()?;
        let id = TokenId::from_bytes(random_id()?);
        let (token, created_ms) = (token_text(id, &random::bytes(32)?), self.ports.clock.unix_ms());
        let details = Details {
            caller: caller.clone(),
            sha256: Digest(sha256(&token)),
            created_by: Some(call.caller().clone()),
            created_ms,
            expires_ms: created_ms.saturating_add(lifetime_ms),
            description,
            renewal_of: None,
            generation: None,
            is_final: false,
        };
        let (mut recorded, reached) =
            self.propose(call, CredentialChange::Add(CredentialId::Token(id), details)).await?;
        // Its holder cannot ask a node to wait for a log index before it has authenticated.
        let pending_node_ids = self.changes.visible(call, reached).await?;
        Ok(v1::CreateTokenResponse {
            token,
            credential: recorded.pop(),
            default_instance_ids: holder_defaults(call, &caller)?,
            pending_node_ids,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Credentials {
    /// Only its holder knows a token's claims, so this records the revocation for the longest time
    /// that a token can be valid without a renewal. It counts against the admin's limits.
    async fn revoke_short_lived(
        &self,
        call: &AdmittedCall,
        id: TokenId,
    ) -> Result<(Vec<v1::Credential>, Reached), CallError> {
        let known = TokenState::load(&*self.changes.control().view(), &id)?.map(|it| it.owner);
        let (tenant, caller) = known.unwrap_or((InstanceId::CLUSTER, call.caller().clone()));
        let now_ms = self.ports.clock.unix_ms();
        let claims = Claims {
            own: Link { id, expires_ms: now_ms + u64::from(TTL_S_MAX) * 1000 },
            caller,
            source: Source::Token { id, tenant },
            issued_ms: now_ms,
            max_ms: None,
            parents: Vec::new(),
            aws_session: None,
            holder: None,
        };
        let command = LoginChange::Revoke(claims).into();
        let (_, reached) = self.changes.propose(call, None, command).await?.applied()?;
        let shown = v1::Credential {
            r#type: v1::CredentialType::ShortLivedToken.into(),
            id: id.to_string(),
            revoked_unix_ms: now_ms,
            ..Default::default()
        };
        Ok((vec![shown], reached))
    }
}

impl Handle<op::RevokeToken> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RevokeTokenRequest,
    ) -> Result<v1::RevokeTokenResponse, CallError> {
        let token = field::parse("token_id", &request.token_id)?;
        let id = CredentialId::Token(token);
        call.on_cluster()?;
        let is_own = match call.credential().0 {
            Proof::Token(own) => own.id == id,
            Proof::ShortLived(own) => {
                own.claims.parents.iter().chain([&own.claims.own]).any(|link| link.id == token)
            }
            _ => false,
        };
        if is_own {
            return Err(CallError::OwnLockout(
                "it revokes the token of this call; call with another credential",
            ));
        }
        let is_short_lived = login_token::is_own_id(self.changes.cluster()?.id, token)
            && Credential::load(&*self.changes.control().view(), &id)?.is_none();
        let (mut revoked, reached) = if is_short_lived {
            Box::pin(self.revoke_short_lived(call, token)).await?
        } else {
            let change = CredentialChange::Revoke { id, details: None, whole_chain: false };
            self.propose(call, change).await?
        };
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere_for_all_keys(call, reached).await?;
        Ok(v1::RevokeTokenResponse {
            credential: revoked.pop(),
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}
