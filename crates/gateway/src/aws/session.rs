//! The RPCs of one action.
//!
//! AWS's SDKs send no `min_state_index`. So that they read their own writes through any node, the
//! node catches up with the leader as the action's [`Kind`] says.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::request::Parts;
use parking_lot::Mutex;
use prost::Message as _;
use ring::digest;
use serde_json::Value;
use twinkeep_api::{Operations, Rpc};
use twinkeep_core::arn::{Account, REGION};
use twinkeep_core::id::RequestId;

use super::error::{Code, Error, JSON, Reply, response};
use super::key_name::{KeyName, Target};
use super::params::{Params, invalid, wipe};
use super::signature::Signer;
use crate::client::rpc_named;

/// SDKs send the same random value with every attempt of a call.
const INVOCATION_ID: &str = "amz-sdk-invocation-id";
const KEY_NAME_BYTES_MAX: usize = 2048;

/// Decides when the node catches up with the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// After a refusal.
    Use,
    /// Before the action.
    Read,
    /// Before the action and between its RPCs.
    Write,
}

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
    /// The id of the action's main RPC, or else of its first.
    request: Mutex<Option<RequestId>>,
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
            for part in [caller, action, id.as_bytes(), body] {
                hash.update(part);
                hash.update(&[0]);
            }
            hash
        });
        let (request, has_called) = Default::default();
        Ok(Self { signer, action, params, invocation, request, has_called })
    }

    pub(super) async fn run(mut self) -> Result<Response, Error> {
        let is_dry_run = self.params.flag("DryRun")?;
        self.signer.client =
            self.signer.client.with_details(is_dry_run.then(|| ("dry-run", "true".to_owned())));
        let outcome = self.on_current_state().await;
        let request = *self.request.lock();
        let mut reply = outcome.map_err(|error| Error {
            request: error.request.or(request),
            ..self.name_missing(error)
        })?;
        remove_nulls(&mut reply);
        let body = (!is_dry_run).then(|| serde_json::to_vec(&reply).expect("a value serializes"));
        reply.as_object_mut().into_iter().for_each(wipe);
        body.map(|body| response(200, JSON, request, body)).ok_or_else(|| Error {
            request,
            ..Code(400, "DryRunOperationException")
                .with("the request would have succeeded without DryRun")
        })
    }

    async fn on_current_state(&self) -> Reply {
        let attempt = || (self.action.run)(self, &self.params);
        if self.action.kind != Kind::Use {
            self.operations().catch_up().await;
            return attempt().await;
        }
        let may_be_stale = |error: &Error| {
            [Code::DENIED, Code::NOT_FOUND, Code::DISABLED, Code::STATE].contains(&error.code)
                && error.request.is_some()
        };
        self.signer.client.retry_after_catch_up(attempt, may_be_stale).await
    }

    /// RPCs deny a missing key, so that it looks like another tenant's. AWS's clients need
    /// NotFoundException, which here says only that the caller's own instance lacks the key.
    fn name_missing(&self, error: Error) -> Error {
        if error.code != Code::DENIED && error.code != Code::NOT_FOUND {
            return error;
        }
        let home = self.signer.home().filter(|home| home.describes_keys).map(|home| home.instance);
        let is_missing = |name: &KeyName| {
            let found = self.operations().locate_key(&name.to_native(self.operations()), home);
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
            _ => &["KeyId", "TargetKeyId", "SourceKeyId", "DestinationKeyId"],
        };
        let mut texts = params.iter().filter_map(|param| self.params.text(param).ok()?);
        match texts.find(|text| KeyName::parse(text).as_ref().is_some_and(is_missing)) {
            // Terraform would conclude that the key is deleted, and create another.
            Some(text) if !self.operations().is_fresh() => Code::UNAVAILABLE.with(format!(
                "this node has lost contact with the leader and does not know {text}; call another node"
            )),
            Some(text) => Code::NOT_FOUND.with(format!("{text} does not exist in this account")),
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

    fn key_name(&self, param: &str) -> Result<KeyName, Error> {
        let text = self.params.required(param)?;
        if !(1..=KEY_NAME_BYTES_MAX).contains(&text.len()) {
            return Err(invalid(param, format!("1 to {KEY_NAME_BYTES_MAX} bytes long")));
        }
        KeyName::parse(text).ok_or_else(|| {
            Code::NOT_FOUND.with(format!(
                "{param} names no key; give a UUID, alias/NAME, or an ARN in {REGION} as DescribeKey returns it"
            ))
        })
    }

    /// Returns the ARN of a key id in an RPC's response.
    pub(super) fn arn(&self, key_id: &str) -> Result<String, Error> {
        let found = self.operations().locate_key(key_id, None);
        let (instance, key) = found.ok_or_else(|| Code::INTERNAL.with("the key cannot be read"))?;
        Ok(Account::of(instance).key_arn(key))
    }

    /// Use the `rpc!` macro.
    pub(super) async fn call<R: Rpc<Response: Default>>(
        &self,
        type_name: &str,
        request: R,
    ) -> Result<R::Response, Error> {
        let name = type_name.trim_end_matches("Request");
        let response = self.call_encoded(name, request.encode_to_vec()).await?;
        Ok(R::Response::decode(response).expect("this process encoded the response"))
    }

    async fn call_encoded(&self, name: &str, request: Vec<u8>) -> Result<Bytes, Error> {
        debug_assert!(self.action.rpcs.contains(&name), "{} lacks {name}", self.action.name);
        let is_write = self.action.kind == Kind::Write;
        let continues = is_write && self.has_called.swap(true, Ordering::Relaxed);
        if continues {
            self.operations().catch_up().await;
        }
        let token = self.invocation.clone().and_then(|mut hash| {
            hash.update(name.as_bytes());
            hash.finish().as_ref().first_chunk().copied()
        });
        let rpc = rpc_named(name).expect("each request type has an RPC");
        let outcome =
            self.signer.client.call_with_token(rpc, request, token, is_write, continues).await;
        let (id, response) = outcome
            .expect("this process encoded the request")
            .map_err(|failure| Error::of(failure, name))?;
        let mut request = self.request.lock();
        if request.is_none() || name == self.action.rpcs[0] {
            *request = Some(id);
        }
        Ok(Bytes::from_owner(response))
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
