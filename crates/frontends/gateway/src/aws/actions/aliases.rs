//! Aliases.

use serde_json::json;
use twinkeep_core::lifecycle::AliasName;
use twinkeep_proto::v1;

use super::metadata::{account, uuid};
use super::values::{page, paging, time};
use super::{Code, Error, Params, Reply, Session, invalid};

fn alias(params: &Params) -> Result<String, Error> {
    let text = params.required("AliasName")?;
    if text.len() > 256 || text.parse::<AliasName>().is_err() {
        return Err(invalid(
            "AliasName",
            "`alias/` and 1 to 250 letters, digits, `-`, `_` and `/`",
        ));
    }
    Ok(text.to_owned())
}

pub(super) async fn create(session: &Session<'_>, params: &Params) -> Reply {
    let alias = alias(params)?;
    if alias.starts_with("alias/aws/") {
        return Err(Code(400, "InvalidAliasNameException")
            .with("AliasName: `alias/aws/` is reserved; choose another name"));
    }
    rpc!(session, CreateAliasRequest { alias, key_id: session.key("TargetKeyId")? })?;
    Ok(json!({}))
}

pub(super) async fn update(session: &Session<'_>, params: &Params) -> Reply {
    let (alias, key_id) = (alias(params)?, session.key("TargetKeyId")?);
    rpc!(session, UpdateAliasRequest { alias, key_id })?;
    Ok(json!({}))
}

pub(super) async fn delete(session: &Session<'_>, params: &Params) -> Reply {
    rpc!(session, DeleteAliasRequest { alias: alias(params)? })?;
    Ok(json!({}))
}

pub(super) async fn list(session: &Session<'_>, params: &Params) -> Reply {
    let key_id = if params.has("KeyId") { session.key("KeyId")? } else { String::new() };
    let (page_size, page_token) = paging(params, 50)?;
    let out = rpc!(session, ListAliasesRequest { key_id, page_size, page_token })?;
    let entry = |alias: &v1::Alias| {
        let (account, name) = (account(&alias.instance_id), &alias.alias);
        let region = session.region_of(&alias.instance_id)?;
        Ok(json!({
            "AliasName": name,
            "AliasArn": format!("arn:aws:kms:{region}:{account}:{name}"),
            "TargetKeyId": uuid(&alias.key_id),
            "CreationDate": time(alias.created_unix_ms),
            "LastUpdatedDate": time(alias.updated_unix_ms),
        }))
    };
    let entries = out.aliases.iter().map(entry).collect::<Result<Vec<_>, Error>>()?;
    Ok(page("Aliases", entries.into_iter(), &out.next_page_token))
}
