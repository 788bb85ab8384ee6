//! The switch after a compromise: new CAs, and one valid credential.

use twinkeep_core::access_key::{AccessKey, AccessKeyChange, AccessKeyId};
use twinkeep_core::access_point::{AccessPoint, AccessPointEdit, ClientKey, ClientKeyId};
use twinkeep_core::ca::{self, CaChange, CaEdit, CaRecord, CaRefusal, CaSet};
use twinkeep_core::credential::{
    Credential, CredentialChange, CredentialId, Details, JwtIssuer, JwtIssuers, KeySource, Serial,
};
use twinkeep_core::id::{InstanceId, TokenId};
use twinkeep_core::lifecycle::OpenImport;
use twinkeep_core::policy::{
    Effect, Glob, Policy, PolicyChange, PolicyLocation, Statement, Target, Usage,
};
use twinkeep_core::root::{NewAdmin, Reset, RootOrder, RootRefusal, RootState, Staged};
use twinkeep_testkit::records::sealed;

use super::root::{
    ceremony, cluster, next_order, ready, record_keys, stage, store_imports, switch, under,
};
use super::secrets::succeeds;
use super::*;

const NEW_CERTIFICATE: Serial = Serial([9; 16]);

pub(super) fn details(name: &str) -> Details {
    Details {
        caller: caller(name),
        sha256: Digest([8; 32]),
        created_by: None,
        created_ms: START_MS,
        expires_ms: START_MS + 1_000_000,
        description: Default::default(),
        renewal_of: None,
        generation: None,
        is_final: false,
    }
}

fn cas(generation: u32) -> CaSet {
    let der = || generation.to_be_bytes().to_vec();
    CaSet { generation, roots: Roots { node: der(), caller: der(), endpoint: der() } }
}

fn ca_keys(generation: u32, epoch: u32) -> Vec<SealedRecord> {
    let ids = ca::NAMES.map(|name| ca::key_id(name, generation));
    ids.into_iter().map(|(kind, instance, key)| under(epoch, sealed(kind, instance, key))).collect()
}

/// Returns a ceremony that makes `root` the administrator.
fn compromised(node: &Node, generation: u32) -> Staged {
    let admin = NewAdmin { caller: caller("root"), spki_sha256: [8; 32] };
    let reset = Reset {
        cas: cas(generation),
        keys: ca_keys(generation, 2),
        certificate_pem: String::new(),
        serial: NEW_CERTIFICATE,
        details: Details { generation: Some(generation), ..details("root") },
        first_created_ms: 5,
    };
    let order = RootOrder { compromised: Some(admin), ..next_order(node) };
    Staged { reset: Some(reset), ..ceremony(order, 2) }
}

pub(super) fn start_ca_rotation(node: &Node, generation: u32) -> Command {
    let expected = CaRecord::load(&node.state, &()).unwrap().map(|record| record.revision);
    let (set, keys) = (cas(generation), ca_keys(generation, 1));
    CaChange { edit: CaEdit::Start { set, keys, first_created_ms: 5 }, expected }.into()
}

pub(super) fn valid_credentials(node: &Node) -> Vec<CredentialId> {
    let all = Credential::list(&node.state, Credential::PREFIX, &[], usize::MAX).unwrap();
    all.into_iter().filter(|one| one.revoked_ms.is_none()).map(|one| one.id).collect()
}

/// Creates one credential of each kind.
pub(super) fn add_credentials(node: &mut Node) {
    let token = CredentialId::Token(TokenId::from_bytes([1; 16]));
    for id in [CredentialId::Certificate(Serial([1; 16])), token] {
        succeeds(node, CredentialChange::Add(id, details("app")).into());
    }
    let id = AccessKeyId::from_random([1; 22]);
    let (kind, instance, key) = AccessKey::secret_id(&id);
    succeeds(node, AccessKeyChange::Create(id, caller("app"), sealed(kind, instance, key)).into());
    let issuer = JwtIssuer {
        issuer: "issuer".into(),
        audiences: vec![],
        keys: KeySource::Discovery,
        ca_pem: String::new(),
        rules: vec![],
        added_keys: vec![],
        groups_claim: None,
        display_claim: None,
        audit_claims: Vec::new(),
        login_client: None,
    };
    succeeds(node, CredentialChange::SetIssuer("k8s".parse().unwrap(), Some(issuer), None).into());
    let point = AccessPoint { description: Default::default(), policies: [].into() };
    let key = ClientKey {
        id: ClientKeyId::from_random([1; 16]),
        access_point: caller("app"),
        public_key: vec![1],
        created_by: caller("admin"),
        created_ms: node.wall_ms,
        not_before_ms: 0,
        not_after_ms: 1,
    };
    let point = AccessPointEdit::AccessPoint(caller("app"), Some(point));
    super::access_points::apply(node, [point, AccessPointEdit::AddClientKey(key)]);
}

