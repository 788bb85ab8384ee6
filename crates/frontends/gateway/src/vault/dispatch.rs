//! Authenticates a request, and finds its instance, mount and route.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderName, StatusCode};
use prost::Message as _;
use twinkeep_api::{Namespace, NamespaceError, Operations};
use twinkeep_core::external::ProxyPath;
use twinkeep_core::id::InstanceId;
use twinkeep_core::mount::{MountEngine, MountPath, Mounts};
use twinkeep_pipeline::{Peer, Principal, UNKNOWN_OPERATION};
use twinkeep_proto::v1;
use zeroize::{Zeroize as _, Zeroizing};

use super::call::{Call, Refused, Route};
use super::error::Error;
use super::params::{Params, decode_body, is_form, parse_body, parse_form, wipe};
use super::target::{Target, Verb, arguments};
use super::{auth, kv, status, sys, transit};
use crate::audit;
use crate::client::{ActionCalls, CatchUp, Kind, LocalClient, peer_as, rpc_named};
use crate::detached::Detached;
use crate::http::{BodyError, check_repeated_headers, read_large_body};
use crate::json::PATH_PREFIX;
use crate::limits::{BODY_BYTES_MAX, VAULT_AUTH_BODY_BYTES_MAX};
use crate::routing::READ_ONLY;

const TOKEN: HeaderName = HeaderName::from_static("x-vault-token");
const NAMESPACE: HeaderName = HeaderName::from_static("x-vault-namespace");
const WRAP_TTL: HeaderName = HeaderName::from_static("x-vault-wrap-ttl");
const TRACE: HeaderName = HeaderName::from_static("traceparent");

const STALE: &str =
    "this node does not know the path and has not heard from a leader; call another node";

/// The paths of one engine, or of `auth/` or `sys/`.
#[derive(Debug)]
pub struct Section {
    /// The first segment of its paths; for an engine, its default mount.
    pub prefix: &'static str,
    /// The supported paths. The first that matches is used.
    pub routes: &'static [Route],
    /// The paths that are refused with a reason.
    pub refused: &'static [Refused],
    mount_type: &'static str,
}

const TRANSIT: Section = Section {
    prefix: "transit",
    routes: transit::ROUTES,
    refused: transit::REFUSED,
    mount_type: "transit",
};
const KV: Section =
    Section { prefix: "secret", routes: kv::ROUTES, refused: kv::REFUSED, mount_type: "kv" };
const KV_1: Section =
    Section { prefix: "kv", routes: kv::unversioned::ROUTES, refused: &[], mount_type: "kv" };
const AUTH: Section =
    Section { prefix: "auth", routes: auth::ROUTES, refused: auth::REFUSED, mount_type: "token" };
const SYS: Section =
    Section { prefix: "sys", routes: sys::ROUTES, refused: sys::REFUSED, mount_type: "system" };

/// All paths that need a token.
pub const SECTIONS: [Section; 5] = [TRANSIT, KV, KV_1, AUTH, SYS];

impl Section {
    pub(super) fn find<'a>(
        &self,
        verb: Verb,
        path: &'a str,
    ) -> Result<(&'static Route, Vec<&'a str>), Error> {
        let mut routes = self.routes.iter().filter(|route| route.verb == verb);
        if let Some(found) = routes.find_map(|route| Some((route, arguments(route.path, path)?))) {
            return Ok(found);
        }
        let matches = |pattern| arguments(pattern, path).is_some();
        Err(if let Some(refused) = self.refused.iter().find(|refused| matches(refused.path)) {
            Error::invalid(format!("this path is not supported: {}", refused.reason))
        } else if self.routes.iter().any(|route| matches(route.path)) {
            Error::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "unsupported operation: this path takes another HTTP method",
            )
        } else {
            Error::new(StatusCode::NOT_FOUND, "unsupported path; see docs/reference/vault-paths.md")
        })
    }
}

/// Tells whether a request that matches no other route is for the Vault API. The JSON API's paths
/// have a single segment after `/v1/`.
pub(crate) fn is_call(request: &Request) -> bool {
    let path = request.uri().path();
    path.strip_prefix(PATH_PREFIX).is_some_and(|rest| {
        request.headers().contains_key(TOKEN)
            || rest.trim_end_matches('/').contains('/') && !path.contains(ProxyPath::SUFFIX)
    })
}

/// The Vault API of one node.
pub(crate) struct VaultApi {
    operations: Arc<Operations>,
}

impl VaultApi {
    pub(crate) fn new(operations: &Arc<Operations>) -> Self {
        Self { operations: Arc::clone(operations) }
    }

