//! Hardware instances: reservations, counts and addresses.

use twinkeep_core::hsm::{
    Access, Assignment, Findings, HsmChange, HsmCiphertext, HsmCluster, HsmRefusal, Site,
    reserve_addresses,
};
use twinkeep_core::id::{InstanceId, KeyVersionId};
use twinkeep_core::record::{
    InstanceEvent, InstanceKind, InstanceRecord, InstanceStatus, Origin, Reservation, UsageCounter,
};
use twinkeep_testkit::records::sealed;

use super::*;

const HARDWARE: InstanceId = InstanceId::from_bytes([0x77; 16]);
const KEY: KeyId = KeyId::from_bytes([1; 16]);
const VERSION: KeyVersionId = KeyVersionId::from_random([1; 16]);
const ABANDON: HsmChange = HsmChange::Abandon { key: KEY, version: VERSION };

fn sites() -> Vec<Site> {
    let site = |Placement { zone, vswitch, .. }| Site {
        zone,
        vswitch,
        endpoints: Vec::new(),
        addresses: Vec::new(),
    };
    vec![site(placement("a", 1, 1)), site(placement("b", 2, 1))]
}

fn connected() -> Node {
    let mut node = two_zones();
    let Command::CreateInstance(mut new) = create_instance("hardware", HARDWARE) else { panic!() };
    new.kind = InstanceKind::Hardware;
    let access = Access {
        sites: sites(),
        user: "kmsuser".into(),
        security_domain: Vec::new(),
        rotate_after: 1000,
    };
    let probe = HsmCiphertext { key: VERSION, bytes: Vec::new() };
    let findings = Findings {
        token: String::new(),
        probe,
        bad_tag_code: String::new(),
        offers: Vec::new(),
        derives: false,
        data_bytes_max: 0,
    };
    let (instance, connection) = (HARDWARE, HsmCluster { access, findings });
    let credential =
        sealed(RecordKind::BackendCredential, instance, InstanceRecord::CREDENTIAL_KEY.to_vec());
    let outcomes = node.apply(vec![
        Command::CreateInstance(new),
        HsmChange::Move {
            instance,
            expected: Revision::FIRST,
            event: InstanceEvent::Connect,
            reason: None,
        }
        .into(),
        HsmChange::Connected {
            instance,
            expected: Revision::new(2).unwrap(),
            connection,
            credential,
        }
        .into(),
    ]);
    assert!(matches!(outcomes[2], Outcome::Applied(_)), "{outcomes:?}");
    node
}

/// Reserves the key, and returns the command that records it.
fn reserve(node: &mut Node) -> Command {
    node.apply_one(
        HsmChange::Reserve { instance: HARDWARE, key: KEY, version: VERSION, ttl_ms: 1000 }.into(),
    );
    let reserved = Reservation::load(&node.state, &VERSION).unwrap().unwrap();
    let Command::CreateKey(mut new) = create_key(1) else { panic!() };
    (new.instance, new.sealed.instance) = (HARDWARE, HARDWARE);
    HsmChange::AddKey { reserved, new: *new, origin: Origin::Hsm }.into()
}

#[test]
fn connection_elsewhere_replaces_an_assignment_unless_it_was_withdrawn() {
    let mut node = connected();
    let stored = |node: &Node| InstanceRecord::load(&node.state, &HARDWARE).unwrap().unwrap();
    let assign = |node: &Node, assignment: Assignment| {
        let expected = stored(node).revision;
        Command::from(HsmChange::Assign { instance: HARDWARE, expected, assignment })
    };
    let expected = ClusterRecord::load(&node.state, &()).unwrap().unwrap().revision;
    applied(&mut node, Command::RaiseVersion { to: version::TENANTS, expected });

    let connection = *stored(&node).hsm.unwrap();
    let elsewhere = Assignment { sites: sites(), user: "other".into() };
    for (assignment, is_assigned_afterwards) in [(elsewhere, true), (Assignment::default(), false)]
    {
        let (before, command) = (stored(&node), assign(&node, assignment));
        assert!(matches!(node.apply_one(command), Outcome::Applied(_)));
        let assigned = stored(&node);
        assert!(!assigned.is_hsm_assigned(&connection.access));
        assert_eq!(assigned.connection_revision(), before.connection_revision(), "no new login");
        let key = InstanceRecord::CREDENTIAL_KEY.to_vec();
        let reconnect = HsmChange::Connected {
            instance: HARDWARE,
            expected: assigned.revision,
            connection: connection.clone(),
            credential: sealed(RecordKind::BackendCredential, HARDWARE, key),
        };
        assert!(matches!(node.apply_one(reconnect.into()), Outcome::Applied(_)));
        assert_eq!(stored(&node).is_hsm_assigned(&connection.access), is_assigned_afterwards);
    }
}

