//! Tests that the command that each RPC declares exists.

use clap::CommandFactory;
use twinkeep_proto::v1::method;

#[test]
fn command_of_every_call_exists() {
    let root = crate::Arguments::command();
    for method in method::ALL {
        let Some(path) = method.cli else { continue };
        let found = path.split(' ').try_fold(&root, |command, name| command.find_subcommand(name));
        assert!(found.is_some(), "there is no command `{path}` for {}", method.name);
    }
}
