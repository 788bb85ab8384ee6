//! The endpoint certificate, which the node presents to callers. A data node issues its own while
//! it is unsealed, and stores it on disk for use while it is sealed.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use twinkeep_core::record::{ClusterRecord, Record};
use twinkeep_pki::authority::Hosts;
use twinkeep_pki::{Credential, pem};

use super::assembly::Assembly;
use super::load_or_create_key;
use super::renewal::is_due;
use super::trust::is_superseded;
use crate::config::Config;
use crate::identity::DataDir;

/// Lifetime of an endpoint certificate: 90 days.
const LIFETIME: Duration = Duration::from_secs(90 * 24 * 3600);

fn files(data: &DataDir) -> (PathBuf, PathBuf) {
    (data.path("endpoint.pem"), data.path("endpoint.key"))
}

/// Returns the endpoint's certificate: the stored one, or a new one if the node can issue it.
pub(crate) fn credential(
    config: &Config,
    data: &DataDir,
    assembly: &Assembly,
) -> anyhow::Result<Arc<Credential>> {
    let (chain, key) = files(data);
    let now_unix = assembly.clock.unix_ms() / 1000;
    if let Ok(stored) = Credential::from_files(&chain, &key, now_unix)
        && !is_due(config, &stored, now_unix)
        && !is_outdated(config, &stored)
        && !is_superseded(assembly, &stored)
    {
        return Ok(Arc::new(stored));
    }
    if !assembly.unsealer.is_sealed() {
        issue(config, data, assembly)?;
    }
    Credential::from_files(chain, key, now_unix)
        .map(Arc::new)
        .context("the endpoint's certificate cannot be used; remove endpoint.pem and endpoint.key")
}

/// Tells whether the node is sealed and has no usable endpoint certificate, so that it cannot serve
/// until it is unsealed. This happens if the node was off for a long time, has a new address, or
/// crashed before it issued its first certificate. A certificate with either the node's IP address
/// or its host name counts as usable.
pub(crate) fn needs_unseal(config: &Config, data: &DataDir, assembly: &Assembly) -> bool {
    let (chain, key) = files(data);
    let stored = Credential::from_files(chain, key, assembly.clock.unix_ms() / 1000);
    let by_name = host_name(config).map(|name| Hosts { dns: vec![name], addresses: Vec::new() });
    let mut either = by_name.into_iter().chain([address(config)]);
    assembly.unsealer.is_sealed()
        && !stored.is_ok_and(|stored| either.any(|hosts| stored.serves(&hosts)))
}

/// Tells whether the certificate lacks a configured name or address.
pub(crate) fn is_outdated(config: &Config, credential: &Credential) -> bool {
    !credential.serves(&hosts(config))
}

/// Returns the names and the address at which callers reach this node.
fn hosts(config: &Config) -> Hosts {
    let mut dns = config.api.dns_names.clone();
    dns.extend(host_name(config).filter(|name| !config.api.dns_names.contains(name)));
    Hosts { dns, ..address(config) }
}

fn host_name(config: &Config) -> Option<String> {
    config.node.client_address.host().map(ToString::to_string)
}

fn address(config: &Config) -> Hosts {
    Hosts { dns: Vec::new(), addresses: vec![config.node.client_address.socket().ip()] }
}

/// Issues the endpoint's certificate; the node must be unsealed.
pub(crate) fn issue(config: &Config, data: &DataDir, assembly: &Assembly) -> anyhow::Result<()> {
    let view = assembly.state.latest();
    let cluster = ClusterRecord::load(&view, &())?.context("the cluster is not initialized")?;
    let authority = assembly.issuer.endpoints(&view)?;
    let certificate = authority.issue_endpoint(
        &load_or_create_key(data, "endpoint.key")?.public_key(),
        assembly.me.node,
        cluster.incarnation,
        &hosts(config),
        assembly.issuer.validity(LIFETIME).until(authority.not_after_unix()),
    )?;
    data.write("endpoint.pem", pem::certificates(&[certificate]).as_bytes())?;
    tracing::info!("the endpoint has a new certificate");
    Ok(())
}
