//! Commands and their stored outcomes do not depend on the code that applies them.

use twinkeep_testkit::layers::assert_layered;

#[test]
fn imports_point_to_lower_layers() {
    assert_layered(
        concat!(env!("CARGO_MANIFEST_DIR"), "/src"),
        &[&["arn_conditions", "command", "idempotency"], &["apply", "recovery"]],
    );
}
