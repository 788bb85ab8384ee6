//! Step 1: the key, the caller and its access.

use twinkeep_client::v1::{self, ErrorReason, InstanceType};
use twinkeep_core::access::Permission as P;
use twinkeep_core::name::CallerName;

use super::{files, find_key, is_usable, role_offer};
use crate::pages::access::callers;
use crate::pages::{PAGE_SIZE, instances, keys};
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request};
use crate::view::{Card, Choice, Field, Form, sentence};

/// The description of the key that nodes create for secrets. Applications should not share it.
const SECRETS_KEY: &str = "Default key for secrets";

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    r.require(P::CreateToken, On::Cluster)?;
    let (instance, back) = instances::load(r).await?;
    let form = Form::new(t!("connect-submit"), t!("connect-summary"), &back)
        .titled(t!("connect-title"))
        .with(key_fields(r, &instance).await?)
        .with(caller_fields())
        .with(files::fields());
    let mut reply = form.run(r, connect(r, &instance)).await?;
    if let Reply::Page(page) = &mut reply
        && page.title == t!("connect-title")
        && !r.may(P::CreateKey, On::Instance(&instance.instance_id))
    {
        let offer =
            role_offer(r, &instance.instance_id, P::CreateKey, t!("connect-needs-key-admin"));
        page.cards.insert(0, Card::new("", [offer]).narrow());
    }
    Ok(reply)
}

async fn key_fields(r: &Request<'_>, instance: &v1::Instance) -> Result<Vec<Field>> {
    let request = v1::ListKeysRequest {
        instance_id: instance.instance_id.clone(),
        spec: v1::KeySpec::Aes256.into(),
        state: v1::KeyState::Enabled.into(),
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    let listed = r.client.list_keys(request).await?.keys;
    let usable = listed.iter().filter(|key| is_usable(key) && key.description != SECRETS_KEY);
    let mut named: Vec<_> =
        usable.map(|key| (key.aliases.first().unwrap_or(&key.key_id), &key.key_id)).collect();
    named.sort();
    let choices = [Choice::new("new", t!("connect-key-new"))]
        .into_iter()
        .chain(named.into_iter().map(|(name, id)| Choice::new(id, name)))
        .chain([Choice::new("other", t!("connect-key-other"))]);
    let mut fields = vec![
        Field::select("key", t!("key"), choices).required(),
        Field::text("key_id", t!("connect-key-name"))
            .reasons(&[ErrorReason::NotFound])
            .required()
            .when("key", "other"),
        Field::text("alias", t!("connect-alias"))
            .hint(t!("connect-alias-hint"))
            .reasons(&[ErrorReason::AlreadyExists])
            .required()
            .when("key", "new"),
    ];
    if instance.r#type() == InstanceType::External {
        fields.push(
            Field::text("external_key_id", t!("connect-external-key"))
                .required()
                .when("key", "new"),
        );
    }
    Ok(fields)
}

fn caller_fields() -> [Field; 3] {
    let access = [("both", t!("connect-encrypt-decrypt")), ("encrypt", t!("connect-encrypt-only"))];
    [
        Field::text("caller", t!("caller")).hint(t!("connect-caller-hint")).required(),
        Field::check("existing", t!("connect-existing"), false),
        Field::radios("access", t!("connect-access"), &access).hint(t!("connect-access-hint")),
    ]
}

async fn connect(r: &Request<'_>, instance: &v1::Instance) -> Result<Reply> {
    // A key takes a week to delete, so all other input is checked first.
    let wanted = files::Wanted::read(&r.form)?;
    let caller = r.form.text("caller");
    caller.parse::<CallerName>().map_err(|error| Problem::field("caller", error.to_string()))?;
    if !r.form.has("existing") && callers::exists(r, &caller).await? {
        return Err(Problem::field("caller", t!("connect-caller-exists")));
    }
    let key = match r.form.raw("key") {
        "new" => create_key(r, instance).await?,
        "other" => find_key(r, &instance.instance_id, &r.form.text("key_id"), is_usable).await?,
        id => find_key(r, &instance.instance_id, id, is_usable).await?,
    };
    let rest = async {
        allow(r, &caller, &key).await?;
        wanted.create(r, &caller, &key).await
    };
    rest.await.map_err(|problem| {
        let message =
            t!("connect-incomplete", error = sentence(&problem.message), key = key.key_id);
        Problem::new(problem.status, message)
    })
}

async fn create_key(r: &Request<'_>, instance: &v1::Instance) -> Result<v1::Key> {
    r.require(P::CreateKey, On::Instance(&instance.instance_id))?;
    let request = v1::CreateKeyRequest {
        instance_id: instance.instance_id.clone(),
        spec: v1::KeySpec::Aes256.into(),
        external_key_id: r.form.text("external_key_id"),
        setup: Some(v1::KeySetup { alias: keys::edit::alias(r), ..Default::default() }),
        ..Default::default()
    };
    Ok(r.client.create_key(request).await?.key.unwrap_or_default())
}

/// Attaches a policy that is named for its content, so that it replaces no other access.
async fn allow(r: &Request<'_>, caller: &str, key: &v1::Key) -> Result<()> {
    let mut actions = vec!["kms:DescribeKey", "kms:Encrypt", "kms:GenerateDataKey"];
    let mut name = "encrypt";
    if r.form.raw("access") == "both" {
        actions.push("kms:Decrypt");
        name = "encrypt-decrypt";
    }
    let document = serde_json::json!({
        "Version": "1",
        "Statement": [
            {"Effect": "Allow", "Action": actions, "Resource": format!("key/{}", key.key_id)}
        ],
    });
    let target = v1::PolicyTarget {
        caller: caller.to_owned(),
        name: format!("{name}.{}", key.key_id),
        instance_id: key.instance_id.clone(),
        ..Default::default()
    };
    let request = v1::PutPolicyRequest {
        target: Some(target),
        document: document.to_string(),
        ..Default::default()
    };
    r.client.put_policy(request).await?;
    Ok(())
}
