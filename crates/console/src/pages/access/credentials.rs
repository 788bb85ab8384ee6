//! Certificates, tokens, AccessKeys and JWT issuers.

use twinkeep_client::v1::{self, CredentialType};
use twinkeep_core::access::Permission as P;

use super::{caller_field, page};
use crate::pages::PAGE_SIZE;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, revoked};
use crate::view::{
    Action, Block, Card, Cell, Field, Form, Kind, Page, Tone, date, row, time, url, words,
};

const LIST: &str = "access/credentials";
const LIFETIME_DAYS_MAX: u32 = 397;

pub(super) fn type_name(kind: CredentialType) -> String {
    match kind {
        CredentialType::Jwt => "JWT".to_owned(),
        CredentialType::AccessKey => "AccessKey".to_owned(),
        other => words(other.as_str_name(), "CREDENTIAL_TYPE_"),
    }
}

fn revocation(r: &Request<'_>, kind: CredentialType, id: &str, revoked_ms: u64) -> Cell {
    let permission = match kind {
        _ if revoked_ms > 0 => {
            return Cell::badge(Tone::Info, format!("Revoked {}", date(revoked_ms)));
        }
        CredentialType::Token => P::RevokeToken,
        CredentialType::AccessKey => P::RevokeAccessKey,
        _ => P::RevokeCertificate,
    };
    let href = url("access/revoke-credential", &[("type", &(kind as i32).to_string()), ("id", id)]);
    Cell::Actions(vec![r.action("Revoke", href, permission, On::Cluster).danger()])
}

async fn issued(r: &Request<'_>) -> Result<Vec<Block>> {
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
            Cell::name(&one.caller, &one.id, ""),
            type_name(one.r#type()),
            &one.description,
            time(one.expires_unix_ms),
            revocation(r, one.r#type(), &one.id, one.revoked_unix_ms)
        ]
    };
    let table = Block::table(
        &["Caller", "Type", "Description", "Expires", "Actions"],
        found.credentials.iter().map(line),
    );
    Ok(vec![
        table.or_empty(
            "No certificates or tokens",
            "Create a credential for each person and application.",
        ),
        r.pager(LIST, &["caller"], &found.next_page_token),
    ])
}

async fn access_keys(r: &Request<'_>) -> Result<Vec<Block>> {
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
            Cell::name(&one.caller, &one.access_key_id, ""),
            date(one.created_unix_ms),
            revocation(r, CredentialType::AccessKey, &one.access_key_id, one.revoked_unix_ms)
        ]
    };
    Ok(vec![
        Block::table(&["Caller", "Created", "Actions"], found.access_keys.iter().map(line))
            .or_empty("No AccessKeys", "Create one for Alibaba Cloud SDKs or the XKS proxy."),
    ])
}

/// Shows each rule's caller, with all of its conditions below it.
fn rules(all: &[v1::JwtRule]) -> Cell {
    let mut lines = Vec::new();
    for rule in all {
        lines.push(rule.caller.clone());
        for (index, claim) in rule.claims.iter().enumerate() {
            let word = if index == 0 { "if" } else { "and" };
            lines.push(format!("  {word} {}={}", claim.name, claim.pattern));
        }
    }
    let summary = if all.len() == 1 { "1 rule".to_owned() } else { format!("{} rules", all.len()) };
    Cell::Details(summary, lines.join("\n"))
}

