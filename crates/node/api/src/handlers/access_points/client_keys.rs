//! Client keys: their RPCs, and the authentication of requests that they sign.

use twinkeep_core::access_point::{
    AccessPoint, AccessPointEdit, ClientKey, ClientKeyId, Definition as _, Kind,
};
use twinkeep_core::clock::{UnixMs, Utc};
use twinkeep_core::key::{KeySpec, KeyUsage};
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Record as _;
use twinkeep_crypto::{Call, Generated, Material};
use twinkeep_pipeline::error::{CallError, Invalid, IssueError};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Freshness;
use twinkeep_pipeline::{AdmittedCall, ClientSigned, Handle, Principal, operation as op};
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::{AccessPoints, find, pkcs12};
use crate::handlers::Directory;
use crate::handlers::convert::durability;
use crate::handlers::credentials::holder_defaults;
use crate::maintenance::material::{new_template, random_id};

/// Five years.
const LIFETIME_DEFAULT_MS: u64 = 1826 * DAY_MS;
/// Thirty years.
const LIFETIME_MAX_MS: u64 = 10_958 * DAY_MS;
/// How far a node's clock may be behind the one that dated a new client key.
const CLOCK_LEEWAY_MS: u64 = 60_000;

impl Handle<op::CreateClientKey> for AccessPoints {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::CreateClientKeyRequest,
    ) -> Result<v1::CreateClientKeyResponse, CallError> {
        let access_point = field::parse("access_point", &request.access_point)?;
        field::parse_with("password", &request.password, check_password)?;
        let created_ms = self.ports.clock.unix_ms();
        let period @ [not_before_ms, not_after_ms] = validity(request, created_ms)?;
        call.on_cluster()?;

        let limit = Call::until(call.deadline()).of(call.share());
        let template = new_template(KeySpec::Rsa2048, KeyUsage::SignVerify)?;
        let Generated { material: Material::Sealable(private_key), public_key: Some(public_key) } =
            self.ports.backends.software.generate(limit, &template).await?
        else {
            return Err(CallError::Missing("the generated key pair".to_owned()));
        };
        let (id, password) =
            (ClientKeyId::from_random(random_id()?), Zeroizing::new(request.password.clone()));
        let pack = move || {
            pkcs12::pack(
                &id.to_string(),
                private_key.danger_expose(),
                period.map(|ms| ms / 1000),
                &password,
            )
        };
        let packed =
            tokio::task::spawn_blocking(pack).await.unwrap_or_else(|error| Err(error.into()));
        let pkcs12 = packed.map_err(IssueError::Failed)?.into();

        let key = ClientKey {
            id,
            access_point,
            public_key: public_key.as_der().to_vec(),
            created_by: call.caller().clone(),
            created_ms,
            not_before_ms,
            not_after_ms,
        };
        let (effect, reached) =
            self.change(call, None, |_| Ok(AccessPointEdit::AddClientKey(key.clone()))).await?;
        Ok(v1::CreateClientKeyResponse {
            default_instance_ids: holder_defaults(call, &key.access_point)?,
            client_key: Some(shown(key)),
            pkcs12,
            pending_node_ids: effect.pending_node_ids,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::DeleteClientKey> for AccessPoints {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DeleteClientKeyRequest,
    ) -> Result<v1::DeleteClientKeyResponse, CallError> {
        let id = field::parse("client_key_id", &request.client_key_id)?;
        let token = self.changes.token(call, request)?;
        let (effect, reached) =
            self.change(call, token, |_| Ok(AccessPointEdit::DeleteClientKey(id))).await?;
        Ok(v1::DeleteClientKeyResponse {
            effective_everywhere: effect.effective_everywhere,
            pending_in: effect.pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::ListClientKeys> for AccessPoints {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListClientKeysRequest,
    ) -> Result<v1::ListClientKeysResponse, CallError> {
        let access_point: Option<CallerName> =
            field::optional("access_point", &request.access_point)?;
        let id: Option<ClientKeyId> = field::optional("client_key_id", &request.client_key_id)?;
        let after: Option<CallerName> = field::optional("page_token", &request.page_token)?;
        call.on_cluster()?;
        let view = self.changes.control().view();
        if let Some(name) = &access_point {
            find::<v1::AccessPoint>(&*view, name)?;
        }
        let (keys, next_page_token) = match (id, &access_point) {
            (Some(id), owner) => {
                let key = ClientKey::load(&*view, &id)?
                    .filter(|key| owner.as_ref().is_none_or(|name| *name == key.access_point));
                (vec![key.ok_or_else(|| Kind::ClientKey.missing(id))?], String::new())
            }
            (None, Some(name)) => (ClientKey::stored(&*view, Some(name))?, String::new()),
            (None, None) => {
                let page = AccessPoint::page(&*view, after.as_ref())?;
                (ClientKey::of_page(&*view, &page)?, super::next_page_token(&page))
            }
        };
        Ok(v1::ListClientKeysResponse {
            client_keys: keys.into_iter().map(shown).collect(),
            next_page_token,
            state_index: 0,
        })
    }
}

/// Why a client key's signature was not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientKeyError {
    /// The client key never existed or was deleted.
    Unknown,
    /// The signature is wrong.
    Mismatch,
    /// The client key has expired or is not valid yet.
    NotValidNow,
    /// This node cannot read its state, or may not have heard of the client key yet.
    Unverifiable,
}

impl Directory<'_> {
    /// Returns the principal of a request, given its RSASSA-PKCS1-v1_5 signature with SHA-256.
    ///
    /// # Errors
    /// [`ClientKeyError`]. To audit the refusal, make the call as [`Principal::Rejected`].
    pub fn authenticate_client_key(
        &self,
        id: ClientKeyId,
        message: &[u8],
        signature: &[u8],
    ) -> Result<Principal, ClientKeyError> {
        let key = match self.caches.records.client_key(id) {
            Ok(Some(key)) => key,
            Ok(None) if self.ports.control.freshness() == Freshness::Fresh => {
                return Err(ClientKeyError::Unknown);
            }
            Ok(None) | Err(_) => return Err(ClientKeyError::Unverifiable),
        };
        if !key.verifies(message, signature) {
            return Err(ClientKeyError::Mismatch);
        }
        let ClientKey { not_before_ms, not_after_ms, .. } = key.record;
        if !(not_before_ms.saturating_sub(CLOCK_LEEWAY_MS)..not_after_ms).contains(&self.unix_ms())
        {
            return Err(ClientKeyError::NotValidNow);
        }
        Ok(Principal::ClientKey(ClientSigned(key)))
    }
}

fn check_password(password: &str) -> Result<(), &'static str> {
    let classes = [
        u8::is_ascii_digit,
        u8::is_ascii_lowercase,
        u8::is_ascii_uppercase,
        u8::is_ascii_punctuation,
    ];
    let bytes = password.as_bytes();
    let is_valid = (8..=64).contains(&bytes.len())
        && bytes.iter().all(u8::is_ascii_graphic)
        && classes.iter().filter(|class| bytes.iter().any(class)).count() >= 2;
    is_valid.then_some(()).ok_or(
        "give 8 to 64 printable ASCII characters without spaces, from at least two of digits, \
         lower case, upper case and symbols",
    )
}

fn validity(request: &v1::CreateClientKeyRequest, now_ms: UnixMs) -> Result<[UnixMs; 2], Invalid> {
    let given = |ms| Some(ms).filter(|ms| *ms != 0);
    let start = given(request.not_before_unix_ms).unwrap_or(now_ms);
    let end = given(request.not_after_unix_ms).unwrap_or(start.saturating_add(LIFETIME_DEFAULT_MS));
    if end <= start.max(now_ms) || end - now_ms > LIFETIME_MAX_MS {
        let range = "a client key must expire after it becomes valid, and within the next 30 years";
        let problem = format!("the expiry is {}; {range}", Utc(end));
        return Err(Invalid::Text { field: "not_after_unix_ms", problem });
    }
    Ok([start, end])
}

fn shown(key: ClientKey) -> v1::ClientKey {
    v1::ClientKey {
        client_key_id: key.id.to_string(),
        access_point: key.access_point.to_string(),
        public_key_der: key.public_key.into(),
        created_by: key.created_by.to_string(),
        created_unix_ms: key.created_ms,
        not_before_unix_ms: key.not_before_ms,
        not_after_unix_ms: key.not_after_ms,
    }
}
