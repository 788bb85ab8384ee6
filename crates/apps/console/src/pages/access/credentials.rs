//! Certificates, tokens and AccessKeys.

use twinkeep_client::v1::{self, CredentialType};
use twinkeep_core::access::Permission as P;

use super::{caller, caller_field, page};
use crate::pages::PAGE_SIZE;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, revoked};
use crate::view::{
    Action, Block, Card, Cell, Field, Form, Kind, Page, Tone, date, row, time, url, words,
};

const LIST: &str = "access/credentials";
const LIFETIME_DAYS_MAX: u32 = 397;

pub(super) fn type_name(kind: CredentialType) -> String {
    words(kind.as_str_name(), "CREDENTIAL_TYPE_")
}

fn revocation(r: &Request<'_>, kind: CredentialType, id: &str, revoked_ms: u64) -> Cell {
    let permission = match kind {
        _ if revoked_ms > 0 => {
            return Cell::badge(Tone::Info, t!("access-revoked-on", date = date(revoked_ms)));
        }
        CredentialType::Token => P::RevokeToken,
        CredentialType::AccessKey => P::RevokeAccessKey,
        _ => P::RevokeCertificate,
    };
    let href = url("access/revoke-credential", &[("type", &(kind as i32).to_string()), ("id", id)]);
    Cell::Actions(vec![r.action(t!("access-revoke"), href, permission, On::Cluster).danger()])
}

