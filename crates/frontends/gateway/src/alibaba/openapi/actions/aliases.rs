//! Aliases.

use serde_json::{Value, json};
use twinkeep_proto::v1;

use super::{Error, Page, Params, Reply, Selection, Session, fill};
use crate::alibaba::arn::key_reference;

fn name(params: &Params<'_>) -> Result<String, Error> {
    Ok(key_reference(&params.required("AliasName")?))
}

fn show(session: &Session<'_>, alias: &v1::Alias) -> Value {
    let name = alias.alias.strip_prefix("alias/").unwrap_or_default();
    let arn = session.arn(&alias.instance_id, "alias", name);
    json!({ "AliasName": alias.alias, "AliasArn": arn, "KeyId": alias.key_id })
}

pub(super) async fn create(session: &Session<'_>, params: &Params<'_>) -> Reply {
    rpc!(session, CreateAliasRequest { alias: name(params)?, key_id: params.key()? })?;
    Ok(json!({}))
}

pub(super) async fn update(session: &Session<'_>, params: &Params<'_>) -> Reply {
    rpc!(session, UpdateAliasRequest { alias: name(params)?, key_id: params.key()? })?;
    Ok(json!({}))
}

pub(super) async fn delete(session: &Session<'_>, params: &Params<'_>) -> Reply {
    rpc!(session, DeleteAliasRequest { alias: name(params)? })?;
    Ok(json!({}))
}

pub(super) async fn list(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let mut page = Page::of(params, 10)?;
    let rows = |alias: &v1::Alias| vec![show(session, alias)];
    fill(session, &mut page, Selection::default(), rows).await?;
    Ok(page.reply("Aliases", "Alias"))
}

pub(super) async fn list_of_key(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let page = Page::of(params, 10)?;
    // All aliases of a key fit in one response.
    let aliases = rpc!(session, ListAliasesRequest { key_id: params.key()? })?.aliases;
    Ok(page.with(&aliases, |alias| show(session, alias)).reply("Aliases", "Alias"))
}
