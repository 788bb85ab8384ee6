//! Creates, revokes and lists the secret ids of AppRoles.

use prost::Message as _;
use twinkeep_core::credential::CredentialRefusal;
use twinkeep_core::id::{Accessor, TokenId};
use twinkeep_core::login::{LoginChange, Method, RoleKey, SecretId};
use twinkeep_core::network::Cidr;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::people;
use twinkeep_core::record::Record as _;
use twinkeep_pipeline::change::Effect;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::state::page::{self, Row, records_after};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{LIST_MAX, Logins, check_may_name_callers, description, random_uuid, strings};
use crate::handlers::convert::durability;
use crate::maintenance::material::random_id;

fn shown(secret: &SecretId) -> v1::SecretId {
    v1::SecretId {
        accessor: secret.key.1.to_string(),
        created_unix_ms: secret.created_ms,
        expires_unix_ms: secret.expires_ms.unwrap_or(0),
        uses_left: secret.uses_left,
        cidrs: strings(&secret.cidrs),
        description: secret.description.as_str().to_owned(),
    }
}

/// Returns a secret id's limit, which cannot exceed its role's. 0 means that there is none.
fn within(field: &'static str, wanted: u32, of_role: u32) -> Result<Option<u32>, Invalid> {
    if of_role != 0 && wanted > of_role {
        return Err(Invalid::Text { field, problem: format!("the role allows at most {of_role}") });
    }
    Ok([wanted, of_role].into_iter().find(|limit| *limit != 0))
}

/// Refuses a secret id's range that fits none of the role's. A login must match both.
fn check_ranges(
    wanted: &[Cidr],
    of_role: &[Cidr],
    fits: fn(Cidr, Cidr) -> bool,
    setting: &str,
) -> Result<(), Invalid> {
    let is_outside = |one: &&Cidr| !of_role.iter().any(|range| fits(*range, **one));
    let Some(one) = wanted.iter().find(is_outside).filter(|_| !of_role.is_empty()) else {
        return Ok(());
    };
    let problem = format!(
        "{one} is not inside the role's {setting}; choose a range inside {}",
        strings(of_role).join(" or ")
    );
    Err(Invalid::Text { field: "cidrs", problem })
}

impl Logins {
    /// Finds a secret id by its accessor or its text.
    fn secret_id(
        &self,
        call: &AdmittedCall,
        key: &RoleKey,
        accessor: &str,
        text: &str,
    ) -> Result<SecretId, CallError> {
        let role = self.role(key)?;
        let accessor = match (accessor, text) {
            (_, "") => field::parse("accessor", accessor)?,
            ("", _) => self.key(call)?.accessor(role.id, text),
            _ => {
                return Err(Invalid::Both {
                    one: "accessor",
                    other: "secret_id",
                    hint: "give one of them",
                }
                .into());
            }
        };
        let secret = SecretId::load(&*self.ports.control.view(), &(role.key, accessor))?;
        secret.ok_or_else(|| Refusal::from(CredentialRefusal::NoSecretId).into())
    }
}

impl Handle<op::CreateSecretId> for Logins {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::CreateSecretIdRequest,
    ) -> Result<v1::CreateSecretIdResponse, CallError> {
        let secret_id = match request.secret_id.trim() {
            _ if request.secret_id.is_empty() => random_uuid()?,
            text if (16..=256).contains(&text.len()) && !text.contains(char::is_control) => {
                text.to_owned()
            }
            _ => {
                let problem = "give 16 to 256 characters on one line, or none to generate a \
                               secret id"
                    .to_owned();
                return Err(Invalid::Text { field: "secret_id", problem }.into());
            }
        };
        let key = self.role_key(call, request.role.as_ref())?;
        let (id, created_ms) = (TokenId::from_bytes(random_id()?), self.ports.clock.unix_ms());
        let command = || {
            let (expected, role) = (self.revision(&key)?, self.role(&key)?);
            if role.settings.caller != *call.caller() {
                check_may_name_callers(call)?;
            }
            let Method::AppRole(app) = role.settings.method else {
                return Err(Invalid::Text {
                    field: "role",
                    problem: "it accepts JWTs, and has no secret ids".to_owned(),
                }
                .into());
            };
            let ttl_s = within("ttl_s", request.ttl_s, app.secret_ttl_s)?;
            let cidrs: Vec<Cidr> = field::list("cidrs", &request.cidrs, LIST_MAX)?;
            check_ranges(&cidrs, &app.secret_cidrs, Cidr::includes, "secret_id_cidrs")?;
            let of_tokens = &role.settings.token_cidrs;
            check_ranges(&cidrs, of_tokens, Cidr::overlaps, "token_cidrs")?;
            let secret = SecretId {
                key: (role.key, self.key(call)?.accessor(role.id, &secret_id)),
                id,
                created_ms,
                expires_ms: ttl_s.map(|seconds| created_ms + u64::from(seconds) * 1000),
                uses_left: within("uses", request.uses, app.secret_uses)?,
                cidrs,
                description: description(&request.description)?,
                needed_ms: 0,
                created_by: people::are_stored(call.records().cluster_version()?)
                    .then(|| call.caller().clone()),
            };
            Ok(LoginChange::AddSecret(secret, expected).into())
        };
        let (_, reached) = self.changes.propose_on_latest(call, None, &command).await?;
        let details = Some(shown(&self.secret_id(call, &key, "", &secret_id)?));
        let pending_node_ids = self.changes.visible(call, reached).await?;
        Ok(v1::CreateSecretIdResponse {
            secret_id,
            details,
            pending_node_ids,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::RevokeSecretId> for Logins {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RevokeSecretIdRequest,
    ) -> Result<v1::RevokeSecretIdResponse, CallError> {
        let (key, token) =
            (self.role_key(call, request.role.as_ref())?, self.changes.token(call, request)?);
        let command = || {
            let expected = self.revision(&key)?;
            let secret = self.secret_id(call, &key, &request.accessor, &request.secret_id)?;
            if request.accessor.is_empty() {
                call.audit_record()
                    .describe_change(|fields| fields.detail("secret-id", secret.key.1));
            }
            Ok(LoginChange::RevokeSecret(secret.key, expected).into())
        };
        let (_, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere_for_all_keys(call, reached).await?;
        Ok(v1::RevokeSecretIdResponse {
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::ListSecretIds> for Logins {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListSecretIdsRequest,
    ) -> Result<v1::ListSecretIdsResponse, CallError> {
        let (size, after) = (
            field::page_size(request.page_size)?,
            field::optional("page_token", &request.page_token)?,
        );
        let key = self.role(&self.role_key(call, request.role.as_ref())?)?.key;
        if !request.accessor.is_empty() || !request.secret_id.is_empty() {
            let secret_ids =
                vec![shown(&self.secret_id(call, &key, &request.accessor, &request.secret_id)?)];
            return Ok(v1::ListSecretIdsResponse { secret_ids, ..Default::default() });
        }
        let chunk = |after: Option<Accessor>, limit: usize| -> Result<Vec<_>, CallError> {
            let after = after.map(|accessor| (key.clone(), accessor));
            let all: Vec<SecretId> = records_after(
                &*self.ports.control.view(),
                &SecretId::prefix(&key),
                after.as_ref(),
                limit,
            )?;
            Ok(all.iter().map(|secret| (secret.key.1, Row::Shown(shown(secret)))).collect())
        };
        let page = page::scan(after, size, None, v1::SecretId::encoded_len, chunk).await?;
        Ok(v1::ListSecretIdsResponse {
            secret_ids: page.shown,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}
