//! The order of modules that the crate's documentation states.

use twinkeep_testkit::layers::assert_layered;

#[test]
fn imports_point_to_lower_layers() {
    assert_layered(
        concat!(env!("CARGO_MANIFEST_DIR"), "/src"),
        &[
            &["ui"],
            &["system"],
            &["context"],
            &["service"],
            &["commands"],
            &["help", "invocation", "manual", "reference", "file_options", "rpcs"],
        ],
    );
}
