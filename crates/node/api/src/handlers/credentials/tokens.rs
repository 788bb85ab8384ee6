//! Creates and revokes bearer tokens.

use twinkeep_core::credential::{CredentialChange, CredentialId, Details};
use twinkeep_core::id::TokenId;
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::name::{CallerName, Description};
use twinkeep_core::record::Digest;
use twinkeep_crypto::random;
use twinkeep_pipeline::bearer::{sha256, token_text};
use twinkeep_pipeline::change::Effect;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{CERTIFICATE_LIFETIME_MAX, check};
use twinkeep_pipeline::parse::field;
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

impl Handle<op::RevokeToken> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RevokeTokenRequest,
    ) -> Result<v1::RevokeTokenResponse, CallError> {
        let id = CredentialId::Token(field::parse("token_id", &request.token_id)?);
        call.on_cluster()?;
        if matches!(call.credential().0, Proof::Token(own) if own.id == id) {
            return Err(CallError::OwnLockout(
                "it revokes the token of this call; call with another credential",
            ));
        }
        let (mut revoked, reached) = self
            .propose(call, CredentialChange::Revoke { id, details: None, whole_chain: false })
            .await?;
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
