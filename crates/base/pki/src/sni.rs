//! Selects a certificate by the client's hello: an instance's by its name, or the node's by ALPN.

use std::fmt::Debug;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use twinkeep_core::id::InstanceId;
use twinkeep_core::instance::endpoint::instance_of;

use crate::Credential;
use crate::pinned::NODE_KEY_ALPN;

/// The certificates of instances' names.
pub trait InstanceCertificates: Debug + Send + Sync {
    /// Returns an instance's certificate, if it has one. Called in the handshake, before the client
    /// is authenticated.
    fn of(&self, instance: InstanceId) -> Option<Arc<Credential>>;
}

#[derive(Debug)]
struct ByName {
    instances: Arc<dyn InstanceCertificates>,
    otherwise: Arc<dyn ResolvesServerCert>,
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        match hello
            .server_name()
            .and_then(instance_of)
            .and_then(|instance| self.instances.of(instance))
        {
            Some(credential) => credential.resolve(hello),
            None => self.otherwise.resolve(hello),
        }
    }
}

/// Returns a configuration that presents instances' certificates for their names, and its own for
/// any other.
#[must_use]
pub fn with_instances(
    config: Arc<ServerConfig>,
    instances: Arc<dyn InstanceCertificates>,
) -> Arc<ServerConfig> {
    let mut config = Arc::unwrap_or_clone(config);
    config.cert_resolver = Arc::new(ByName { instances, otherwise: config.cert_resolver });
    Arc::new(config)
}

#[derive(Debug)]
struct ByProtocol {
    node: Arc<Credential>,
    otherwise: Arc<dyn ResolvesServerCert>,
}

impl ResolvesServerCert for ByProtocol {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if hello.alpn().is_some_and(|mut names| names.any(|name| name == NODE_KEY_ALPN)) {
            self.node.resolve(hello)
        } else {
            self.otherwise.resolve(hello)
        }
    }
}

/// Returns a configuration that presents the node certificate to a
/// [pinned caller](crate::tls::pinned_caller). Apply it last, so that it takes precedence over the
/// server name.
#[must_use]
pub fn with_node_certificate(
    config: Arc<ServerConfig>,
    node: Arc<Credential>,
) -> Arc<ServerConfig> {
    let mut config = Arc::unwrap_or_clone(config);
    config.cert_resolver = Arc::new(ByProtocol { node, otherwise: config.cert_resolver });
    Arc::new(config)
}

/// Tells whether a host is the name of an instance.
#[must_use]
pub fn is_instance_name(host: &str) -> bool {
    instance_of(host).is_some()
}
