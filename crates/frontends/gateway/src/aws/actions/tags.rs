//! Tags of keys.

use serde_json::json;
use twinkeep_proto::v1;

use super::metadata::load;
use super::values::page_of;
use super::{Params, Reply, Session, missing};

pub(super) async fn tag(session: &Session<'_>, params: &Params) -> Reply {
    if !params.has("Tags") {
        return Err(missing("Tags"));
    }
    rpc!(session, TagKeyRequest { key_id: session.key("KeyId")?, tags: params.tags()? })?;
    Ok(json!({}))
}

pub(super) async fn untag(session: &Session<'_>, params: &Params) -> Reply {
    let tag_keys = params.tag_keys()?;
    rpc!(session, UntagKeyRequest { key_id: session.key("KeyId")?, tag_keys })?;
    Ok(json!({}))
}

pub(super) async fn list(session: &Session<'_>, params: &Params) -> Reply {
    let (key, _) = load(session, session.key("KeyId")?).await?;
    let entry = |tag: &v1::Tag| json!({"TagKey": tag.key, "TagValue": tag.value});
    page_of(params, "Tags", key.tags.iter().map(entry))
}