pub(super) async fn issued(r: &Request<'_>) -> Result<Vec<Block>> {
    r.require(P::ListCredentials, On::Cluster)?;
    let request = v1::ListCredentialsRequest {
        caller: r.query.text("caller"),
        page_size: PAGE_SIZE,
        page_token: r.query.text("page"),
        ..Default::default()
    };
    let found = r.client.list_credentials(request).await?;
    let line = |one: &v1::Credential| {
        row![
            caller::described(&one.caller, &one.id, ""),
            type_name(one.r#type()),
            if one.not_renewable { t!("access-not-renewable") } else { one.description.as_str() },
            time(one.expires_unix_ms),
            revocation(r, one.r#type(), &one.id, one.revoked_unix_ms)
        ]
    };
    let table = Block::table(
        &[t!("caller"), t!("type"), t!("description"), t!("expires"), t!("actions")],
        found.credentials.iter().map(line),
    );
    Ok(vec![
        table.or_empty(t!("access-no-credentials"), t!("access-no-credentials-next")),
        r.pager(LIST, &["caller"], &found.next_page_token),
    ])
}

pub(super) async fn access_keys(r: &Request<'_>) -> Result<Vec<Block>> {
    r.require(P::ListAccessKeys, On::Cluster)?;
    let found = r
        .client
        .list_access_keys(v1::ListAccessKeysRequest {
            caller: r.query.text("caller"),
            ..Default::default()
        })
        .await?;
    let line = |one: &v1::AccessKey| {
        row![
            caller::described(&one.caller, &one.access_key_id, ""),
            date(one.created_unix_ms),
            revocation(r, CredentialType::AccessKey, &one.access_key_id, one.revoked_unix_ms)
        ]
    };
    Ok(vec![
        Block::table(
            &[t!("caller"), t!("created"), t!("actions")],
            found.access_keys.iter().map(line),
        )
        .or_empty(t!("access-no-accesskeys"), t!("access-no-accesskeys-next")),
    ])
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let (issued, access_keys) = tokio::join!(issued(r), access_keys(r));
    let cards = vec![
        Form::filter(r, [Field::text("caller", t!("caller"))]).above(r, issued),
        Card::loaded(t!("access-accesskeys"), access_keys),
    ];
    Ok(page(
        r,
        LIST,
        Some(r.action(
            t!("access-create-credential"),
            "access/create-credential",
            P::CreateToken,
            On::Cluster,
        )),
        cards,
    ))
}

async fn issue(r: &Request<'_>) -> Result<Vec<Block>> {
    let caller = r.form.text("caller");
    let lifetime = |field| match r.form.count(field)? {
        days @ 1..=LIFETIME_DAYS_MAX => Ok(u64::from(days) * 86_400),
        _ => Err(Problem::field(field, t!("access-validity-range", max = LIFETIME_DAYS_MAX))),
    };
    let (mut blocks, defaults, pending) = match r.form.raw("type") {
        "access-key" => {
            let created = r
                .client
                .create_access_key(v1::CreateAccessKeyRequest { caller, ..Default::default() })
                .await?;
            let blocks = vec![
                Block::Code("AccessKey ID", created.access_key.unwrap_or_default().access_key_id),
                Block::Code(t!("access-accesskey-secret"), created.secret_access_key),
            ];
            (blocks, created.default_instance_ids, created.pending_node_ids)
        }
        "certificate" => {
            let (csr_pem, lifetime_s) =
                (r.form.text_file("csr_pem")?, lifetime("certificate_days")?);
            // Approvers and nodes of the previous release go by this field.
            let not_renewable = r.form.has("not_renewable")
                || !r.form.has("renewable")
                    && twinkeep_core::credential::is_final_by_default(lifetime_s);
            let issued = r
                .client
                .issue_caller_certificate(v1::IssueCallerCertificateRequest {
                    caller,
                    csr_pem,
                    lifetime_s,
                    not_renewable,
                    renewable: r.form.has("renewable"),
                    ..Default::default()
                })
                .await?;
            let blocks = vec![
                Block::Code(t!("access-certificate"), issued.certificate_chain_pem),
                Block::Code(t!("access-endpoint-ca"), issued.endpoint_trust_pem),
            ];
            (blocks, issued.default_instance_ids, Vec::new())
        }
        _ => {
            let (description, lifetime_s) = (r.form.text("description"), lifetime("token_days")?);
            let created = r
                .client
                .create_token(v1::CreateTokenRequest {
                    caller,
                    lifetime_s,
                    description,
                    ..Default::default()
                })
                .await?;
            (
                vec![Block::Code(t!("access-token"), created.token)],
                created.default_instance_ids,
                created.pending_node_ids,
            )
        }
    };
    for node in pending {
        let text = t!("access-credential-pending", node = node.to_string());
        blocks.push(Block::note(Tone::Warn, text));
    }
    if !defaults.is_empty() {
        let text = t!("access-credential-defaults", instances = defaults.join(", "));
        blocks.push(Block::note(Tone::Info, text));
    }
    Ok(blocks)
}

pub(crate) async fn create(r: &Request<'_>) -> Result<Reply> {
    let back = Action::link(t!("access-credentials"), LIST);
    let form = Form::new(t!("access-create-credential"), t!("access-credential-summary"), &back)
        .with([
            caller_field().value(r.query.text("for")),
            Field::radios(
                "type",
                t!("type"),
                &[
                    ("token", t!("access-token")),
                    ("certificate", t!("access-certificate")),
                    ("access-key", "AccessKey"),
                ],
            ),
            Field::text("description", t!("description")).when("type", "token"),
            Field::new(Kind::Number, "token_days", t!("access-validity-in-days"))
                .value(1)
                .required()
                .when("type", "token"),
            Field::new(Kind::File, "csr_pem", t!("access-signing-request"))
                .hint(t!("access-csr-hint"))
                .required()
                .when("type", "certificate"),
            Field::new(Kind::Number, "certificate_days", t!("access-validity-in-days"))
                .value(30)
                .required()
                .when("type", "certificate"),
            Field::check("not_renewable", t!("access-not-renewable"), false)
                .when("type", "certificate"),
            Field::check("renewable", t!("access-renewable"), false).when("type", "certificate"),
        ]);
    let action = async {
        let cards = vec![Card::new("", issue(r).await?).narrow()];
        Ok(Page {
            cards,
            parent: Some(back),
            ..Page::new(t!("access-credential-created"), t!("access-copy-now"))
        }
        .into())
    };
    form.run(r, action).await
}

pub(crate) async fn revoke(r: &Request<'_>) -> Result<Reply> {
    let (id, kind) = (r.query.text("id"), CredentialType::try_from(r.query.variant("type")?));
    let warning = match kind {
        Ok(CredentialType::Certificate) => {
            t!("access-revoke-certificate-summary")
        }
        _ => t!("access-revoke-credential-summary"),
    };
    let form = Form::new(
        t!("access-revoke-credential"),
        warning,
        &Action::link(t!("access-credentials"), LIST),
    )
    .confirm(&id);
    let action = async {
        let (is_everywhere, pending) = match kind {
            Ok(CredentialType::Token) => {
                let ended = r
                    .client
                    .revoke_token(v1::RevokeTokenRequest { token_id: id, ..Default::default() })
                    .await?;
                (ended.effective_everywhere, ended.pending_in)
            }
            Ok(CredentialType::AccessKey) => {
                let ended = r
                    .client
                    .revoke_access_key(v1::RevokeAccessKeyRequest {
                        access_key_id: id,
                        ..Default::default()
                    })
                    .await?;
                (ended.effective_everywhere, ended.pending_in)
            }
            Ok(CredentialType::Certificate) => {
                let ended = r
                    .client
                    .revoke_certificate(v1::RevokeCertificateRequest {
                        serial: id,
                        ..Default::default()
                    })
                    .await?;
                (ended.effective_everywhere, ended.pending_in)
            }
            _ => return Err(Problem::no_page()),
        };
        revoked(LIST, t!("access-credential-revoked"), is_everywhere, &pending)
    };
    form.run(r, action).await
}
