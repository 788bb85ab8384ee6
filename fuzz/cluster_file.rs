//! The cluster file of `twinkeep cluster bootstrap`, and the node list that operators approve.

#![no_main]

use twinkeep_ops::bootstrap::cluster_file;
use twinkeep_orders::NodeList;
use twinkeep_files::text::from_toml;

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Ok(cluster) = cluster_file::ClusterFile::parse(text) {
        for node in cluster.nodes.values() {
            from_toml::<toml::Table>(&cluster.node_config(node).unwrap()).unwrap();
        }
    }
    if let Ok(list) = NodeList::parse(text) {
        assert_eq!(NodeList::parse(&list.to_text()).ok(), Some(list));
    }
});
