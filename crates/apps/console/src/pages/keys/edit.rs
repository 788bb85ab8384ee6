//! Creating keys, and changing their metadata and aliases.

use twinkeep_client::v1::{self, ErrorReason, InstanceType, KeySpec, KeyUsage};
use twinkeep_core::access::Permission as P;
use twinkeep_core::lifecycle::AliasName;
use twinkeep_core::tag::{TagKey, TagValue};

use super::{describe, href, is_rotatable, load, spec_name, usage_name};
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, changed, done};
use crate::view::{Action, Block, Choice, Field, Form, Kind, Tone, sentence, url};

/// Returns the key types that an instance can create.
async fn offers(r: &Request<'_>, instance: &v1::Instance) -> Result<Vec<(KeySpec, KeyUsage)>> {
    use KeySpec as S;
    Ok(match instance.r#type() {
        InstanceType::External => vec![(S::Aes256, KeyUsage::EncryptDecrypt)],
        InstanceType::Hardware if r.may(P::DescribeHsm, On::Instance(&instance.instance_id)) => {
            let request = v1::DescribeHsmRequest {
                instance_id: instance.instance_id.clone(),
                ..Default::default()
            };
            let cluster = r.client.describe_hsm(request).await?.cluster;
            let cluster =
                cluster.ok_or_else(|| Problem::field("", t!("keys-instance-not-enabled")))?;
            cluster.offers.iter().map(|offer| (offer.spec(), offer.usage())).collect()
        }
        _ => {
            let encryption = [S::Aes256, S::Aes256Gcm, S::Rsa2048, S::Rsa3072, S::Rsa4096];
            let signing = [
                S::EcP256,
                S::EcP384,
                S::EcP521,
                S::EcP256k1,
                S::Ed25519,
                S::Rsa2048,
                S::Rsa3072,
                S::Rsa4096,
                S::MlDsa44,
                S::MlDsa65,
                S::MlDsa87,
            ];
            [
                &encryption.map(|spec| (spec, KeyUsage::EncryptDecrypt))[..],
                &signing.map(|spec| (spec, KeyUsage::SignVerify)),
                &[S::Hmac256, S::Hmac384, S::Hmac512, S::Hmac224]
                    .map(|spec| (spec, KeyUsage::GenerateVerifyMac)),
                &[S::EcP256, S::EcP384, S::EcP521].map(|spec| (spec, KeyUsage::KeyAgreement)),
                &[S::MlKem512, S::MlKem768, S::MlKem1024]
                    .map(|spec| (spec, KeyUsage::EncapsulateDecapsulate)),
            ]
            .concat()
        }
    })
}

fn material_field() -> Field {
    let choices = [
        ("generated", t!("keys-generated-by-cluster")),
        ("transit", t!("keys-material-transit")),
        ("imported", t!("keys-material-imported")),
    ];
    Field::radios("material", t!("keys-key-material"), &choices).aliases(&["await_import", "setup"])
}

fn alias_field() -> Field {
    Field::text("alias", t!("keys-alias"))
        .hint(t!("keys-alias-hint"))
        .reasons(&[ErrorReason::AlreadyExists])
}

pub(crate) fn alias(r: &Request<'_>) -> String {
    let typed = r.form.text("alias");
    format!("alias/{}", typed.strip_prefix("alias/").unwrap_or(&typed))
}

async fn add_alias(r: &Request<'_>, key: &v1::Key) -> Result<Vec<v1::PendingZone>> {
    let created = r
        .client
        .create_alias(v1::CreateAliasRequest {
            alias: alias(r),
            key_id: key.key_id.clone(),
            ..Default::default()
        })
        .await?;
    Ok(created.pending_in)
}