    pub(crate) async fn serve(&self, request: Request, is_ready: bool) -> Response {
        self.respond(request, is_ready).await.unwrap_or_else(|mut error| {
            // It may have been created since. Clients take "not found" as final.
            let is_missing =
                error.status == StatusCode::NOT_FOUND || error.is(v1::ErrorReason::NotFound);
            if is_missing && !self.operations.is_fresh() {
                error.status = StatusCode::SERVICE_UNAVAILABLE;
                error.message = STALE.to_owned();
            }
            error.into_response()
        })
    }

    async fn respond(&self, request: Request, is_ready: bool) -> Result<Response, Error> {
        let (operations, (mut head, body)) = (&self.operations, request.into_parts());
        let target = Target::parse(&head.method, &head.uri)?;
        if let Some(response) = status::respond(operations, &target, is_ready) {
            audit::of(&head.extensions).iter().for_each(|audit| audit.settle());
            return response;
        }
        check_repeated_headers(
            &head.headers,
            &["authorization", "x-vault-token", "x-vault-namespace", "x-vault-wrap-ttl"],
        )
        .map_err(Error::invalid)?;
        if !matches!(header(&head, &WRAP_TTL), "" | "0") {
            return Err(Error::invalid(
                "response wrapping is not supported; omit X-Vault-Wrap-TTL, and hand over a \
                 secret id with num_uses=1 and a short ttl",
            ));
        }
        if named_instance(&head).is_some_and(|name| operations.directory().is_root_namespace(name))
        {
            head.headers.remove(NAMESPACE);
        }
        let mut request = Incoming::new(head, target);
        let is_on_role = |found: Located<'_>| found.route.path.starts_with(auth::ROLES);
        if request.target.path.starts_with("auth/") && !request.locate().is_ok_and(is_on_role) {
            request.read(body, VAULT_AUTH_BODY_BYTES_MAX).await?;
            if request.locate()?.route.path == auth::LOGIN {
                request.begin_login(operations).await?;
                if request.token.is_empty() {
                    return request.run(operations).await;
                }
            }
            // Before the handler, whose refusal would make the node catch up for a stranger.
            if !operations.accepts(&request.peer).await {
                return Err(
                    Box::pin(request.refuse(operations, "GetCallerIdentity", Vec::new())).await
                );
            }
            return request.run(operations).await;
        }
        // Before the body is read, so that a stranger's body gets no memory.
        let kind = request.enter(operations).await?;
        request.read(body, BODY_BYTES_MAX).await?;
        if kind == Kind::Use {
            return request.run(operations).await;
        }
        let node = Arc::clone(operations);
        let task = Detached::of(&request.head.extensions, &request.body);
        let running = Box::pin(async move { request.run(&node).await });
        if kind == Kind::Read {
            return operations.gate().movable(running).await;
        }
        task.run(running).await.unwrap_or_else(|| Err(Error::internal("the service failed")))
    }
}

/// A request on its way to a handler.
struct Incoming {
    head: Parts,
    target: Target,
    body: Bytes,
    token: Zeroizing<Box<str>>,
    peer: Arc<Peer>,
    namespace: Option<Namespace>,
    /// Whether the node has caught up with the leader since the request arrived.
    is_current: bool,
}

/// The route of a request.
struct Located<'a> {
    mount: Option<&'a MountPath>,
    mount_type: &'static str,
    route: &'static Route,
    args: Vec<&'a str>,
}

impl Incoming {
    fn new(mut head: Parts, target: Target) -> Self {
        // `peer_as` passes it on to the policies.
        head.extensions.insert(Arc::new(target.for_policies()));
        let token = match (header(&head, &TOKEN), header(&head, &AUTHORIZATION).split_once(' ')) {
            ("", Some((scheme, token))) if scheme.eq_ignore_ascii_case("bearer") => token,
            (token, _) => token,
        };
        let (peer, token) = (sender(&head, token), Zeroizing::new(token.into()));
        Self { head, target, body: Bytes::new(), token, peer, namespace: None, is_current: false }
    }

    /// Replaces the header's token, which is often an expired one. The sender is the JWT if its
    /// issuer's rules decide the login, and otherwise anonymous.
    async fn begin_login(&mut self, operations: &Operations) -> Result<(), Error> {
        let mount = self.locate()?.args[0];
        let mut login =
            auth::login::request(Params(&self.target.params), mount, named_instance(&self.head))?;
        login.secret_id.zeroize();
        self.peer = sender(&self.head, &login.jwt);
        if login.jwt.is_empty()
            || !operations.directory().is_login_by_rules(&login, &self.peer).await
        {
            login.jwt.zeroize();
            self.peer = Arc::new(peer_as(Principal::Anonymous, &self.head));
        }
        self.token = Zeroizing::new(Zeroizing::new(login.jwt).as_str().into());
        Ok(())
    }

