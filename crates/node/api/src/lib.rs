//! The operations of a node: [`Operations`], and one handler for each RPC.
//!
//! Every call passes the gate of [`twinkeep_pipeline`] before and after its handler.

mod handlers;
pub mod maintenance;

pub use handlers::{
    ClientKeyError, Crypto, Directory, EncodedRpc, EncodedStreamRpc, GroupedRpc, Home, ListKind,
    Namespace, NamespaceError, Operations, PolicyDraft, Rpc, XksStatus,
};

#[cfg(test)]
mod tests {
    #[test]
    fn maintenance_imports_no_handler() {
        twinkeep_testkit::layers::assert_layered(
            concat!(env!("CARGO_MANIFEST_DIR"), "/src"),
            &[&["maintenance"], &["handlers"]],
        );
    }
}
