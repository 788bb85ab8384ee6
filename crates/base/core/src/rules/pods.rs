//! Nodes in Kubernetes pods. Kubernetes may assign any address of their vSwitch, so an instance
//! cannot reserve addresses there (ADR 92).

use crate::address::{Addresses, HostName};
use crate::name::VswitchName;
use crate::network::members;
use crate::record::InstanceRecord;
use crate::record::rules;
use crate::state::{Fault, Read};

/// Reads the instances whose reservations keep nodes from these addresses. A pod cannot choose its
/// address, so no reservation applies to a pod.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn blocking_instances<'a>(
    state: &(impl Read + ?Sized),
    wanted: impl IntoIterator<Item = &'a Addresses>,
) -> Result<Vec<InstanceRecord>, Fault> {
    let exempts_pods = rules(state)?.has_pod_ranges();
    let bound =
        wanted.into_iter().filter(|node| !(exempts_pods && is_pod(node.peer_host.as_ref())));
    InstanceRecord::holding_addresses(
        state,
        bound.flat_map(|node| [node.client.ip(), node.peer.ip()]),
    )
}

/// Returns the vSwitches in which a node runs as a pod.
pub fn pod_ranges(state: &(impl Read + ?Sized)) -> Result<Vec<VswitchName>, Fault> {
    if !rules(state)?.has_pod_ranges() {
        return Ok(Vec::new());
    }
    let pods = members(state)?.into_iter().filter(|node| is_pod(node.peer_host.as_ref()));
    Ok(pods.map(|node| node.placement.vswitch).collect())
}

/// Kubernetes' DNS specification names a pod `POD.SERVICE.NAMESPACE.svc.DOMAIN`.
fn is_pod(host: Option<&HostName>) -> bool {
    host.is_some_and(|host| host.as_str().split('.').nth(3) == Some("svc"))
}