    /// Finds the instance and the route. Unless that is a use of a key or secret, or the token is
    /// not accepted, the node first catches up with the leader.
    async fn enter(&mut self, operations: &Operations) -> Result<Kind, Error> {
        let named = named_instance(&self.head);
        self.namespace = operations.directory().namespace(&self.peer, named).await.ok();
        if self.namespace.is_some()
            && self.locate().is_ok_and(|found| found.route.kind == Kind::Use)
        {
            return Ok(Kind::Use);
        }
        if operations.accepts(&self.peer).await {
            self.is_current = operations.catch_up().await;
        }
        match operations.directory().namespace(&self.peer, named).await {
            Ok(namespace) => self.namespace = Some(namespace),
            Err(NamespaceError::Denied) => {
                // Without an instance, a role in another tenant would change the recorded outcome.
                let intended = || {
                    operations
                        .gate()
                        .intended_instance(&self.peer, None)
                        .map(|one| one.id.to_string())
                };
                let instance_id = named.map(str::to_owned).or_else(intended).unwrap_or_default();
                let request = v1::DescribeInstanceRequest { instance_id, ..Default::default() };
                return Err(Box::pin(self.refuse(
                    operations,
                    "DescribeInstance",
                    request.encode_to_vec(),
                ))
                .await);
            }
            Err(NamespaceError::Ambiguous) => {
                return Err(Error::invalid(
                    "the caller has several instances; set VAULT_NAMESPACE to one, or run \
                     `twinkeep access set-default-instances`",
                ));
            }
            Err(NamespaceError::Unavailable) => {
                let message = "this node cannot read its state; call another node";
                return Err(Error::new(StatusCode::SERVICE_UNAVAILABLE, message));
            }
        }
        Ok(self.locate()?.route.kind)
    }

    /// Makes a call that will fail, so that a refused request has an audit record.
    async fn refuse(&self, operations: &Operations, rpc: &str, request: Vec<u8>) -> Error {
        let denied = Error::new(
            StatusCode::FORBIDDEN,
            "permission denied: the caller has no access to the instance, or it does not exist; \
             check VAULT_NAMESPACE and the caller's roles",
        );
        let Some(rpc) = rpc_named(rpc) else { return denied };
        let instance = operations.gate().intended_instance(&self.peer, named_instance(&self.head));
        let pattern =
            self.describe(instance.as_ref().map(|one| (one.id, &one.settings.properties.mounts)));
        let client = self.client(operations, pattern);
        let Ok(Err(failure)) = client.call_encoded(rpc, request.into()).await else {
            return denied;
        };
        match failure.reason {
            v1::ErrorReason::PermissionDenied
            | v1::ErrorReason::NotFound
            | v1::ErrorReason::InvalidField => Error { request: Some(failure.request), ..denied },
            _ => failure.into(),
        }
    }

