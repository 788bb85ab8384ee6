//! The operation layer's entry point, which all front ends share.

mod erased;
mod rpc;

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use futures::FutureExt as _;
use twinkeep_core::id::{ClusterId, NodeId};
use twinkeep_pipeline::operation::Declared as _;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pipeline::state::Caches;
use twinkeep_pipeline::{Gate, Peer, RequestContext, operation as op};
use twinkeep_proto::v1;
use twinkeep_proto::v1::method;

pub use self::rpc::{EncodedRpc, EncodedStreamRpc, GroupedRpc, Rpc};
use self::rpc::{Outcome, Routed, ServiceRpcs};
use super::access::Access;
use super::access_points::AccessPoints;
use super::approvals::{Approvals, preview};
use super::audit::AuditLog;
use super::cluster::Cluster;
use super::credentials::Credentials;
use super::crypto::Crypto;
use super::databases::Connections;
use super::external::ExternalInstances;
use super::hsm::Hardware;
use super::instances::Instances;
use super::keys::Keys;
use super::logins::Logins;
use super::network::Networks;
use super::policies::Policies;
use super::secrets::Secrets;
use crate::maintenance::dependencies::Dependencies;
use crate::maintenance::objects::EncryptionCounter;

/// All operations of a node.
pub struct Operations {
    /// For a call that moves to another thread.
    this: Weak<Self>,
    pub(crate) ports: Ports,
    pub(crate) gate: Arc<Gate>,
    pub(super) caches: Arc<Caches>,
    counter: Arc<EncryptionCounter>,
    dependencies: Arc<Dependencies>,
    access: Access,
    access_points: AccessPoints,
    audit: AuditLog,
    cluster: Cluster,
    pub(crate) crypto: Crypto,
    hsm: Hardware,
    pub(super) instances: Instances,
    keys: Keys,
    networks: Networks,
    external: ExternalInstances,
    secrets: Secrets,
    connections: Connections,
    policies: Policies,
    credentials: Credentials,
    logins: Logins,
    approvals: Approvals,
}

/// The lookups that a front end needs to authenticate or route a request. They are not audited.
#[derive(Clone, Copy)]
pub struct Directory<'a> {
    pub(super) ports: &'a Ports,
    pub(super) gate: &'a Gate,
    pub(super) caches: &'a Caches,
    pub(super) instances: &'a Instances,
}