async fn issuers(r: &Request<'_>) -> Result<Vec<Block>> {
    r.require(P::ListJwtIssuers, On::Cluster)?;
    let found = r.client.list_jwt_issuers(Default::default()).await?;
    let rows = found.issuers.into_iter().map(|one| {
        row![Cell::name(&one.name, &one.issuer, ""), Cell::Chips(one.audiences), rules(&one.rules)]
    });
    Ok(vec![Block::table(&["Issuer", "Audiences", "Rules"], rows).or_empty(
        "No JWT issuers",
        "Trust Kubernetes or an OIDC provider with `twinkeep access put-jwt-issuer`.",
    )])
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let (issued, access_keys, issuers) = tokio::join!(issued(r), access_keys(r), issuers(r));
    let cards = vec![
        Form::filter(r, [Field::text("caller", "Caller")]).above(r, issued),
        Card::loaded("AccessKeys", access_keys).half(),
        Card::loaded("JWT issuers", issuers).half(),
    ];
    Ok(page(
        r,
        LIST,
        Some(r.action(
            "Create credential",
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
        _ => Err(Problem::field(field, format!("Enter 1 to {LIFETIME_DAYS_MAX}."))),
    };
    let (mut blocks, defaults, pending) = match r.form.raw("type") {
        "access-key" => {
            let created = r
                .client
                .create_access_key(v1::CreateAccessKeyRequest { caller, ..Default::default() })
                .await?;
            let blocks = vec![
                Block::Code("AccessKey ID", created.access_key.unwrap_or_default().access_key_id),
                Block::Code("AccessKey secret", created.secret_access_key),
            ];
            (blocks, created.default_instance_ids, created.pending_node_ids)
        }
        "certificate" => {
            let (csr_pem, lifetime_s) =
                (r.form.text_file("csr_pem")?, lifetime("certificate_days")?);
            let issued = r
                .client
                .issue_caller_certificate(v1::IssueCallerCertificateRequest {
                    caller,
                    csr_pem,
                    lifetime_s,
                    ..Default::default()
                })
                .await?;
            let blocks = vec![
                Block::Code("Certificate", issued.certificate_chain_pem),
                Block::Code("Endpoint CA", issued.endpoint_trust_pem),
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
                vec![Block::Code("Token", created.token)],
                created.default_instance_ids,
                created.pending_node_ids,
            )
        }
    };
    for node in pending {
        let text = format!("Node {node} may not accept the credential yet.");
        blocks.push(Block::note(Tone::Warn, text));
    }
    if !defaults.is_empty() {
        let text = format!("The caller's unqualified names resolve in {}.", defaults.join(", "));
        blocks.push(Block::note(Tone::Info, text));
    }
    Ok(blocks)
}

pub(crate) async fn create(r: &Request<'_>) -> Result<Reply> {
    let back = Action::link("Credentials", LIST);
    let form =
        Form::new("Create credential", "A credential has its caller's roles and policies.", &back)
            .with([
                caller_field(),
                Field::radios(
                    "type",
                    "Type",
                    &[
                        ("token", "Token"),
                        ("certificate", "Certificate"),
                        ("access-key", "AccessKey"),
                    ],
                ),
                Field::text("description", "Description").when("type", "token"),
                Field::new(Kind::Number, "token_days", "Validity in days")
                    .value(1)
                    .required()
                    .when("type", "token"),
                Field::new(Kind::File, "csr_pem", "Signing request")
                    .hint("PKCS#10 in PEM. The private key stays with the caller.")
                    .required()
                    .when("type", "certificate"),
                Field::new(Kind::Number, "certificate_days", "Validity in days")
                    .value(30)
                    .required()
                    .when("type", "certificate"),
            ]);
    let action = async {
        let cards = vec![Card::new("", issue(r).await?).narrow()];
        Ok(Page {
            cards,
            parent: Some(back),
            ..Page::new("Credential created", "Copy it now. It is not shown again.")
        }
        .into())
    };
    form.run(r, action).await
}

pub(crate) async fn revoke(r: &Request<'_>) -> Result<Reply> {
    let (id, kind) = (r.query.text("id"), CredentialType::try_from(r.query.variant("type")?));
    let warning = match kind {
        Ok(CredentialType::Certificate) => {
            "The certificate and its renewals stop working. This cannot be undone."
        }
        _ => "The credential stops working. This cannot be undone.",
    };
    let form =
        Form::new("Revoke credential", warning, &Action::link("Credentials", LIST)).confirm(&id);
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
            _ => return Err(Problem::not_found("type of credential")),
        };
        revoked(LIST, "The credential was revoked.", is_everywhere, &pending)
    };
    form.run(r, action).await
}
