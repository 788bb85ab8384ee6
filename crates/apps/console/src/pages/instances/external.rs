//! The XKS proxy of an external instance.

use twinkeep_client::v1::{self, ErrorReason as Reason};
use twinkeep_core::access::Permission as P;
use twinkeep_xks::ConfigFile;
use zeroize::Zeroizing;

use super::errors::plain;
use crate::problem::{Problem, Result};
use crate::request::{On, Request};
use crate::view::{Block, Cell, Choice, Field, Kind, Tone, facts, row};

const UNREACHED: &[Reason] = &[
    Reason::ExternalProxyUnavailable,
    Reason::ExternalProxyTimeout,
    Reason::ExternalProxyNotAllowed,
    Reason::NotFound,
];

async fn describe(
    r: &Request<'_>,
    instance: &v1::Instance,
) -> Result<v1::DescribeExternalResponse> {
    Ok(r.client
        .describe_external(v1::DescribeExternalRequest {
            instance_id: instance.instance_id.clone(),
            ..Default::default()
        })
        .await?)
}

async fn service_field(r: &Request<'_>, instance: &v1::Instance) -> Result<Field> {
    let field = |kind| {
        Field::new(kind, "endpoint_service", t!("xks-service-name")).hint(t!("xks-service-hint"))
    };
    if !r.may(P::DescribeNetwork, On::Cluster) {
        return Ok(field(Kind::Text));
    }
    let all = r.client.describe_network(Default::default()).await?.endpoint_services;
    let allowed = all.iter().filter(|one| one.allowed_instances.contains(&instance.instance_id));
    let choices: Vec<_> = allowed.map(|one| Choice::same(&one.name)).collect();
    if choices.is_empty() {
        let link = Choice::new("networks", t!("xks-open-networks"));
        return Ok(field(Kind::Unavailable).hint(t!("xks-no-service")).choices([link]));
    }
    Ok(field(Kind::Select).choices(choices))
}

pub(super) async fn fields(r: &Request<'_>, instance: &v1::Instance) -> Result<Vec<Field>> {
    let old = describe(r, instance).await?.proxy.unwrap_or_default();
    let route = if old.endpoint_service.is_empty() { "public" } else { "service" };
    let manual = |field: Field| field.when("method", "manual");
    let mutual = |field: Field| field.when("tls", "mutual");
    let mut fields = vec![
        Field::heading(t!("xks-manager")),
        Field::radios(
            "route",
            t!("xks-route"),
            &[("public", t!("xks-public")), ("service", t!("xks-service"))],
        )
        .value(route),
        Field::text("endpoint", t!("xks-domain"))
            .hint(t!("xks-domain-hint"))
            .value(old.endpoint)
            .when("route", "public")
            .reasons(UNREACHED),
        service_field(r, instance)
            .await?
            .value(old.endpoint_service)
            .required()
            .when("route", "service")
            .reasons(UNREACHED),
        Field::radios(
            "method",
            t!("xks-method"),
            &[("manual", t!("xks-manual")), ("file", t!("xks-upload"))],
        ),
        manual(
            Field::text("path", t!("xks-path"))
                .hint(t!("xks-path-hint"))
                .value(old.path)
                .reasons(&[Reason::ExternalProxyPathInvalid]),
        ),
        manual(Field::text("access_key_id", t!("xks-key-id")).value(old.access_key_id).required()),
        manual(
            Field::new(Kind::Password, "secret_access_key", t!("xks-key-secret"))
                .required()
                .reasons(&[Reason::ExternalProxyAuthenticationFailed]),
        ),
        Field::new(Kind::File, "config", t!("xks-file"))
            .hint(t!("xks-file-hint"))
            .required()
            .when("method", "file")
            .aliases(&["path", "access_key_id", "secret_access_key"])
            .reasons(&[
                Reason::ExternalProxyPathInvalid,
                Reason::ExternalProxyAuthenticationFailed,
            ]),
        Field::new(Kind::Number, "timeout_ms", t!("xks-timeout-ms"))
            .hint(t!("xks-timeout-hint"))
            .nonzero(old.timeout_ms),
        Field::heading("TLS"),
        Field::text("fingerprints", t!("xks-fingerprints"))
            .hint(t!("xks-fingerprints-hint"))
            .value(old.fingerprints.join(", "))
            .reasons(&[Reason::ExternalProxyTlsFailed]),
        Field::new(Kind::File, "ca_certificate_pem", t!("xks-ca")).hint(t!("xks-ca-hint")),
    ];
    if !old.ca_certificate_pem.is_empty() {
        fields.push(Field::check("keep_ca", t!("xks-keep-ca"), true));
    }
    let (has_certificate, certificate) = (
        !old.client_certificate_pem.is_empty(),
        Field::new(Kind::File, "client_certificate_pem", t!("xks-certificate")),
    );
    fields.extend([
        Field::radios(
            "tls",
            t!("xks-authentication"),
            &[("plain", t!("xks-plain")), ("mutual", t!("xks-mutual"))],
        )
        .value(if has_certificate { "mutual" } else { "plain" }),
        mutual(if has_certificate {
            certificate.hint(t!("instances-replace-hint"))
        } else {
            certificate.required()
        }),
        mutual(Field::new(Kind::File, "client_key_pem", t!("xks-private-key")).required()),
    ]);
    Ok(fields)
}

