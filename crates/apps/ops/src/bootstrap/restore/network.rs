//! Checks that the restored network has the new nodes' address ranges. A node's range is not added
//! if the lost site's records have its vSwitch's name, or overlap it.

use std::collections::BTreeSet;

use ipnet::IpNet;
use twinkeep_client::Client;

use super::super::cluster_file::ClusterFile;
use super::super::output_dir::OutputDir;
use super::Restored;

/// Adds an item to the checklist for each data zone whose callers an enabled instance refuses.
pub(in super::super) async fn note_missing_ranges(
    ops: &Client,
    cluster: &ClusterFile,
    out: &OutputDir,
) -> anyhow::Result<()> {
    let (vpcs, name) = (ops.describe_network(Default::default()).await?.vpcs, cluster.vpc());
    let Some(vpc) = vpcs.iter().find(|vpc| vpc.name == name && vpc.instances > 0) else {
        return Ok(());
    };
    let ranges = vpc.cidrs.iter().chain(vpc.vswitches.iter().map(|vswitch| &vswitch.cidr));
    let ranges: Vec<IpNet> = ranges.filter_map(|text| text.parse().ok()).collect();
    let data = cluster.nodes.values().filter(|node| node.is_data());
    for cidr in data.map(|node| cluster.cidr(&node.zone).trunc()).collect::<BTreeSet<_>>() {
        if !ranges.iter().any(|range| range.contains(&cidr)) {
            let item = format!(
                "Enabled instances refuse callers in {cidr}, the range of a new node. To admit \
                 them, run `twinkeep network vpc add-cidr {name} --cidr {cidr}`."
            );
            Restored::note(out, &item)?;
        }
    }
    Ok(())
}