impl Operations {
    /// Creates the operations of a node of a cluster.
    #[must_use]
    pub fn new(cluster: ClusterId, ports: Ports) -> Arc<Self> {
        let caches = Arc::new(Caches::new(&ports));
        let counter = Arc::new(EncryptionCounter::new(Arc::clone(&ports.control)));
        let crypto = Crypto::new(Arc::clone(&counter), &ports);
        let dependencies = Arc::new(Dependencies::new(&ports));
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            secrets: Secrets::new(crypto.clone(), &ports, Arc::clone(&caches)),
            connections: Connections::new(crypto.clone(), &ports),
            policies: Policies::new(&ports),
            credentials: Credentials::new(Arc::clone(&caches), &ports),
            logins: Logins::new(&ports),
            approvals: Approvals::new(&ports),
            gate: Arc::new(Gate::new(cluster, &ports, Arc::clone(&caches), preview)),
            access: Access::new(&ports),
            access_points: AccessPoints::new(&ports),
            audit: AuditLog::new(&ports),
            cluster: Cluster::new(Arc::clone(&caches), Arc::clone(&dependencies), &ports),
            crypto,
            hsm: Hardware::new(&ports),
            instances: Instances::new(Arc::clone(&caches), &ports),
            keys: Keys::new(&ports),
            networks: Networks::new(&ports),
            external: ExternalInstances::new(&ports),
            caches,
            counter,
            dependencies,
            ports,
        })
    }

    /// Authenticates, authorizes, runs and audits one unary call.
    ///
    /// The pipeline is compiled for each request type that this is used with. [`EncodedRpc`] runs
    /// management calls without that cost.
    pub fn call<R: Rpc>(
        &self,
        context: RequestContext,
        request: R,
    ) -> impl Future<Output = Outcome<R::Response>> + Send {
        request.run(self, context)
    }

    /// Returns the lookups for front ends.
    #[must_use]
    pub fn directory(&self) -> Directory<'_> {
        let Self { ports, gate, caches, instances, .. } = self;
        Directory { ports, gate, caches, instances }
    }

    /// Returns the gate, for a front end that opens a stream of calls.
    #[must_use]
    pub const fn gate(&self) -> &Arc<Gate> {
        &self.gate
    }

    /// Returns the handler of the calls on such a stream.
    #[must_use]
    pub const fn crypto(&self) -> &Crypto {
        &self.crypto
    }

    /// Returns the node's ports.
    #[must_use]
    pub const fn ports(&self) -> &Ports {
        &self.ports
    }

    /// Returns the node's caches.
    #[must_use]
    pub const fn caches(&self) -> &Arc<Caches> {
        &self.caches
    }

    /// Returns the counts of encryptions that are still to be reported.
    #[must_use]
    pub const fn counter(&self) -> &Arc<EncryptionCounter> {
        &self.counter
    }

    /// Returns the checks of the servers, buckets and HSMs that the cluster depends on.
    #[must_use]
    pub const fn dependencies(&self) -> &Arc<Dependencies> {
        &self.dependencies
    }

    /// Tells whether a sender has a client certificate or a valid bearer token. If not, its call
    /// fails whatever the request is, so a front end need not read that.
    pub async fn accepts(&self, peer: &Peer) -> bool {
        self.gate.accepts(peer).await
    }

    /// Starts audit delivery and retention on the node `me`.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn start_delivery(&self, me: NodeId) -> std::io::Result<()> {
        self.ports.delivery.start(Arc::new(super::audit::Source::new(&self.ports, me)))
    }

    /// Writes the audit records of refusals that were only counted so far. Call it before the log
    /// is closed.
    pub fn flush_refusals(&self) {
        self.gate.flush_refusals();
    }

    /// Says whether this node serves keys. Only then do instances' names resolve to it.
    pub fn set_serving(&self, is_serving: bool) {
        self.caches.peers.is_serving.store(is_serving, Ordering::Relaxed);
    }

    /// Drops all open keys. Call it after the node was sealed by other means than the `Seal` call.
    pub fn forget_open_keys(&self) {
        self.caches.forget_keys();
    }
}

impl fmt::Debug for Operations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operations").finish_non_exhaustive()
    }
}