#[test]
fn object_of_a_key_is_not_abandoned() {
    let mut node = connected();
    let add = reserve(&mut node);
    node.apply_one(add);
    assert_eq!(refusal(&mut node, ABANDON.into()), HsmRefusal::InUse(KEY).into());
}

#[test]
fn abandoned_object_becomes_no_key_when_its_reservation_is_replayed() {
    let mut node = connected();
    let held_back = reserve(&mut node);
    node.apply_one(ABANDON.into());
    reserve(&mut node);
    assert_eq!(refusal(&mut node, held_back), HsmRefusal::NotReserved(VERSION).into());
}

#[test]
fn replayed_usage_report_is_not_counted() {
    let (mut node, more) = (connected(), UsageCounter { version: VERSION, encryptions: 7 });
    applied(&mut node, HsmChange::AddUsage { more, expected: 0 }.into());
    assert_eq!(
        refusal(&mut node, HsmChange::AddUsage { more, expected: 0 }.into()),
        HsmRefusal::Recounted.into()
    );
}

#[test]
fn full_vswitch_is_named_with_what_it_lacks() {
    let mut nodes = NodeRecord::all(&two_zones().state).unwrap();
    nodes[1].placement.cidr = "127.0.2.0/30".parse().unwrap();
    let refused = reserve_addresses(&mut sites(), &nodes, &[]).unwrap_err();
    assert!(refused.to_string().starts_with("vSwitch vsw-b lacks 3 of the 4"), "{refused}");
}

#[test]
fn only_one_abandon_command_gets_the_reservation() {
    let mut node = connected();
    reserve(&mut node);
    let outcomes = node.apply(vec![ABANDON.into(), ABANDON.into()]);
    assert!(
        matches!(
            outcomes[..],
            [Outcome::Applied(Applied::Reserved(_)), Outcome::Applied(Applied::Cluster)]
        ),
        "{outcomes:?}"
    );
}

#[test]
fn unfinished_imports_leave_room_for_keys() {
    let mut node = connected();
    let mut is_reserved = |id, ttl_ms| {
        let version = KeyVersionId::from_random([id; 16]);
        let change = HsmChange::Reserve { instance: HARDWARE, key: KEY, version, ttl_ms };
        matches!(node.apply_one(change.into()), Outcome::Applied(_))
    };
    assert_eq!((0..70).filter(|id| is_reserved(*id, 86_400_000)).count(), 64);
    assert!(is_reserved(70, 180_000));
}

#[test]
fn instance_status_has_exactly_these_transitions() {
    let row = |status: &InstanceStatus| {
        let after = InstanceEvent::ALL
            .iter()
            .map(|event| status.on(*event).map_or("-", InstanceStatus::as_str));
        after.fold(format!("{:13}", status.as_str()), |row, cell| format!("{row} {cell:12}"))
    };
    let expected = [
        //             CONNECT      SUCCEED      FAIL         DISCONNECT
        "CONNECTED     -            CONNECTED    -            DISCONNECTED",
        "UNINITIALIZED CONNECTING   -            -            -           ",
        "CONNECTING    CONNECTING   CONNECTED    ERROR        DISCONNECTED",
        "DISCONNECTED  CONNECTING   -            -            DISCONNECTED",
        "ERROR         CONNECTING   -            -            DISCONNECTED",
    ];
    assert_eq!(InstanceStatus::ALL.iter().map(row).collect::<Vec<_>>(), expected);
}

#[test]
fn node_cannot_move_to_a_reserved_address() {
    let mut node = connected();
    let expected = ClusterRecord::load(&node.state, &()).unwrap().unwrap().revision;
    applied(&mut node, Command::RaiseVersion { to: version::ADDRESSES, expected });
    let refusal = addresses::refused(&mut node, &[(1, "127.0.1.254")]).to_string();
    assert!(refusal.contains("belongs to instance"), "{refusal}");
}
