//! What a command reads and writes does not grow with the number of other tenants.

use std::cell::Cell;

use twinkeep_core::access_key::{AccessKey, AccessKeyChange, AccessKeyId};
use twinkeep_core::id::{InstanceId, KeyVersionId, ValueId};
use twinkeep_core::instance::{InstanceChange, InstanceEdit, PlacementRequest};
use twinkeep_core::lifecycle::{LifecycleChange, LifecycleEdit};
use twinkeep_core::network::{Network, NetworkEdit};
use twinkeep_core::record::{InstanceRecord, SealedBlob};
use twinkeep_core::secret::{Create, NewVersion, Secret, SecretChange, SecretEdit, Value};
use twinkeep_core::state::{Fault, Read, Rows, Table, Write};
use twinkeep_testkit::records::sealed;

use super::secrets::raised;
use super::*;

/// Counts the bytes of the rows that are read and written.
struct Counting<'a>(&'a mut Memory, Cell<usize>);

impl Counting<'_> {
    fn add(&self, bytes: usize) {
        self.1.set(self.1.get() + bytes);
    }
}

impl Read for Counting<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        let value = self.0.get(table, key)?;
        self.add(key.len() + value.as_ref().map_or(0, Vec::len));
        Ok(value)
    }

    fn scan(&self, table: Table, prefix: &[u8], from: &[u8], limit: usize) -> Result<Rows, Fault> {
        let rows = self.0.scan(table, prefix, from, limit)?;
        self.add(rows.iter().map(|(key, value)| key.len() + value.len()).sum());
        Ok(rows)
    }
}

impl Write for Counting<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: Vec<u8>) {
        self.add(key.len() + value.len());
        self.0.put(table, key, value);
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.add(key.len());
        self.0.delete(table, key);
    }
}

/// Applies a command, and returns its name and the bytes that it read and wrote.
pub(super) fn cost(node: &mut Node, command: Command) -> (String, usize) {
    let name = format!("{command:?}");
    let (signed, trust) = (node.signed_by(1, &node.key, vec![command]), node.trust());
    node.index += 1;
    let mut state = Counting(&mut node.state, Cell::new(0));
    let outcomes =
        apply_entry(&mut state, node.index, &signed.to_bytes(), &trust, &RingVerifier).unwrap();
    assert!(matches!(outcomes[..], [Outcome::Applied(_)]), "{name}: {outcomes:?}");
    (name, state.1.get())
}

/// Asserts that each command costs at most 1.5 times as much beside 300 tenants as beside 10.
pub(super) fn assert_flat(costs: impl Fn(u16) -> Vec<(String, usize)>) {
    let pairs = costs(10).into_iter().zip(costs(300));
    let grown: Vec<_> = pairs
        .filter(|((_, few), (_, many))| 2 * *many > 3 * *few)
        .map(|((name, few), (_, many))| format!("{few} and {many} bytes for {name:.120}"))
        .collect();
    assert!(grown.is_empty(), "{grown:#?}");
}

fn id_bytes(number: u16) -> [u8; 16] {
    let mut bytes = [0x55; 16];
    bytes[..2].copy_from_slice(&number.to_be_bytes());
    bytes
}

pub(super) fn tenant(number: u16) -> InstanceId {
    InstanceId::from_bytes(id_bytes(number))
}

/// Gives each tenant a key with the alias `alias/app`, a secret `db` and an AccessKey.
pub(super) fn with_tenants(version: ClusterVersion, count: u16) -> Node {
    let mut node = raised(version);
    for number in 0..count {
        let (instance, key) = (tenant(number), KeyId::from_bytes(id_bytes(number)));
        let Command::CreateKey(mut new) = create_key(1) else { panic!() };
        let material = KeyVersionRecord::material_key(&key, KeyVersionNumber::FIRST);
        (new.id, new.instance) = (key, instance);
        new.version = KeyVersionId::from_random(id_bytes(number));
        new.sealed = sealed(RecordKind::KeyMaterial, instance, material);
        let blob = || SealedBlob::from_envelope(vec![1]);
        let id = ValueId::from_bytes(id_bytes(number));
        let value = Value { id, data_key: blob(), ciphertext: blob() };
        let secret = SecretChange::Create(Create {
            instance,
            name: "db".parse().unwrap(),
            description: Default::default(),
            tags: Default::default(),
            version: NewVersion { id: None, key, binary: false, value },
            expected: Revision::FIRST,
        });
        let edit = LifecycleEdit::AddAlias("alias/app".parse().unwrap());
        let outcomes = node.apply(vec![
            create_instance(&format!("t{number}"), instance),
            Command::CreateKey(new),
            LifecycleChange::Edit { key, edit, expected: Revision::FIRST }.into(),
            secret.into(),
            create_access_key(number),
        ]);
        assert!(outcomes.iter().all(|one| matches!(one, Outcome::Applied(_))), "{outcomes:?}");
    }
    node
}

