//! External instances and AccessKeys: versions, replays and limits.

use twinkeep_core::access_key::{AccessKey, AccessKeyChange, AccessKeyId};
use twinkeep_core::external::{ExternalChange, ExternalRefusal};
use twinkeep_core::id::InstanceId;
use twinkeep_core::record::{BackendKind, InstanceKind};
use twinkeep_testkit::records::sealed;

use super::*;

const EXTERNAL: InstanceId = InstanceId::from_bytes([0x78; 16]);

fn raised() -> Node {
    let mut node = two_zones();
    applied(&mut node, Command::RaiseVersion { to: version::EXTERNAL, expected: Revision::FIRST });
    node
}

fn external_instance() -> Command {
    let Command::CreateInstance(mut new) = create_instance("external", EXTERNAL) else { panic!() };
    new.kind = InstanceKind::External;
    Command::CreateInstance(new)
}

fn id(number: u8) -> AccessKeyId {
    AccessKeyId::from_random([number; 22])
}

fn create(number: u8) -> Command {
    let (kind, owner, row) = AccessKey::secret_id(&id(number));
    AccessKeyChange::Create(id(number), caller("app"), sealed(kind, owner, row)).into()
}

fn succeeds(node: &mut Node, command: Command) {
    let outcome = node.apply_one(command);
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
}

#[test]
fn external_instance_takes_only_linked_keys_and_each_external_key_once() {
    let mut node = raised();
    succeeds(&mut node, external_instance());
    let new = |number, backend| {
        let Command::CreateKey(mut new) = create_key(number) else { panic!() };
        (new.instance, new.sealed.instance, new.backend) = (EXTERNAL, EXTERNAL, backend);
        new
    };
    let link = |number| {
        Command::from(ExternalChange::AddKey(new(number, BackendKind::Xks), "one".parse().unwrap()))
    };
    assert_eq!(
        refusal(&mut node, Command::CreateKey(new(1, BackendKind::Software))),
        Refusal::NoInstance(EXTERNAL)
    );
    succeeds(&mut node, link(1));
    assert!(matches!(
        refusal(&mut node, link(2)),
        Refusal::External(ExternalRefusal::KeyInUse(..))
    ));
}

#[test]
fn replay_does_not_bring_a_revoked_access_key_back() {
    let mut node = raised();
    (0..8).for_each(|number| succeeds(&mut node, create(number)));
    assert!(matches!(refusal(&mut node, create(8)), Refusal::LimitReached { max: 8, .. }));
    succeeds(&mut node, AccessKeyChange::Revoke(id(0)).into());
    refusal(&mut node, create(0));
    assert_eq!(SealedRecord::load(&node.state, &AccessKey::secret_id(&id(0))).unwrap(), None);
    succeeds(&mut node, create(8));
}
