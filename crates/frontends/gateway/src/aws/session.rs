//! The RPCs of one action.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::request::Parts;
use ring::digest;
use serde_json::Value;
use twinkeep_api::{EncodedRpc, Operations, Rpc};
use twinkeep_core::arn::Account;

use super::error::{Code, Error, JSON, Reply, response};
use super::key_name::{KeyName, Target};
use super::params::{Params, invalid, wipe};
use super::signature::Signer;
use crate::client::{ActionCalls, CatchUp, Kind, Retries, decode, rpc_of};
use crate::json::from_object;

/// SDKs send the same random value with every attempt of a call.
const INVOCATION_ID: &str = "amz-sdk-invocation-id";
const KEY_NAME_BYTES_MAX: usize = 2048;
const KEY_PARAMS: [&str; 4] = ["KeyId", "TargetKeyId", "SourceKeyId", "DestinationKeyId"];

/// A supported action.
#[derive(Debug)]
pub struct Action {
    /// Its name.
    pub name: &'static str,
    /// The RPCs that it may call, with the main one first.
    pub rpcs: &'static [&'static str],
    /// The parameters that it accepts, separated by spaces.
    pub params: &'static str,
    pub(super) kind: Kind,
    pub(super) run: for<'a> fn(&'a Session<'a>, &'a Params) -> BoxFuture<'a, Reply>,
}

impl Action {
    /// Tells whether it is meant to change state.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.kind == Kind::Write
    }
}