    /// Describes a refused request for its audit record, and returns the pattern of its path.
    fn describe(&self, instance: Option<(InstanceId, &Mounts)>) -> &'static str {
        let section = self.section(instance.map(|(_, mounts)| mounts));
        let route =
            section.and_then(|(section, _, rest)| section.find(self.target.verb, rest).ok());
        let operation = route.as_ref().map(|(route, _)| route.rpcs[0]);
        let matched = route.map(|(route, args)| (route.path, args)).or_else(|| {
            let (section, _, rest) = section?;
            section.refused.iter().find_map(|one| Some((one.path, arguments(one.path, rest)?)))
        });
        let (pattern, args) = matched.unwrap_or(("unknown", Vec::new()));
        audit::note(&self.head, |notes| {
            notes.peer = Some(Arc::clone(&self.peer));
            notes.operation = operation.or(Some(UNKNOWN_OPERATION));
            notes.is_unsupported = operation.is_none() && (instance.is_some() || section.is_some());
            notes.action = Some(("vault-path", pattern));
            notes.instance = instance.map(|(id, _)| id);
            let (Some(id), Some((_, Some(mount), _))) = (notes.instance, section) else { return };
            let placeholders = pattern.split('/').filter(|part| part.starts_with([':', '*']));
            for (placeholder, arg) in placeholders.zip(args) {
                match (placeholder, mount.alias(arg), mount.secret_name(arg)) {
                    (":name", Ok(alias), _) => notes.key = format!("{id}/{alias}"),
                    ("*path", _, Ok(name)) => notes.secret = (id.to_string(), name.to_string()),
                    _ => {}
                }
            }
        });
        pattern
    }

    /// Splits the path into its section, its mount and the rest.
    fn section<'a>(
        &'a self,
        mounts: Option<&'a Mounts>,
    ) -> Option<(&'static Section, Option<&'a MountPath>, &'a str)> {
        let path = self.target.path.as_str();
        Some(match path.split_once('/') {
            Some(("auth", rest)) => (&AUTH, None, rest),
            Some(("sys", rest)) => (&SYS, None, rest),
            _ => match mounts?.find(path)? {
                (mount, MountEngine::Transit, rest) => (&TRANSIT, Some(mount), rest),
                (mount, MountEngine::Kv, rest) => (&KV, Some(mount), rest),
                (mount, MountEngine::Kv1, rest) => (&KV_1, Some(mount), rest),
            },
        })
    }

    fn locate(&self) -> Result<Located<'_>, Error> {
        let mounts = self.namespace.as_ref().map(Namespace::mounts);
        let Some((section, mount, rest)) = self.section(mounts) else {
            let message = "no handler for route: the instance has no such mount; add it with \
                           `twinkeep instance mount`";
            return Err(Error::new(StatusCode::NOT_FOUND, message));
        };
        let (route, args) = section.find(self.target.verb, rest)?;
        Ok(Located { mount, mount_type: section.mount_type, route, args })
    }

    /// Reads the body of a verb that has one. Its parameters replace those of the query.
    async fn read(&mut self, body: Body, bytes_max: usize) -> Result<(), Error> {
        if !self.target.verb.has_body() {
            return Ok(());
        }
        let read = read_large_body(body, bytes_max, &self.head.extensions).await;
        let bytes = read.map_err(|error| match error {
            BodyError::TooLarge => Error::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the body is over the limit of {bytes_max} bytes; split the request"),
            ),
            BodyError::Incomplete => Error::invalid("the body is incomplete"),
            BodyError::TimedOut => {
                Error::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time")
            }
        })?;
        self.body = decode_body(bytes)?;
        // Elsewhere, a mistyped JSON body would be read as a form and could replace a secret.
        let takes_form = self.target.path.starts_with("auth/");
        self.target.params = if takes_form && is_form(header(&self.head, &CONTENT_TYPE), &self.body)
        {
            parse_form(&self.body)?
        } else {
            parse_body(&self.body)?
        };
        Ok(())
    }

    fn client<'a>(&self, operations: &'a Operations, pattern: &str) -> LocalClient<'a> {
        LocalClient::new(operations, Arc::clone(&self.peer))
            .with_report(&self.head.extensions)
            .with_trace(self.head.headers.get(TRACE).and_then(|value| value.to_str().ok()))
            .with_unused_context()
            .with_names_only()
            .with_details([("vault-path", pattern.to_owned())])
    }

    async fn run(&self, operations: &Operations) -> Result<Response, Error> {
        let Located { mount, mount_type, route, args } = self.locate()?;
        audit::note(&self.head, |notes| {
            notes.instance = self.namespace.as_ref().map(Namespace::id)
        });
        if self.namespace.as_ref().zip(mount).is_some_and(|(own, at)| own.has_outdated_rules(at)) {
            let message = "permission denied: the caller's Vault policy was written for another \
                           engine or KV version at this mount; update it with `twinkeep access \
                           put-policy`";
            return Err(Error::new(StatusCode::FORBIDDEN, message));
        }
        let call = Call {
            client: self.client(operations, route.path),
            extensions: &self.head.extensions,
            route,
            params: Params(&self.target.params),
            body: &self.body,
            token: &self.token,
            named_instance: named_instance(&self.head),
            is_read_only: self.head.headers.contains_key(READ_ONLY),
            args,
            namespace: self.namespace.as_ref(),
            mount,
            calls: ActionCalls::new(route.rpcs, CatchUp::AfterCalls)
                .with_current_state(self.is_current),
        };
        let has_path_rules = || mount.and(call.namespace).is_some_and(Namespace::has_path_rules);
        call.respond(mount_type)
            .await
            .map_err(|error| if has_path_rules() { error.for_path_rules() } else { error })
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if audit::of(&self.head.extensions).is_some_and(|audit| !audit.is_settled()) {
            self.describe(self.namespace.as_ref().map(|one| (one.id(), one.mounts())));
        }
        self.target.params.values_mut().for_each(wipe);
    }
}

/// Returns a header's value, or the empty string. A value that is not ASCII must not count as
/// absent, and becomes one that is never valid.
fn header<'a>(head: &'a Parts, name: &HeaderName) -> &'a str {
    head.headers.get(name).map_or("", |value| value.to_str().unwrap_or("?"))
}

fn named_instance(head: &Parts) -> Option<&str> {
    Some(header(head, &NAMESPACE).trim_matches('/')).filter(|name| !name.is_empty())
}

fn sender(head: &Parts, token: &str) -> Arc<Peer> {
    if token.is_empty() {
        let why = "missing client token; send a Twinkeep token or a JWT in X-Vault-Token";
        return Arc::new(peer_as(Principal::Rejected(why), head));
    }
    let header = Zeroizing::new(["Bearer ", token].concat().into_boxed_str());
    let peer = peer_as(Principal::Anonymous, head);
    Arc::new(peer.with_authorization(Some(header.as_bytes()), head.extensions.get()))
}
