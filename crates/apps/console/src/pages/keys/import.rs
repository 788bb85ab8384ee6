//! Importing key material. The console encrypts it to a single-use wrapping key and keeps no copy.

use std::time::Duration;

use twinkeep_client::v1::{self, ErrorReason, InstanceType, KeySpec, KeyUsage};
use twinkeep_core::access::Permission as P;
use twinkeep_envelope::SecretBytes;

use super::{href, load, spec_name, usage_name};
use crate::formats::key_material;
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done};
use crate::view::{Action, Block, Card, Choice, Field, Form, Kind, Page, Tone, date, url};

/// The node or its HSM first generates an RSA-4096 key.
const IMPORT_TIME_MAX: Duration = Duration::from_secs(120);
const SYMMETRIC: [KeySpec; 8] = {
    use KeySpec as S;
    [S::Aes256, S::Aes192, S::Aes128, S::Aes256Gcm, S::Hmac256, S::Hmac384, S::Hmac512, S::Hmac224]
};

/// Imports into the query's `key`, or else creates a key in its `instance`.
pub(crate) async fn import(r: &Request<'_>) -> Result<Reply> {
    if r.query.has("key") { into_key(r).await } else { as_new_key(r).await }
}

fn material_field() -> Field {
    Field::new(Kind::File, "file", t!("operations-material"))
        .hint(t!("operations-material-hint"))
        .reasons(&[ErrorReason::IncorrectKeyMaterial])
        .required()
}

fn expiry_field() -> Field {
    Field::new(Kind::Date, "expires", t!("expires"))
        .hint(t!("operations-material-expiry-hint"))
        .aliases(&["material_expires_unix_ms"])
}

async fn as_new_key(r: &Request<'_>) -> Result<Reply> {
    let instance = Directory::load(r).await?.target(r);
    r.require(P::ImportKey, On::Instance(&instance.instance_id))?;
    if instance.r#type() == InstanceType::External {
        let cards = vec![Card::bare([Block::note(Tone::Info, t!("operations-import-external"))])];
        return Ok(Page { cards, ..Page::new(t!("operations-import"), "") }.into());
    }
    let specs = SYMMETRIC.map(|spec| Choice::new(spec as i32, spec_name(spec)));
    let specs = [Choice::new("", t!("operations-spec-detected"))].into_iter().chain(specs);
    let usages = [KeyUsage::EncryptDecrypt, KeyUsage::SignVerify, KeyUsage::KeyAgreement]
        .map(|usage| Choice::new(usage as i32, usage_name(usage)));
    let usages = [Choice::new("", t!("operations-usage-default"))].into_iter().chain(usages);
    let back = Action::link(t!("keys"), url("keys", &[("instance", &instance.instance_id)]));
    let form = Form::new(
        t!("operations-import"),
        t!("operations-import-summary", instance = instance.name),
        &back,
    )
    .with([
        material_field(),
        Field::select("spec", t!("operations-spec"), specs),
        Field::select("usage", t!("operations-usage"), usages).hint(t!("operations-usage-hint")),
        Field::text("alias", t!("connect-alias"))
            .hint(t!("connect-alias-hint"))
            .reasons(&[ErrorReason::AlreadyExists]),
        Field::text("description", t!("description")),
    ])
    .with((instance.r#type() != InstanceType::Hardware).then(expiry_field));
    let action = async {
        let setup = v1::KeySetup { alias: super::edit::alias(r), ..Default::default() };
        let request = v1::ImportKeyRequest {
            instance_id: instance.instance_id.clone(),
            spec: r.form.variant("spec")?,
            usage: r.form.variant("usage")?,
            description: r.form.text("description"),
            material_expires_unix_ms: r.form.unix_ms("expires")?,
            setup: r.form.has("alias").then_some(setup),
            ..Default::default()
        };
        send(r, request.spec(), request).await
    };
    form.run(r, action).await
}

async fn into_key(r: &Request<'_>) -> Result<Reply> {
    let (key, back) = load(r).await?;
    let new_version = r.query.has("rotate");
    // Of several versions, only the service knows which one the material belongs to.
    let is_single = key.imported_materials.is_empty() && !new_version;
    let expires_ms = if is_single { key.material_expires_unix_ms } else { 0 };
    let form = if new_version {
        Form::new(t!("keys-rotate-key"), t!("operations-rotate-summary"), &back)
    } else {
        Form::new(t!("operations-reimport"), t!("operations-reimport-summary"), &back)
    };
    let form = form.with([material_field(), expiry_field().value(date(expires_ms)).tracked()]);
    let action = async {
        let mut request = v1::ImportKeyRequest {
            instance_id: key.instance_id.clone(),
            key_id: key.key_id.clone(),
            material_expires_unix_ms: expires_ms,
            keep_expiry: !r.form.is_edited("expires"),
            new_version,
            ..Default::default()
        };
        if r.form.is_edited("expires") {
            request.material_expires_unix_ms = r.form.unix_ms("expires")?;
        }
        send(r, key.spec(), request).await
    };
    form.run(r, action).await
}

async fn send(r: &Request<'_>, spec: KeySpec, mut request: v1::ImportKeyRequest) -> Result<Reply> {
    let bytes = SecretBytes::from_vec(r.form.bytes("file")?);
    let is_text = key_material::is_text(&bytes);
    let (spec, material) = key_material::check(bytes, spec_name(spec).parse().ok(), "the spec")
        .map_err(|error| Problem::field("file", error))?;
    if is_text && !spec.is_asymmetric() {
        return Err(Problem::field("file", t!("operations-material-is-text")));
    }
    if request.key_id.is_empty() {
        request.set_spec(KeySpec::from_str_name(&format!("KEY_SPEC_{spec}")).unwrap_or_default());
    }
    let client = r.client.with_deadline(IMPORT_TIME_MAX);
    let begin = v1::BeginImportRequest {
        instance_id: request.instance_id.clone(),
        key_id: request.key_id.clone(),
        ..Default::default()
    };
    let begun = client.begin_import(begin).await?;
    key_material::wrap_into(&mut request, material, begun).map_err(Problem::unavailable)?;
    let rotates = request.new_version;
    let imported = client.import_key(request).await;
    if let Some(id) = imported.as_ref().err().and_then(twinkeep_client::Error::approval_id) {
        // The next submission would wrap the material differently, so this request is useless.
        let withdraw = v1::RejectChangeRequest { approval_id: id.to_owned(), ..Default::default() };
        client.reject_change(withdraw).await?;
        return Err(Problem::field("", t!("approvals-import")));
    }
    let key = imported?.key.unwrap_or_default();
    let next = href("view", &key);
    if rotates {
        let (key_id, expected_revision) = (key.key_id, key.revision);
        client
            .rotate_key(v1::RotateKeyRequest { key_id, expected_revision, ..Default::default() })
            .await?;
    }
    done(&next, if rotates { t!("keys-key-rotated") } else { t!("operations-imported") })
}