pub(crate) async fn create(r: &Request<'_>) -> Result<Reply> {
    let instance = Directory::load(r).await?.target(r);
    let offers = offers(r, &instance).await?;
    let usages: std::collections::BTreeSet<_> = offers.iter().map(|(_, usage)| *usage).collect();
    let spec = |(spec, usage): &(KeySpec, KeyUsage)| {
        Choice::new(*spec as i32, spec_name(*spec)).when(&[("usage", &(*usage as i32).to_string())])
    };
    let external = Field::text("external_key_id", t!("keys-external-key-id"))
        .hint(t!("keys-external-hint"))
        .required();
    let external = external.reasons(&[
        ErrorReason::ExternalKeyNotFound,
        ErrorReason::ExternalKeyDisabled,
        ErrorReason::ExternalKeyUnsuitable,
        ErrorReason::AlreadyExists,
    ]);
    let is_software =
        matches!(instance.r#type(), InstanceType::Software | InstanceType::Unspecified);
    let back = Action::link(t!("keys"), url("keys", &[("instance", &instance.instance_id)]));
    let form =
        Form::new(t!("keys-create-key"), t!("keys-create-summary", name = instance.name), &back)
            .with([
                Field::select(
                    "usage",
                    t!("keys-usage"),
                    usages.into_iter().map(|usage| Choice::new(usage as i32, usage_name(usage))),
                )
                .required(),
                Field::select("spec", t!("keys-spec"), offers.iter().map(spec)).required(),
            ])
            .with((instance.r#type() == InstanceType::External).then_some(external))
            .with(is_software.then(material_field))
            .with([alias_field(), Field::new(Kind::Area, "description", t!("description"))]);
    let action = async {
        // A key takes a week to delete, so a bad alias must be noticed first.
        if r.form.has("alias") {
            alias(r)
                .parse::<AliasName>()
                .map_err(|error| Problem::field("alias", format!("alias: {error}")))?;
            if describe(r, format!("{}/{}", instance.instance_id, alias(r))).await.is_ok() {
                return Err(Problem::field("alias", t!("keys-alias-taken")));
            }
        }
        let request = v1::CreateKeyRequest {
            instance_id: instance.instance_id.clone(),
            spec: r.form.variant("spec")?,
            usage: r.form.variant("usage")?,
            description: r.form.text("description"),
            external_key_id: r.form.text("external_key_id"),
            await_import: r.form.raw("material") == "imported",
            setup: (r.form.raw("material") == "transit").then(|| v1::KeySetup {
                transit: Some(v1::Transit::default()),
                ..Default::default()
            }),
            ..Default::default()
        };
        let client = r.client.with_deadline(std::time::Duration::from_secs(60));
        let key = client.create_key(request).await?.key.unwrap_or_default();
        if r.form.has("alias")
            && let Err(problem) = add_alias(r, &key).await
        {
            let text = t!("keys-created-unnamed", problem = sentence(&problem.message));
            return Ok(Reply::Done(href("view", &key), Box::new(Block::note(Tone::Warn, text))));
        }
        done(&href("view", &key), t!("keys-key-created"))
    };
    form.run(r, action).await
}

pub(super) fn check_tags(tags: &[v1::Tag]) -> Result<()> {
    for tag in tags {
        let invalid =
            |error: &dyn std::fmt::Display| Problem::field("tags", format!("tags: {error}"));
        tag.key.parse::<TagKey>().map_err(|error| invalid(&error))?;
        tag.value.parse::<TagValue>().map_err(|error| invalid(&error))?;
    }
    Ok(())
}

fn min_version_fields(key: &v1::Key) -> [Field; 2] {
    [
        Field::new(Kind::Number, "min_decryption_version", t!("keys-minimum-decryption-version"))
            .hint(t!("keys-min-decryption-hint"))
            .nonzero(key.min_decryption_version)
            .tracked(),
        Field::new(Kind::Number, "min_encryption_version", t!("keys-minimum-encryption-version"))
            .hint(t!("keys-min-encryption-hint"))
            .nonzero(key.min_encryption_version)
            .tracked(),
    ]
}

/// The field for the grace period of a key or an instance.
pub(crate) fn grace_field(when_stale: Option<v1::WhenStale>) -> Field {
    let seconds = match when_stale.and_then(|when_stale| when_stale.choice) {
        Some(v1::when_stale::Choice::GraceS(seconds)) => seconds.to_string(),
        Some(v1::when_stale::Choice::FailClosed(_)) => "0".to_owned(),
        None => String::new(),
    };
    Field::new(Kind::Number, "grace_s", t!("keys-grace-period"))
        .hint(t!("keys-grace-hint"))
        .value(seconds)
        .tracked()
        .aliases(&["when_stale.grace_s"])
}

/// Reads [`grace_field`].
pub(crate) fn chosen_grace(r: &Request<'_>) -> Result<Option<v1::WhenStale>> {
    let choice = match r.form.count("grace_s")? {
        _ if r.form.text("grace_s").is_empty() => return Ok(None),
        0 => v1::when_stale::Choice::FailClosed(v1::FailClosed {}),
        seconds => v1::when_stale::Choice::GraceS(seconds),
    };
    Ok(Some(v1::WhenStale { choice: Some(choice) }))
}

pub(crate) async fn edit(r: &Request<'_>) -> Result<Reply> {
    let (key, back) = load(r).await?;
    let period = Field::new(Kind::Number, "period_days", t!("keys-rotation-period-in-days"))
        .hint(t!("keys-period-hint"));
    let form = Form::new(t!("keys-save-key"), t!("keys-edit-summary"), &back)
        .titled(t!("keys-edit-key"))
        .with([
            Field::new(Kind::Area, "description", t!("description"))
                .value(&key.description)
                .tracked(),
            Field::tags(&key.tags),
        ])
        .with(is_rotatable(&key).then(|| period.nonzero(key.rotation_period_days).tracked()))
        .with(min_version_fields(&key).into_iter().filter(|_| key.transit.is_some()))
        .with([grace_field(key.when_stale)])
        .with([Field::check("protected", t!("keys-deletion-protection"), key.deletion_protection)
            .tracked()]);
    let action = async {
        let (id, (tags, tag_keys)) = (|| key.key_id.clone(), r.form.tag_changes());
        if r.form.is_edited("description") {
            r.client
                .update_key_description(v1::UpdateKeyDescriptionRequest {
                    key_id: id(),
                    description: r.form.text("description"),
                    ..Default::default()
                })
                .await?;
        }
        // A mistyped replacement must not remove a tag that a policy depends on.
        check_tags(&tags)?;
        // A node that has the later change has the earlier one too.
        let mut pending = Vec::new();
        if !tag_keys.is_empty() {
            let request = v1::UntagKeyRequest { key_id: id(), tag_keys, ..Default::default() };
            pending = r.client.untag_key(request).await?.pending_in;
        }
        if !tags.is_empty() {
            let request = v1::TagKeyRequest { key_id: id(), tags, ..Default::default() };
            pending = r.client.tag_key(request).await?.pending_in;
        }
        if r.form.is_edited("period_days") {
            r.client
                .update_rotation_policy(v1::UpdateRotationPolicyRequest {
                    key_id: id(),
                    period_days: r.form.count("period_days")?,
                    ..Default::default()
                })
                .await?;
        }
        let edited = |name| r.form.is_edited(name).then(|| r.form.count(name)).transpose();
        let request = v1::SetMinKeyVersionsRequest {
            key_id: id(),
            min_decryption_version: edited("min_decryption_version")?,
            min_encryption_version: edited("min_encryption_version")?,
            ..Default::default()
        };
        if request.min_decryption_version.or(request.min_encryption_version).is_some() {
            pending = r.client.set_min_key_versions(request).await?.pending_in;
        }
        if r.form.is_edited("grace_s") {
            let request = v1::SetKeyGracePeriodRequest {
                key_id: id(),
                when_stale: chosen_grace(r)?,
                ..Default::default()
            };
            pending.extend(r.client.set_key_grace_period(request).await?.pending_in);
        }
        if r.form.is_edited("protected") {
            r.client
                .set_deletion_protection(v1::SetDeletionProtectionRequest {
                    key_id: id(),
                    enabled: r.form.has("protected"),
                    ..Default::default()
                })
                .await?;
        }
        changed(&back.href, t!("keys-key-saved"), &pending)
    };
    form.run(r, action).await
}

pub(crate) async fn create_alias(r: &Request<'_>) -> Result<Reply> {
    let (key, back) = load(r).await?;
    let action = async {
        let pending = add_alias(r, &key).await?;
        changed(&back.href, t!("keys-alias-added"), &pending)
    };
    Form::new(t!("keys-add-alias"), t!("keys-add-alias-summary"), &back)
        .with([alias_field().required()])
        .run(r, action)
        .await
}

pub(crate) async fn delete_alias(r: &Request<'_>) -> Result<Reply> {
    let (key, back) = load(r).await?;
    let alias = key
        .aliases
        .iter()
        .find(|alias| *alias == r.query.raw("alias"))
        .ok_or_else(|| Problem::not_found(t!("keys-noun-alias")))?;
    let action = async {
        let deleted = r
            .client
            .delete_alias(v1::DeleteAliasRequest {
                alias: format!("{}/{alias}", key.instance_id),
                ..Default::default()
            })
            .await?;
        changed(&back.href, t!("keys-alias-removed"), &deleted.pending_in)
    };
    Form::new(t!("keys-remove-alias"), t!("keys-remove-alias-summary"), &back)
        .confirm(alias)
        .run(r, action)
        .await
}

pub(crate) async fn forget_alias(r: &Request<'_>) -> Result<Reply> {
    let (key, back) = load(r).await?;
    let alias = key.former_aliases.iter().find(|alias| *alias == r.query.raw("alias"));
    let alias = alias.ok_or_else(|| Problem::not_found(t!("keys-noun-alias")))?;
    let action = async {
        let request = v1::ForgetAliasRequest {
            key_id: key.key_id.clone(),
            alias: alias.clone(),
            ..Default::default()
        };
        changed(
            &back.href,
            t!("keys-alias-removed"),
            &r.client.forget_alias(request).await?.pending_in,
        )
    };
    Form::new(t!("keys-forget-alias"), t!("keys-forget-alias-summary"), &back)
        .confirm(alias)
        .run(r, action)
        .await
}