pub(super) struct Session<'a> {
    pub(super) signer: Signer<'a>,
    action: &'static Action,
    params: Params,
    /// The hash of a write that is the same in each of the SDK's attempts.
    invocation: Option<digest::Context>,
    calls: ActionCalls,
    has_called: AtomicBool,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        signer: Signer<'a>,
        action: &'static Action,
        head: &Parts,
        body: &[u8],
    ) -> Result<Self, Error> {
        let params = Params::parse(body, action.params)?;
        let invocation = head.headers.get(INVOCATION_ID).filter(|_| action.kind == Kind::Write);
        let invocation = invocation.map(|id| {
            let mut hash = digest::Context::new(&digest::SHA256);
            let (caller, action) = (signer.name.as_str().as_bytes(), action.name.as_bytes());
            // Roles in different instances can have the same name.
            if let Some(instance) = signer.client.peer().token_instance() {
                hash.update(instance.as_bytes());
            }
            for part in [caller, action, id.as_bytes(), body] {
                hash.update(part);
                hash.update(&[0]);
            }
            hash
        });
        let calls = ActionCalls::new(action.rpcs, CatchUp::BetweenCalls);
        Ok(Self { signer, action, params, invocation, calls, has_called: AtomicBool::new(false) })
    }

    pub(super) async fn run(mut self) -> Result<Response, Error> {
        self.check_region()?;
        let is_dry_run = self.params.flag("DryRun")?;
        self.signer.client = self
            .signer
            .client
            .with_details(is_dry_run.then(|| ("dry-run", "true".to_owned())))
            .with_key_versions_omitted(self.action.name != "ListKeyRotations");
        let outcome = self.on_current_state().await;
        let request = self.calls.request();
        let mut reply = outcome.map_err(|error| Error {
            request: error.request.or(request),
            ..self.name_missing(error)
        })?;
        remove_nulls(&mut reply);
        let body = (!is_dry_run).then(|| from_object(&reply));
        reply.as_object_mut().into_iter().for_each(wipe);
        body.map(|body| response(200, JSON, request, body)).ok_or_else(|| Error {
            request,
            ..Code(400, "DryRunOperationException")
                .with("the request would have succeeded without DryRun")
        })
    }

    /// Refuses a client that is configured for another region than its account. It could encrypt,
    /// but would later reject the ARNs in its own messages.
    fn check_region(&self) -> Result<(), Error> {
        let (directory, signed) = (self.operations().directory(), self.signer.region);
        let key = KEY_PARAMS.iter().find_map(|param| self.params.text(param).ok()?);
        // Clients call the region of an ARN, which may be another account's.
        if key.and_then(|text| KeyName::parse(text)?.region) == Some(signed) {
            return Ok(());
        }
        let serves = |instance| {
            let is_cluster_region = || self.operations().region().as_deref() == Some(signed);
            directory.serves_region(instance, signed, is_cluster_region) != Some(false)
        };
        let home = self.signer.home().map(|home| home.instance);
        // A ciphertext may be another account's too.
        if serves(home) || key.is_none() && self.action.name == "Decrypt" && serves(None) {
            return Ok(());
        }
        let region = home.and_then(|home| directory.aws_region(home));
        Err(Code::SIGNATURE.with(format!(
            "Credential should be scoped to a valid region: set AWS_REGION and \
             AWS_DEFAULT_REGION, or the client's region, to {}",
            region.as_deref().unwrap_or("the region in the key's ARN")
        )))
    }

    async fn on_current_state(&self) -> Reply {
        let attempt = || (self.action.run)(self, &self.params);
        let may_be_stale = |error: &Error| {
            [Code::DENIED, Code::NOT_FOUND, Code::DISABLED, Code::STATE].contains(&error.code)
                && error.request.is_some()
        };
        self.calls.run(&self.signer.client, self.action.kind, attempt, may_be_stale).await
    }

    /// RPCs deny a missing key, so that it looks like another tenant's. AWS's clients need
    /// NotFoundException, which here says only that the caller's own instance lacks the key.
    fn name_missing(&self, error: Error) -> Error {
        if error.code != Code::DENIED && error.code != Code::NOT_FOUND {
            return error;
        }
        let home = self.signer.home().filter(|home| home.describes_keys).map(|home| home.instance);
        let is_missing = |name: &KeyName<'_>| {
            let found =
                self.operations().directory().locate_key(&name.to_native(self.operations()), home);
            if error.code == Code::NOT_FOUND {
                return found.is_none();
            }
            home.is_some_and(|home| {
                name.account.is_none_or(|account| account == Account::of(home))
                    && found.is_none_or(|(instance, _)| instance != home)
            })
        };
        let params: &[&str] = match self.action.name {
            "DeleteAlias" => &["AliasName"],
            _ => &KEY_PARAMS,
        };
        let mut texts = params.iter().filter_map(|param| self.params.text(param).ok()?);
        match texts.find(|text| KeyName::parse(text).as_ref().is_some_and(is_missing)) {
            // Terraform would conclude that the key is deleted, and create another.
            Some(text) if !self.operations().is_fresh() => Code::UNAVAILABLE.with(format!(
                "this node has lost contact with the leader and does not know {text}; call \
                 another node"
            )),
            Some(text) => {
                let named = KeyName::parse(text).and_then(|name| name.region);
                let own = home.and_then(|home| self.operations().directory().aws_region(home));
                let hint = own
                    .filter(|own| named.is_some_and(|named| named != own))
                    .map(|own| format!(", whose ARNs have the region {own}"))
                    .unwrap_or_default();
                Code::NOT_FOUND.with(format!("{text} does not exist in this account{hint}"))
            }
            None => error,
        }
    }

    pub(super) fn operations(&self) -> &'a Operations {
        self.signer.client.operations()
    }

    /// Reads a parameter that names a key or an alias, for an RPC.
    pub(super) fn key_or_alias(&self, param: &str) -> Result<String, Error> {
        Ok(self.key_name(param)?.to_native(self.operations()))
    }

    /// Reads a parameter that names a key. As at AWS, keys are not managed through their aliases.
    pub(super) fn key(&self, param: &str) -> Result<String, Error> {
        let name = self.key_name(param)?;
        if let Target::Alias(_) = name.target {
            let code =
                if param == "KeyId" { Code(400, "InvalidArnException") } else { Code::VALIDATION };
            return Err(code.with(format!("{param} must be a key's id or ARN, not an alias")));
        }
        Ok(name.to_native(self.operations()))
    }

    fn key_name(&self, param: &str) -> Result<KeyName<'_>, Error> {
        let text = self.params.required(param)?;
        if !(1..=KEY_NAME_BYTES_MAX).contains(&text.len()) {
            return Err(invalid(param, format!("1 to {KEY_NAME_BYTES_MAX} bytes long")));
        }
        KeyName::parse(text).ok_or_else(|| {
            Code::NOT_FOUND.with(format!(
                "{param} names no key; give a UUID, alias/NAME, or an ARN as DescribeKey returns \
                 it"
            ))
        })
    }

    /// Returns the ARN of a key id in an RPC's response.
    pub(super) fn arn(&self, key_id: &str) -> Result<String, Error> {
        let directory = self.operations().directory();
        let arn = directory.locate_key(key_id, None).and_then(|(instance, key)| {
            Some(Account::of(instance).key_arn(&directory.aws_region(instance)?, key))
        });
        arn.ok_or_else(|| Code::INTERNAL.with("the key cannot be read"))
    }

    /// Returns the region of an instance id in an RPC's response.
    pub(super) fn region_of(&self, instance_id: &str) -> Result<String, Error> {
        let region =
            instance_id.parse().ok().and_then(|id| self.operations().directory().aws_region(id));
        region.ok_or_else(|| Code::INTERNAL.with("the instance cannot be read"))
    }

    pub(super) async fn fast<R: Rpc + Clone>(&self, request: R) -> Result<R::Response, Error> {
        let outcome = self.calls.fast(&self.signer.client, request).await;
        outcome.map_err(|failure| Error::of(failure, R::METHOD.name))
    }

    pub(super) async fn rpc<R: Rpc<Response: Default>>(
        &self,
        request: R,
    ) -> Result<R::Response, Error> {
        Ok(decode(self.call(rpc_of(&R::METHOD), request.encode_to_vec()).await?))
    }

    async fn call(&self, rpc: &EncodedRpc, request: Vec<u8>) -> Result<Bytes, Error> {
        let name = rpc.method.name;
        let is_write = self.action.kind == Kind::Write;
        let continues_action = is_write && self.has_called.swap(true, Ordering::Relaxed);
        let token = self.invocation.clone().and_then(|mut hash| {
            hash.update(name.as_bytes());
            hash.finish().as_ref().first_chunk().copied()
        });
        let retries = Retries { is_write, continues_action, token };
        let outcome = self.calls.call(&self.signer.client, rpc, request, retries).await;
        outcome.map_err(|failure| Error::of(failure, name))
    }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
