//! CreateAlias, UpdateAlias, DeleteAlias, ForgetAlias, ListAliases.
//!
//! Changing an alias needs the permission on the instance. With one key's scope, a caller could
//! take over a name that others use.

use twinkeep_core::lifecycle::{
    AliasName, AliasTimes, InstanceAlias, LifecycleEdit, LifecycleRefusal,
};
use twinkeep_core::policy::Subject;
use twinkeep_core::record::{KeyRecord, Record as _, Token};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::{AliasRef, InstanceRef, KeyRef};
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::propagation::{Extent, Propagation};
use twinkeep_pipeline::state::page;
use twinkeep_pipeline::state::page::Row;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Keys, create};
use crate::handlers::{convert, instances};

impl Keys {
    /// Applies an edit, or finds that an earlier attempt did, and waits for the other nodes.
    async fn edit_alias(
        &self,
        call: &AdmittedCall,
        key: KeyRef,
        instance: Option<InstanceRef>,
        edit: LifecycleEdit,
        token: Option<Token>,
    ) -> Result<(Box<KeyRecord>, Propagation, Reached), CallError> {
        let is_move = matches!(edit, LifecycleEdit::MoveAlias(_));
        let (mut key, reached) =
            self.apply_alias_edit(call, key, instance, edit.clone(), token).await?;
        if let LifecycleEdit::AddAlias(name) | LifecycleEdit::MoveAlias(name) = edit {
            // A repeated request may get the key's current aliases, which can lack this one.
            let times = AliasTimes { created_ms: key.updated_ms, updated_ms: key.updated_ms };
            key.lifecycle.aliases.entry(name).or_insert(times);
        }
        let propagation = if is_move {
            // The key that lost the alias may have any grace period.
            let wait = self.changes.wait_for_labels(call, reached, key.instance).await?;
            self.changes.propagate(call, reached, wait, Extent::Instance(key.instance)).await?
        } else {
            self.propagate_labels(call, &key, reached).await?
        };
        Ok((key, propagation, reached))
    }

    async fn apply_alias_edit(
        &self,
        call: &AdmittedCall,
        key: KeyRef,
        instance: Option<InstanceRef>,
        edit: LifecycleEdit,
        token: Option<Token>,
    ) -> Result<(Box<KeyRecord>, Reached), CallError> {
        let authorize = |key: &KeyRecord| match &edit {
            LifecycleEdit::RemoveAlias(name) => call.on_removed_alias(key, name),
            _ => call.on_instance(key.instance).map(drop),
        };
        // Before the key is looked up: the first attempt may have deleted the alias that names it.
        if let Some(earlier) = self.changes.earlier(call, token.as_ref()).await? {
            let (applied, reached) = earlier.applied()?;
            let key = create::key(applied)?;
            authorize(&key)?;
            return Ok((key, reached));
        }
        let key = call.on_key(key)?;
        authorize(key.resource())?;
        let own = key.resource().instance;
        if let Some(named) = instance
            && call.on_instance(named)?.resource().id != own
        {
            return Err(Invalid::Text {
                field: "key_id",
                problem: "the key is in another instance than the alias".to_owned(),
            }
            .into());
        }
        if let LifecycleEdit::AddAlias(name) | LifecycleEdit::MoveAlias(name) = &edit {
            key.may_get_alias(name)?;
        }
        if let LifecycleEdit::MoveAlias(name) = &edit {
            // It also changes the key that loses the alias.
            let current = InstanceAlias::load(&*self.ports.control.view(), &(own, name.clone()))?;
            current.map(|current| call.on_key(current.key)).transpose()?;
        }
        self.edit(call, key.resource().id, edit, None, token).await
    }
}

macro_rules! point_alias {
    ($($operation:ident $request:ident $response:ident $edit:ident;)*) => {$(
        impl Handle<op::$operation> for Keys {
            async fn handle(
                &self,
                call: &AdmittedCall,
                request: &v1::$request,
            ) -> Result<v1::$response, CallError> {
                let AliasRef { instance, name } = field::parse("alias", &request.alias)?;
                let (key, token) =
                    (field::key("key_id", &request.key_id)?, self.changes.token(call, request)?);
                let (
                    key,
                    Propagation { effective_everywhere, pending_in, pending_node_ids },
                    reached,
                ) = self
                    .edit_alias(call, key, instance, LifecycleEdit::$edit(name.clone()), token)
                    .await?;
                let alias =
                    Some(convert::alias(&key, &name).ok_or(LifecycleRefusal::NoAlias(name))?);
                Ok(v1::$response {
                    alias,
                    pending_node_ids,
                    effective_everywhere,
                    pending_in,
                    durability: convert::durability(reached),
                    state_index: reached.index,
                })
            }
        }
    )*};
}

