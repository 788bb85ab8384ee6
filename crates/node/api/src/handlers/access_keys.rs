//! AccessKeys: their RPCs, and the authentication of signed requests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use twinkeep_core::access_key::{AccessKey, AccessKeyChange, AccessKeyId};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_crypto::random;
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::change::{Effect, unexpected_outcome};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Freshness;
use twinkeep_pipeline::{AdmittedCall, Handle, Signature, SignatureError, Signed, operation as op};
use twinkeep_proto::v1;

use super::Directory;
use super::access::Access;
use super::convert::durability;
use super::credentials::holder_defaults;

/// Random bytes of a secret: 48 characters in Base64.
const SECRET_BYTES: usize = 36;

fn shown(key: &AccessKey) -> v1::AccessKey {
    v1::AccessKey {
        access_key_id: key.id.to_string(),
        caller: key.caller.to_string(),
        created_by: key.created_by.to_string(),
        created_unix_ms: key.created_ms,
        revoked_unix_ms: key.revoked_ms.unwrap_or(0),
    }
}

impl Handle<op::CreateAccessKey> for Access {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::CreateAccessKeyRequest,
    ) -> Result<v1::CreateAccessKeyResponse, CallError> {
        let caller: CallerName = field::parse("caller", &request.caller)?;
        // On the whole cluster: whoever creates AccessKeys can become any caller.
        call.on_cluster()?;
        let command = || {
            let mut bytes = [0; 22];
            random::fill(&mut bytes)?;
            let secret = SecretBytes::from_vec(
                STANDARD.encode(random::secret(SECRET_BYTES)?.danger_expose()).into_bytes(),
            );
            let id = AccessKeyId::from_random(bytes);
            let sealed = self.changes.custody().seal_access_key(&id, &secret)?;
            Ok(AccessKeyChange::Create(id, caller.clone(), sealed).into())
        };
        let token = self.changes.token(call, request)?;
        let (applied, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        let Applied::AccessKey(key) = applied else { return Err(unexpected_outcome(applied)) };
        // Its holder cannot ask a node to wait for a log index before it has authenticated.
        let pending_node_ids = self.changes.visible(call, reached).await?;
        // From the store, since an earlier attempt may have won.
        let secret =
            self.changes.custody().open_access_key(&*self.changes.control().view(), &key.id)?;
        let secret = secret.ok_or_else(|| Refusal::NoAccessKey(key.id.clone()))?;
        Ok(v1::CreateAccessKeyResponse {
            access_key: Some(shown(&key)),
            default_instance_ids: holder_defaults(call, &caller)?,
            pending_node_ids,
            secret_access_key: String::from_utf8_lossy(secret.danger_expose()).into_owned(),
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::RevokeAccessKey> for Access {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RevokeAccessKeyRequest,
    ) -> Result<v1::RevokeAccessKeyResponse, CallError> {
        let id = field::parse("access_key_id", &request.access_key_id)?;
        call.on_cluster()?;
        let (applied, reached) = self
            .changes
            .propose(call, None, AccessKeyChange::Revoke(id).into())
            .await?
            .applied()?;
        let Applied::AccessKey(key) = applied else { return Err(unexpected_outcome(applied)) };
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere_for_all_keys(call, reached).await?;
        Ok(v1::RevokeAccessKeyResponse {
            access_key: Some(shown(&key)),
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::ListAccessKeys> for Access {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListAccessKeysRequest,
    ) -> Result<v1::ListAccessKeysResponse, CallError> {
        let only: Option<CallerName> = (!request.caller.is_empty())
            .then(|| field::parse("caller", &request.caller))
            .transpose()?;
        call.on_cluster()?;
        let all = AccessKey::stored(&*self.changes.control().view())?;
        let wanted = all.iter().filter(|key| only.as_ref().is_none_or(|only| *only == key.caller));
        Ok(v1::ListAccessKeysResponse { access_keys: wanted.map(shown).collect(), state_index: 0 })
    }
}

impl Directory<'_> {
    /// Verifies the signature of a request that claims to be signed with an AccessKey.
    pub fn authenticate(
        &self,
        id: &AccessKeyId,
        signature: &Signature<'_>,
    ) -> Result<Signed, SignatureError> {
        let records = &self.caches.records;
        self.ports.custody.generation().ok_or(SignatureError::Unavailable)?;
        let key = match records.active_access_key(id) {
            Ok(Some(key)) => key,
            Ok(None) if self.ports.control.freshness() == Freshness::Fresh => {
                return Err(SignatureError::Unknown);
            }
            // This node may not have heard of the AccessKey yet.
            _ => return Err(SignatureError::Unavailable),
        };
        self.caches.signing_keys.verify(&key, signature, records)?;
        Ok(Signed { id: key.id.clone(), caller: key.caller.clone() })
    }

    /// Returns this node's time, against which signatures are checked.
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        self.ports.clock.unix_ms()
    }
}