pub(super) fn access_key_id(number: u16) -> AccessKeyId {
    let mut random = [0; 22];
    random[..2].copy_from_slice(&[(number / 32) as u8, (number % 32) as u8]);
    AccessKeyId::from_random(random)
}

pub(super) fn create_access_key(number: u16) -> Command {
    let id = access_key_id(number);
    let (kind, owner, row) = AccessKey::secret_id(&id);
    AccessKeyChange::Create(id, caller(&format!("app-{number}")), sealed(kind, owner, row)).into()
}

pub(super) fn edit_instance(node: &Node, number: u16, edit: InstanceEdit) -> Command {
    let instance = tenant(number);
    let expected = InstanceRecord::load(&node.state, &instance).unwrap().unwrap().revision;
    InstanceChange::Edit { instance, edit, expected }.into()
}

pub(super) fn rename(name: &str) -> InstanceEdit {
    InstanceEdit::SetProperties(name.parse().unwrap(), Default::default())
}

pub(super) fn enable() -> InstanceEdit {
    let vswitches = vec!["vsw-a".parse().unwrap(), "vsw-b".parse().unwrap()];
    let wanted = PlacementRequest { vpc: "vpc-1".parse().unwrap(), vswitches, may_move: false };
    InstanceEdit::Enable { wanted, hsm: None }
}

pub(super) fn edit_network(node: &Node, edit: NetworkEdit) -> Command {
    let expected = Network::current(&node.state).unwrap().revision;
    Command::Network { edit: Box::new(edit), expected }
}

pub(super) fn delete_alias(node: &Node, number: u16) -> Command {
    let key = KeyId::from_bytes(id_bytes(number));
    let expected = KeyRecord::load(&node.state, &key).unwrap().unwrap().revision;
    let edit = LifecycleEdit::RemoveAlias("alias/app".parse().unwrap());
    LifecycleChange::Edit { key, edit, expected }.into()
}

pub(super) fn delete_secret(node: &Node, number: u16) -> Command {
    let Secret { instance, name, origin, revision, .. } =
        Secret::load(&node.state, &(tenant(number), "db".parse().unwrap())).unwrap().unwrap();
    let (expected, edit) = ((origin, revision), SecretEdit::ForceDelete);
    SecretChange::Edit { instance, name, expected, precondition: Default::default(), edit }.into()
}

#[test]
fn writes_cost_the_same_beside_10_and_300_tenants() {
    let steps: [fn(&Node) -> Command; 12] = [
        |_| create_instance("new", tenant(999)),
        |node| edit_instance(node, 1, rename("renamed")),
        |node| edit_instance(node, 1, enable()),
        |node| edit_instance(node, 2, enable()),
        |node| edit_instance(node, 3, InstanceEdit::ScheduleRelease(7)),
        |node| {
            let cidrs = vec!["10.9.0.0/16".parse().unwrap()];
            edit_network(node, NetworkEdit::CreateVpc("spare".parse().unwrap(), cidrs))
        },
        |node| edit_network(node, NetworkEdit::DeleteVpc("spare".parse().unwrap())),
        |node| delete_alias(node, 0),
        |node| delete_alias(node, 9),
        |node| delete_secret(node, 0),
        |node| delete_secret(node, 9),
        |_| create_access_key(999),
    ];
    assert_flat(|tenants| {
        let mut node = with_tenants(ClusterVersion::NEWEST, tenants);
        let mut costs = Vec::new();
        for step in steps {
            let command = step(&node);
            costs.push(cost(&mut node, command));
        }
        costs
    });
}