point_alias! {
    CreateAlias CreateAliasRequest CreateAliasResponse AddAlias;
    UpdateAlias UpdateAliasRequest UpdateAliasResponse MoveAlias;
}

impl Handle<op::DeleteAlias> for Keys {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DeleteAliasRequest,
    ) -> Result<v1::DeleteAliasResponse, CallError> {
        let alias: AliasRef = field::parse("alias", &request.alias)?;
        let (edit, token) =
            (LifecycleEdit::RemoveAlias(alias.name.clone()), self.changes.token(call, request)?);
        let (key, Propagation { effective_everywhere, pending_in, pending_node_ids }, reached) =
            self.edit_alias(call, KeyRef::Alias(alias), None, edit, token).await?;
        Ok(v1::DeleteAliasResponse {
            key_id: key.id.to_string(),
            pending_node_ids,
            effective_everywhere,
            pending_in,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::ForgetAlias> for Keys {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ForgetAliasRequest,
    ) -> Result<v1::ForgetAliasResponse, CallError> {
        let AliasRef { instance, name } = field::parse("alias", &request.alias)?;
        let (key, token) =
            (field::key("key_id", &request.key_id)?, self.changes.token(call, request)?);
        let (key, Propagation { effective_everywhere, pending_in, pending_node_ids }, reached) =
            self.edit_alias(call, key, instance, LifecycleEdit::ForgetAlias(name), token).await?;
        Ok(v1::ForgetAliasResponse {
            key_id: key.id.to_string(),
            pending_node_ids,
            effective_everywhere,
            pending_in,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

/// As [`convert::alias`], for a front end that shows only names.
fn shown_name(key: &KeyRecord, name: &AliasName) -> Option<v1::Alias> {
    let has_it = key.lifecycle.aliases.contains_key(name);
    has_it.then(|| v1::Alias { alias: name.to_string(), ..Default::default() })
}

impl Handle<op::ListAliases> for Keys {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListAliasesRequest,
    ) -> Result<v1::ListAliasesResponse, CallError> {
        let size = field::page_size(request.page_size)?;
        let (instance, of_key) = match (request.instance_id.as_str(), request.key_id.as_str()) {
            (instance, "") => {
                (call.on_instance(instances::named_or_only(call, instance)?)?.resource().id, None)
            }
            ("", key) => {
                let key = call.on_key(field::key("key_id", key)?)?.resource().clone();
                (key.instance, Some(key))
            }
            _ => {
                let hint = "a key implies its instance: leave instance_id empty";
                return Err(Invalid::Both { one: "instance_id", other: "key_id", hint }.into());
            }
        };
        let tokens = call.page_tokens(self.changes.custody(), instance);
        let after: Option<AliasName> = tokens.read(&request.page_token)?;
        let chunk = |after: Option<AliasName>, limit: usize| -> Result<Vec<_>, CallError> {
            let entries: Vec<InstanceAlias> = match &of_key {
                Some(key) => {
                    let names = key.lifecycle.aliases.keys();
                    names
                        .filter(|name| Some(*name) > after.as_ref())
                        .take(limit)
                        .map(|name| InstanceAlias { instance, name: name.clone(), key: key.id })
                        .collect()
                }
                None => page::records_after::<InstanceAlias>(
                    &*self.ports.control.view(),
                    &InstanceAlias::prefix(instance),
                    after.map(|name| (instance, name)).as_ref(),
                    limit,
                )?,
            };
            let mut rows = Vec::with_capacity(entries.len());
            for InstanceAlias { name, key, .. } in entries {
                let key = call.records().key(key)?.filter(|key| call.allows(Subject::Key(key)));
                let alias = key.and_then(|key| match call.audit_record().lists_names_only {
                    true => shown_name(&key, &name),
                    false => convert::alias(&key, &name),
                });
                rows.push((name, alias.map_or(Row::Hidden, Row::Shown)));
            }
            Ok(rows)
        };
        let page = page::scan(after, size, Some(&tokens), |_| 0, chunk).await?;
        Ok(v1::ListAliasesResponse {
            aliases: page.shown,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}