pub(super) async fn request(
    r: &Request<'_>,
    instance: &v1::Instance,
) -> Result<v1::ConnectExternalRequest> {
    let (form, old) = (&r.form, describe(r, instance).await?.proxy.unwrap_or_default());
    let file = match form.raw("method") {
        "file" => ConfigFile::parse(&Zeroizing::new(form.text_file("config")?))
            .map_err(|problem| Problem::field("config", problem))?,
        _ => ConfigFile::default(),
    };
    let uploaded_or = |name, stored| if form.has(name) { form.text_file(name) } else { Ok(stored) };
    let mut proxy = v1::ExternalProxy {
        path: file.path.unwrap_or_else(|| form.text("path")),
        access_key_id: file.access_key_id.unwrap_or_else(|| form.text("access_key_id")),
        fingerprints: if file.fingerprints.is_empty() {
            // OpenSSL prints `sha256 Fingerprint=…`.
            let words = form.list("fingerprints").into_iter();
            words.filter(|word| !word.eq_ignore_ascii_case("sha256")).collect()
        } else {
            file.fingerprints
        },
        ca_certificate_pem: uploaded_or(
            "ca_certificate_pem",
            if form.has("keep_ca") { old.ca_certificate_pem } else { String::new() },
        )?,
        timeout_ms: form.count("timeout_ms")?,
        ..Default::default()
    };
    match form.raw("route") {
        "service" => proxy.endpoint_service = form.text("endpoint_service"),
        _ => proxy.endpoint = file.endpoint.unwrap_or_else(|| form.text("endpoint")),
    }
    let mut client_key_pem = String::new();
    if form.raw("tls") == "mutual" {
        proxy.client_certificate_pem =
            uploaded_or("client_certificate_pem", old.client_certificate_pem)?;
        client_key_pem = form.text_file("client_key_pem")?;
    }
    Ok(v1::ConnectExternalRequest {
        instance_id: instance.instance_id.clone(),
        proxy: Some(proxy),
        secret_access_key: file
            .secret
            .map_or_else(|| form.text("secret_access_key"), |secret| secret.trim().to_owned()),
        client_key_pem,
        // The form shows the stored settings.
        replace: true,
        ..Default::default()
    })
}

pub(super) async fn status(r: &Request<'_>, instance: &v1::Instance) -> Result<Vec<Block>> {
    let v1::DescribeExternalResponse { proxy: Some(proxy), endpoints, .. } =
        describe(r, instance).await?
    else {
        return Ok(vec![Block::empty(t!("instances-not-connected"), t!("xks-next"))]);
    };
    let route = match proxy.endpoint.is_empty() {
        true => format!("{} {}", t!("xks-service"), proxy.endpoint_service),
        false => format!("{} {}", t!("xks-public"), proxy.endpoint),
    };
    let line = |one: &v1::ExternalEndpoint| match one.problem.is_empty() {
        true => {
            row![&one.endpoint, &one.zone, Cell::badge(Tone::Good, t!("xks-healthy")), &one.product]
        }
        false => row![
            &one.endpoint,
            &one.zone,
            Cell::badge(Tone::Bad, t!("xks-failing")),
            plain(&one.problem)
        ],
    };
    Ok(vec![
        facts![
            (t!("xks-route"), route),
            (t!("xks-path"), proxy.path),
            (t!("xks-key-id"), Cell::Id(proxy.access_key_id)),
            (t!("xks-mutual-tls"), Cell::on_off(!proxy.client_certificate_pem.is_empty())),
            (t!("xks-timeout"), format!("{} ms", proxy.timeout_ms)),
        ],
        Block::table(
            &[t!("endpoint"), t!("zone"), t!("status"), t!("details")],
            endpoints.iter().map(line),
        )
        .or_empty(t!("xks-disconnected"), t!("xks-disconnected-next")),
    ])
}
