//! Tags of keys and secrets. An action on several resources stops at its first failure.

use serde_json::{Value, json};
use twinkeep_proto::v1;

use super::{
    Error, Page, Params, Reply, Selection, Session, fill, invalid, key_metadata, missing, secrets,
};
use crate::alibaba::arn::{key_reference, secret_reference};

const RESOURCES_MAX: usize = 50;
const ROWS_PER_PAGE: usize = 200;

#[derive(Clone, Copy)]
enum Resource {
    Key,
    Secret,
}

impl Resource {
    /// Returns the resource's id and tags.
    async fn load(self, session: &Session<'_>, id: &str) -> Result<(String, Vec<v1::Tag>), Error> {
        match self {
            Self::Key => key_metadata::load(session, key_reference(id))
                .await
                .map(|(key, _)| (key.key_id, key.tags)),
            Self::Secret => secrets::load(session, secret_reference(id))
                .await
                .map(|(secret, _)| (secret.name, secret.tags)),
        }
    }

    async fn tag(self, session: &Session<'_>, id: &str, tags: Vec<v1::Tag>) -> Result<(), Error> {
        match self {
            Self::Key => rpc!(session, TagKeyRequest { key_id: key_reference(id), tags }).map(drop),
            Self::Secret => {
                let (instance_id, name) = secret_reference(id);
                rpc!(session, UpdateSecretRequest { instance_id, name, tags }).map(drop)
            }
        }
    }

    async fn untag(
        self,
        session: &Session<'_>,
        id: &str,
        tag_keys: Vec<String>,
    ) -> Result<(), Error> {
        match self {
            Self::Key => {
                rpc!(session, UntagKeyRequest { key_id: key_reference(id), tag_keys }).map(drop)
            }
            Self::Secret => {
                let (instance_id, name) = secret_reference(id);
                rpc!(session, UpdateSecretRequest { instance_id, name, remove_tag_keys: tag_keys })
                    .map(drop)
            }
        }
    }
}

fn one_resource(params: &Params<'_>) -> Result<(Resource, String), Error> {
    let name = params.one_of(&["KeyId", "SecretName"])?;
    Ok((if name == "KeyId" { Resource::Key } else { Resource::Secret }, params.text(name)))
}

fn resources<'a>(params: &'a Params<'_>) -> Result<(Resource, Vec<&'a str>), Error> {
    let kind = params
        .required_choice("ResourceType", &[("key", Resource::Key), ("secret", Resource::Secret)])?;
    let ids = params.repeated("ResourceId.N");
    if ids.len() > RESOURCES_MAX {
        return Err(invalid("ResourceId", "at most 50 ids"));
    }
    Ok((kind, ids.into_iter().map(|(_, id)| id).collect()))
}

fn numbered_tags(params: &Params<'_>) -> Result<Vec<v1::Tag>, Error> {
    for (n, _) in params.repeated("Tag.N.Value") {
        params.required(&format!("Tag.{n}.Key"))?;
    }
    let tag = |(n, key): (u8, &str)| v1::Tag {
        key: key.to_owned(),
        value: params.text(&format!("Tag.{n}.Value")),
    };
    Ok(params.repeated("Tag.N.Key").into_iter().map(tag).collect())
}

fn not_empty<T>(name: &str, list: Vec<T>) -> Result<Vec<T>, Error> {
    if list.is_empty() { Err(missing(name)) } else { Ok(list) }
}

pub(super) async fn tag_one(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (kind, id) = one_resource(params)?;
    kind.tag(session, &id, not_empty("Tags", params.tags()?)?).await?;
    Ok(json!({}))
}

pub(super) async fn untag_one(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (kind, id) = one_resource(params)?;
    kind.untag(session, &id, not_empty("TagKeys", params.list("TagKeys")?)?).await?;
    Ok(json!({}))
}

pub(super) async fn list_of_key(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (id, tags) = Resource::Key.load(session, &params.key()?).await?;
    let show = |tag: &v1::Tag| json!({ "KeyId": id, "TagKey": tag.key, "TagValue": tag.value });
    Ok(json!({ "Tags": { "Tag": tags.iter().map(show).collect::<Value>() } }))
}

pub(super) async fn tag_many(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let ((kind, ids), tags) = (resources(params)?, not_empty("Tag", numbered_tags(params)?)?);
    session.client.plan(&[], &[("resources", Some(format!("{ids:?}")))]);
    for id in not_empty("ResourceId", ids)? {
        kind.tag(session, id, tags.clone()).await?;
    }
    Ok(json!({}))
}

pub(super) async fn untag_many(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (kind, ids) = resources(params)?;
    let named: Vec<_> =
        params.repeated("TagKey.N").into_iter().map(|(_, key)| key.to_owned()).collect();
    if !params.flag("All")? && named.is_empty() {
        return Err(missing("TagKey or All"));
    }
    if named.is_empty() {
        session.check_current()?;
    }
    let removed = if named.is_empty() { "all".to_owned() } else { format!("{named:?}") };
    session
        .client
        .plan(&[], &[("resources", Some(format!("{ids:?}"))), ("tag_keys", Some(removed))]);
    for id in not_empty("ResourceId", ids)? {
        // TagKey takes precedence over All, as at Alibaba.
        let tag_keys = match named.is_empty() {
            true => kind.load(session, id).await?.1.into_iter().map(|tag| tag.key).collect(),
            false => named.clone(),
        };
        // Without tags left, any key makes the call wait until an earlier attempt is in force.
        let tag_keys = if tag_keys.is_empty() { vec!["all".to_owned()] } else { tag_keys };
        kind.untag(session, id, tag_keys).await?;
    }
    Ok(json!({}))
}

pub(super) async fn list(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let ((kind, ids), wanted) = (resources(params)?, numbered_tags(params)?);
    let mut page =
        Page::new(params.number("NextToken", 1..=1_000_000)?.unwrap_or(1), ROWS_PER_PAGE);
    let rows = |id: &str, tags: &[v1::Tag]| -> Vec<Value> {
        let has = |wanted: &v1::Tag| {
            tags.iter().any(|tag| {
                tag.key == wanted.key && (wanted.value.is_empty() || tag.value == wanted.value)
            })
        };
        let row = |tag: &v1::Tag| {
            json!({
                "ResourceType": params.get("ResourceType"),
                "ResourceId": id,
                "TagKey": tag.key,
                "TagValue": tag.value,
            })
        };
        if wanted.iter().all(has) { tags.iter().map(row).collect() } else { Vec::new() }
    };
    for id in &ids {
        let (id, tags) = kind.load(session, id).await?;
        page = page.with(rows(&id, &tags), |row| row);
    }
    let selection = Selection { instances: None, filter: Some(format!("tags {wanted:?}")) };
    match kind {
        _ if !ids.is_empty() => {}
        Resource::Key => {
            let of_key = |key: &v1::Key| rows(&key.key_id, &key.tags);
            fill(session, &mut page, selection, of_key).await?;
        }
        Resource::Secret => {
            let of_secret = |secret: &v1::Secret| rows(&secret.name, &secret.tags);
            fill(session, &mut page, selection, of_secret).await?;
        }
    }
    let next = page.next_number().map(|number| number.to_string()).unwrap_or_default();
    let mut reply = page.reply("TagResources", "TagResource");
    reply["NextToken"] = next.into();
    Ok(reply)
}