/// Routes the RPCs of one service to a handler, and lists them in a constant. `$start` is the
/// function that runs a unary RPC from its encoded request.
macro_rules! route {
    (
        { $list:ident to $handler:ident: $type:ty, $start:ident }
        unary {$(
            $(#[$doc:meta])*
            $call:ident $name:ident $method:ident
            $request:ident $response:ident $audit:ident $retry:ident;
        )*}
        batch {$(
            $(#[$b_doc:meta])*
            $b_call:ident $b_name:ident $b_method:ident
            $b_request:ident $b_response:ident $result:ident $module:ident;
        )*}
        stream {$(
            $(#[$s_doc:meta])*
            $s_call:ident $s_name:ident $s_method:ident
            $s_request:ident $s_response:ident $s_audit:ident $s_type:ident;
        )*}
    ) => {
        const $list: ServiceRpcs = ServiceRpcs {
            unary: &[
                $(EncodedRpc { method: method::$method, start: rpc::$start::<op::$name> },)*
                $(EncodedRpc { method: method::$b_method, start: rpc::start::<v1::$b_request> },)*
            ],
            streams: &[$(EncodedStreamRpc {
                method: method::$s_method,
                start: rpc::start_stream::<op::$s_name>,
            },)*],
        };

        $(impl Routed for op::$name {
            type Handler = $type;

            fn handler(operations: &Operations) -> &$type {
                &operations.$handler
            }
        })*

        $(impl Routed for op::$s_name {
            type Handler = $type;

            fn handler(operations: &Operations) -> &$type {
                &operations.$handler
            }
        })*

        $(impl Rpc for v1::$request {
            type Response = v1::$response;

            const METHOD: method::Method = method::$method;

            fn state_index(response: &Self::Response) -> u64 {
                response.state_index
            }

            // Inline, so that it is compiled only where it is used.
            #[inline]
            fn run(
                self,
                operations: &Operations,
                context: RequestContext,
            ) -> impl Future<Output = Outcome<v1::$response>> + Send {
                let gate = &operations.gate;
                gate.call::<op::$name, _>(
                    op::$name::SPEC,
                    op::$name::handler(operations),
                    context,
                    self,
                )
                .map(|(id, result)| match result {
                    Ok(response) => Ok((id, response)),
                    Err(error) => Err(gate.failure(&error, id, method::$method)),
                })
            }
        })*

        $(impl Rpc for v1::$b_request {
            type Response = v1::$b_response;

            const METHOD: method::Method = method::$b_method;

            fn state_index(response: &Self::Response) -> u64 {
                response.state_index
            }

            fn run(
                self,
                operations: &Operations,
                context: RequestContext,
            ) -> impl Future<Output = Outcome<v1::$b_response>> + Send {
                operations.gate.batch::<op::$b_name, _>(&operations.$handler, context, self)
            }
        })*
    };
}

twinkeep_proto::access_service_rpcs!(route { ACCESS to access: Access, start_erased });
twinkeep_proto::audit_service_rpcs!(route { AUDIT to audit: AuditLog, start_erased });
twinkeep_proto::cluster_service_rpcs!(route { CLUSTER to cluster: Cluster, start_erased });
twinkeep_proto::crypto_service_rpcs!(route { CRYPTO to crypto: Crypto, start_typed });
twinkeep_proto::data_key_service_rpcs!(route { DATA_KEY to crypto: Crypto, start_erased });
twinkeep_proto::hsm_service_rpcs!(route { HSM to hsm: Hardware, start_erased });
twinkeep_proto::instance_service_rpcs!(route { INSTANCE to instances: Instances, start_erased });
twinkeep_proto::key_service_rpcs!(route { KEY to keys: Keys, start_erased });
twinkeep_proto::network_service_rpcs!(route { NETWORK to networks: Networks, start_erased });
twinkeep_proto::external_service_rpcs!(route {
    EXTERNAL to external: ExternalInstances, start_erased
});
twinkeep_proto::secret_service_rpcs!(route { SECRET to secrets: Secrets, start_erased });
twinkeep_proto::database_service_rpcs!(route {
    DATABASE to connections: Connections, start_erased
});
twinkeep_proto::policy_service_rpcs!(route { POLICY to policies: Policies, start_erased });
twinkeep_proto::credential_service_rpcs!(route {
    CREDENTIAL to credentials: Credentials, start_erased
});
twinkeep_proto::login_service_rpcs!(route { LOGIN to logins: Logins, start_erased });
twinkeep_proto::approval_service_rpcs!(route { APPROVAL to approvals: Approvals, start_erased });
twinkeep_proto::access_point_service_rpcs!(route {
    ACCESS_POINT to access_points: AccessPoints, start_erased
});

const SERVICES: &[ServiceRpcs] = &[
    ACCESS,
    AUDIT,
    CLUSTER,
    CRYPTO,
    DATA_KEY,
    HSM,
    INSTANCE,
    KEY,
    NETWORK,
    EXTERNAL,
    SECRET,
    DATABASE,
    POLICY,
    CREDENTIAL,
    LOGIN,
    APPROVAL,
    ACCESS_POINT,
];
