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
            let cluster = cluster.ok_or_else(|| {
                Problem::field("", "Enable the instance before you create keys in it.")
            })?;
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
                &[S::Hmac256, S::Hmac384, S::Hmac512]
                    .map(|spec| (spec, KeyUsage::GenerateVerifyMac)),
                &[S::EcP256, S::EcP384, S::EcP521].map(|spec| (spec, KeyUsage::KeyAgreement)),
                &[S::MlKem512, S::MlKem768, S::MlKem1024]
                    .map(|spec| (spec, KeyUsage::EncapsulateDecapsulate)),
            ]
            .concat()
        }
    })
}

fn alias_field() -> Field {
    Field::text("alias", "Alias")
        .hint("A name such as `alias/orders`: letters, digits, hyphens, underscores and slashes.")
        .reasons(&[ErrorReason::AlreadyExists])
}

fn alias(r: &Request<'_>) -> String {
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
    let instance = Directory::load(r).await?.selected(r);
    let offers = offers(r, &instance).await?;
    let usages: std::collections::BTreeSet<_> = offers.iter().map(|(_, usage)| *usage).collect();
    let spec = |(spec, usage): &(KeySpec, KeyUsage)| {
        Choice::new(*spec as i32, spec_name(*spec)).when(&[("usage", &(*usage as i32).to_string())])
    };
    let external = Field::text("external_key_id", "External key ID")
        .hint("An enabled AES-256 key of your key manager.")
        .required();
    let external = external.reasons(&[
        ErrorReason::ExternalKeyNotFound,
        ErrorReason::ExternalKeyDisabled,
        ErrorReason::ExternalKeyUnsuitable,
        ErrorReason::AlreadyExists,
    ]);
    let back = Action::link("Keys", url("keys", &[("instance", &instance.instance_id)]));
    let form = Form::new(
        "Create key",
        format!("In the instance {}. Usage and spec cannot be changed later.", instance.name),
        &back,
    )
    .with([
        Field::select(
            "usage",
            "Usage",
            usages.into_iter().map(|usage| Choice::new(usage as i32, usage_name(usage))),
        )
        .required(),
        Field::select("spec", "Spec", offers.iter().map(spec)).required(),
    ])
    .with((instance.r#type() == InstanceType::External).then_some(external))
    .with([alias_field(), Field::new(Kind::Area, "description", "Description")]);
    let action = async {
        // A key takes a week to delete, so a bad alias must be noticed first.
        if r.form.has("alias") {
            alias(r)
                .parse::<AliasName>()
                .map_err(|error| Problem::field("alias", format!("alias: {error}")))?;
            if describe(r, format!("{}/{}", instance.instance_id, alias(r))).await.is_ok() {
                return Err(Problem::field(
                    "alias",
                    "Another key has this alias. Choose a different one.",
                ));
            }
        }
        let request = v1::CreateKeyRequest {
            instance_id: instance.instance_id.clone(),
            spec: r.form.variant("spec")?,
            usage: r.form.variant("usage")?,
            description: r.form.text("description"),
            external_key_id: r.form.text("external_key_id"),
            ..Default::default()
        };
        let key = r
            .client
            .with_deadline(std::time::Duration::from_secs(60))
            .create_key(request)
            .await?
            .key
            .unwrap_or_default();
        if r.form.has("alias")
            && let Err(problem) = add_alias(r, &key).await
        {
            let text =
                format!("The key was created without its alias. {}", sentence(&problem.message));
            return Ok(Reply::Done(href("view", &key), Box::new(Block::note(Tone::Warn, text))));
        }
        done(&href("view", &key), "The key was created.")
    };
    form.run(r, action).await
}

fn min_version_fields(key: &v1::Key) -> [Field; 2] {
    [
        Field::new(Kind::Number, "min_decryption_version", "Minimum decryption version")
            .hint("Older versions refuse every use until you lower it again.")
            .nonzero(key.min_decryption_version)
            .tracked(),
        Field::new(Kind::Number, "min_encryption_version", "Minimum encryption version")
            .hint("Older versions only decrypt and verify. Empty sets no further minimum.")
            .nonzero(key.min_encryption_version)
            .tracked(),
    ]
}

pub(crate) async fn edit(r: &Request<'_>) -> Result<Reply> {
    let (key, back) = load(r).await?;
    let period = Field::new(Kind::Number, "period_days", "Rotation period in days")
        .hint("1 to 2560. Empty turns automatic rotation off.");
    let form = Form::new("Save key", "Each setting is saved by itself, from top to bottom.", &back)
        .with([
            Field::new(Kind::Area, "description", "Description").value(&key.description).tracked(),
            Field::tags(&key.tags),
        ])
        .with(is_rotatable(&key).then(|| period.nonzero(key.rotation_period_days).tracked()))
        .with(min_version_fields(&key).into_iter().filter(|_| key.transit.is_some()))
        .with(
            [Field::check("protected", "Deletion protection", key.deletion_protection).tracked()],
        );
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
        for tag in &tags {
            let invalid =
                |error: &dyn std::fmt::Display| Problem::field("tags", format!("tags: {error}"));
            tag.key.parse::<TagKey>().map_err(|error| invalid(&error))?;
            tag.value.parse::<TagValue>().map_err(|error| invalid(&error))?;
        }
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
        if r.form.is_edited("protected") {
            r.client
                .set_deletion_protection(v1::SetDeletionProtectionRequest {
                    key_id: id(),
                    enabled: r.form.has("protected"),
                    ..Default::default()
                })
                .await?;
        }
        changed(&back.href, "The key was saved.", &pending)
    };
    form.run(r, action).await
}

pub(crate) async fn create_alias(r: &Request<'_>) -> Result<Reply> {
    let (key, back) = load(r).await?;
    let action = async {
        let pending = add_alias(r, &key).await?;
        changed(&back.href, "The alias was added.", &pending)
    };
    Form::new("Add alias", "An alias works wherever the key's ID does.", &back)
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
        .ok_or_else(|| Problem::not_found("alias of this key"))?;
    let action = async {
        let deleted = r
            .client
            .delete_alias(v1::DeleteAliasRequest {
                alias: format!("{}/{alias}", key.instance_id),
                ..Default::default()
            })
            .await?;
        changed(&back.href, "The alias was removed.", &deleted.pending_in)
    };
    Form::new("Remove alias", "Calls that use this alias will fail. The key is kept.", &back)
        .confirm(alias)
        .run(r, action)
        .await
}