#[test]
fn routine_switch_keeps_credentials_and_cas() {
    let node = &mut ready();
    add_credentials(node);
    let (roots, staged) = (cluster(node).roots, ceremony(next_order(node), 2));
    applied(node, stage(&staged));
    switch(node, &staged);
    assert_eq!(cluster(node).roots, roots);
    assert_eq!(valid_credentials(node).len(), 2);
    assert_eq!(record_keys(node, RecordKind::CallerSecret).len(), 1);
    assert_eq!(ClientKey::stored(&node.state, None).unwrap().len(), 1);
}

#[test]
fn switch_after_a_compromise_leaves_one_credential_and_one_generation() {
    let node = &mut ready();
    add_credentials(node);
    store_imports(node);
    ca_keys(0, 1).iter().for_each(|key| key.store(&mut node.state));
    let staged = compromised(node, 1);
    applied(node, stage(&staged));
    let reserved = start_ca_rotation(node, 1);
    assert_eq!(refusal(node, reserved), Refusal::Ca(CaRefusal::GenerationUsed));
    let start = start_ca_rotation(node, 2);
    applied(node, start);
    switch(node, &staged);

    assert_eq!(ca::trusted(&node.state, &cluster(node)).unwrap(), [cas(1)]);
    assert_eq!(CaRecord::load(&node.state, &()).unwrap().unwrap().last, 2);
    let mut new_keys: Vec<_> = ca_keys(1, 2).into_iter().map(|key| key.record_key).collect();
    new_keys.sort();
    assert_eq!(record_keys(node, RecordKind::AuthorityKey), new_keys);
    assert_eq!(valid_credentials(node), [CredentialId::Certificate(NEW_CERTIFICATE)]);
    assert_eq!(AccessKey::stored(&node.state).unwrap()[0].revoked_ms, Some(START_MS));
    assert!(record_keys(node, RecordKind::CallerSecret).is_empty());
    for access_point in [None, Some(&caller("app"))] {
        assert!(ClientKey::stored(&node.state, access_point).unwrap().is_empty());
    }
    let issuers = JwtIssuers::load(&node.state, &()).unwrap().unwrap();
    assert_eq!((issuers.issuers.len(), issuers.revision.get()), (0, 2));
    assert!(OpenImport::list(&node.state, b"import/", &[], 1).unwrap().is_empty());
    assert!(Binding::load(&node.state, &caller("root")).unwrap().unwrap().can_manage_access(None));
    assert_eq!(RootState::current(&node.state).unwrap().exposed_before, Some(node.index));
}

#[test]
fn changes_before_the_switch_cannot_lock_out_the_new_admin() {
    let node = &mut ready();
    let staged = compromised(node, 1);
    applied(node, stage(&staged));
    let id = CredentialId::Certificate(NEW_CERTIFICATE);
    let revoke = CredentialChange::Revoke { id, details: Some(details("eve")), whole_chain: false };
    succeeds(node, revoke.into());
    let deny_all = Policy::new(vec![Statement {
        sid: String::new(),
        effect: Effect::Deny,
        principals: vec![],
        actions: vec![Glob::new("*")],
        resources: vec!["*".parse().unwrap()],
        conditions: vec![],
    }]);
    let target = Target::Caller(caller("root"), "deny".parse().unwrap());
    let place = PolicyLocation { scope: InstanceId::CLUSTER, target };
    let change = PolicyChange { place, policy: Some(deny_all), expected: None, origin: None };
    succeeds(node, change.into());
    switch(node, &staged);

    assert_eq!(valid_credentials(node), [id]);
    assert!(Credential::of_caller(&node.state, &caller("eve"), 0, 9).unwrap().is_empty());
    let binding = Binding::load(&node.state, &caller("root")).unwrap().unwrap();
    assert!(binding.can_manage_access(None) && binding.attached.policies.is_empty(), "{binding:?}");
    let usage = Usage::of(&node.state, InstanceId::CLUSTER).unwrap();
    assert_eq!((usage.policies, usage.policy_bytes), (0, 0));
}

#[test]
fn reset_must_be_as_ordered() {
    let node = &mut ready();
    let changes: [fn(&mut Reset); 4] = [
        |reset| reset.details.caller = caller("eve"),
        |reset| reset.details.sha256 = Digest([1; 32]),
        |reset| reset.keys.truncate(2),
        // The attacker has the key of epoch 1.
        |reset| reset.keys = ca_keys(1, 1),
    ];
    for (at, change) in changes.into_iter().enumerate() {
        let mut staged = compromised(node, 1);
        change(staged.reset.as_mut().unwrap());
        assert_eq!(refusal(node, stage(&staged)), Refusal::SealedElsewhere, "change {at}");
    }
    let good = compromised(node, 1);
    let unordered = Staged { reset: good.reset.clone(), ..ceremony(next_order(node), 2) };
    for staged in [unordered, Staged { reset: None, ..good.clone() }] {
        assert_eq!(refusal(node, stage(&staged)), Refusal::SealedElsewhere);
    }
    let used = compromised(node, 0);
    assert_eq!(refusal(node, stage(&used)), Refusal::Ca(CaRefusal::GenerationUsed));
    let mut by_token = good;
    by_token.starter.key = None;
    assert_eq!(refusal(node, stage(&by_token)), Refusal::Root(RootRefusal::NotYours));
}
