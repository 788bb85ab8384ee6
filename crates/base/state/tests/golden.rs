//! Stored and signed bytes, frozen: a change here is a change of the format and needs a cluster
//! version.
//!
//! `golden/` holds the bytes as hex. To see what a change does: `TWINKEEP_BLESS=1` writes them
//! anew.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::path::Path;

use twinkeep_core::access::{Grant, Permission, Role, Scope};
use twinkeep_core::access_key::AccessKeyChange;
use twinkeep_core::admission::{AdmissionOrder, Approval};
use twinkeep_core::credential::{CredentialChange, CredentialRefusal};
use twinkeep_core::freshness::WhenStale;
use twinkeep_core::hsm::{Access, Findings, HsmChange, HsmCiphertext, HsmCluster, Offer, Site};
use twinkeep_core::id::{
    ClusterId, Epoch, Incarnation, InstanceId, InstanceKeyVersion, KeyId, KeyVersionId,
    KeyVersionNumber, NodeId, Revision,
};
use twinkeep_core::key::{Algorithm, KeyEvent, KeySpec, KeyState, KeyUsage};
use twinkeep_core::leadership::Leadership;
use twinkeep_core::name::{CallerName, Description};
use twinkeep_core::network::NetworkEdit;
use twinkeep_core::outcome::{Applied, Outcome, Refusal};
use twinkeep_core::policy::{PolicyChange, PolicyRefusal};
use twinkeep_core::record::{
    Admission, BackendKind, Binding, ClusterRecord, ClusterVersion, CommandKey, Digest,
    InstanceEvent, InstanceKind, InstanceRecord, InstanceStatus, KeyRecord, KeyVersionRecord,
    LeadershipRecord, NodeRecord, Operator, Origin, RecordKind, RecoveryRecord, ReplicationRecord,
    Reservation, Roots, SealId, SealKind, SealRecord, SealedBlob, SealedRecord, Token,
    UsageCounter,
};
use twinkeep_core::recovery::{LastEntry, RecoveryOrder, Survivor};
use twinkeep_core::replication::Mode;
use twinkeep_core::secret::{SecretChange, SecretRefusal};
use twinkeep_core::timing::TimingProfile;
use twinkeep_core::topology::{NodeRole, Placement, Standing};
use twinkeep_state::command::{
    Batch, Command, CreateInstance, CreateKey, Genesis, Proposal, SignedBatch, StandingChange,
};
use twinkeep_state::idempotency::TokenRecord;

fn check<T>(name: &str, value: &T)
where
    T: minicbor::Encode<()> + for<'b> minicbor::Decode<'b, ()> + PartialEq + std::fmt::Debug,
{
    let bytes = minicbor::to_vec(value).unwrap();
    check_bytes(name, &bytes);
    assert_eq!(minicbor::decode::<T>(&bytes).unwrap(), *value, "{name} does not come back");
}

fn name<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn check_bytes(name: &str, bytes: &[u8]) {
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(format!("{name}.hex"));
    if std::env::var_os("TWINKEEP_BLESS").is_some() {
        std::fs::write(&path, format!("{hex}\n")).unwrap();
    }
    let frozen = std::fs::read_to_string(&path).unwrap();
    assert_eq!(hex, frozen.trim(), "{name} is written otherwise than it was");
}

#[test]
fn groups_keep_their_bytes() {
    use twinkeep_core::credential::{JwtIssuer, KeySource};

    let group = twinkeep_core::name::CallerName::parse_grantee("group:sso:/Eng").unwrap();
    let issuer = JwtIssuer {
        issuer: "i".into(),
        audiences: Vec::new(),
        keys: KeySource::Discovery,
        ca_pem: String::new(),
        rules: Vec::new(),
        added_keys: Vec::new(),
        groups_claim: Some("groups".into()),
        display_claim: Some("email".into()),
        audit_claims: vec!["run_id".into()],
        login_client: None,
    };
    let command = CredentialChange::SetIssuer(name("sso"), Some(issuer), None).into();
    let groups =
        twinkeep_core::groups::Membership { groups: vec![group.clone()], unknown: vec![name("x")] };
    let proposal = Proposal { groups, ..Proposal::new(Some(caller()), command) };
    assert_eq!(proposal.min_version().0, 27);
    check("groups", &(Binding::empty(group), proposal));
}

#[test]
fn login_client_keeps_its_bytes() {
    use twinkeep_core::credential::{JwtIssuer, KeySource, LoginClient};

    let client =
        LoginClient { client_id: "c".into(), scopes: vec!["s".into()], public_secret: "p".into() };
    let issuer = JwtIssuer {
        issuer: "i".into(),
        audiences: Vec::new(),
        keys: KeySource::Discovery,
        ca_pem: String::new(),
        rules: Vec::new(),
        added_keys: Vec::new(),
        groups_claim: None,
        display_claim: None,
        audit_claims: Vec::new(),
        login_client: Some(client.into()),
    };
    let command = CredentialChange::SetIssuer(name("sso"), Some(issuer), None).into();
    let proposal = Proposal::new(Some(caller()), command);
    assert_eq!(proposal.min_version().0, 27);
    check("login_client", &proposal);
}

#[test]
fn offboarding_keeps_its_bytes() {
    use twinkeep_core::credential::{AnyCredential, CredentialId, Link, Offboarding, Serial};

    let subject = Some((name("sso"), "ann".to_owned()));
    let revoked = vec![
        AnyCredential::Recorded(CredentialId::Certificate(Serial([1; 16]))),
        AnyCredential::AccessKey(name(&"A".repeat(20))),
    ];
    let proposals = [
        CredentialChange::Offboard(caller(), subject.clone(), vec![caller()]),
        CredentialChange::Reinstate(caller(), 1),
        CredentialChange::RevokeEach(revoked),
    ]
    .map(|change| Proposal::new(Some(caller()), change.into()));
    assert!(proposals.iter().all(|proposal| proposal.min_version().0 == 27));
    let holder = twinkeep_core::login::JwtHolder {
        subject: "ann".into(),
        display_name: Some("Ann".into()),
        names: vec![caller()],
        rules: 7,
    };
    let (name, by) = (caller(), caller());
    let record = Offboarding {
        name,
        subject,
        by,
        at_ms: 1,
        reinstated_ms: Some(2),
        link: Link::PartOf(caller()),
    };
    check("offboarding", &(proposals.to_vec(), record, holder));
}

#[test]
fn people_keep_their_bytes() {
    let person = twinkeep_core::people::Person {
        subject_name: Some(caller()),
        caller: caller(),
        issuer: name("sso"),
        display_name: "Ann".into(),
        groups: vec!["/Eng".into()],
        has_unknown_groups: true,
        day: 20_000,
    };
    let proposal = Proposal::new(None, Command::RecordPeople(vec![person]));
    assert_eq!(proposal.min_version().0, 27);
    check("people", &proposal);
}

#[test]
fn new_secret_names_keep_their_bytes_and_need_version_27() {
    use twinkeep_core::policy::{Effect, Glob, Policy, PolicyLocation, Statement, Target};
    let instance = InstanceId::from_bytes([1; 16]);
    let proposals = |text: &str| {
        let new = twinkeep_core::secret::NewSecret {
            instance,
            name: name(text),
            origin: twinkeep_core::id::ValueId::from_bytes([2; 16]),
            key: KeyId::from_bytes([3; 16]),
            description: Default::default(),
            tags: Default::default(),
            version: None,
            metadata: None,
            created_ms: None,
        };
        let statement = Statement {
            sid: String::new(),
            effect: Effect::Deny,
            principals: Vec::new(),
            actions: vec![Glob::new("*")],
            resources: vec![name(&format!("secret/{text}"))],
            conditions: Vec::new(),
        };
        let policy = PolicyChange {
            place: PolicyLocation { scope: instance, target: Target::Caller(caller(), name("p")) },
            policy: Some(Policy::new(vec![statement])),
            expected: None,
            origin: None,
        };
        let commands: [Command; 2] = [new.into_change(Revision::FIRST).into(), policy.into()];
        commands.map(|command| Proposal::new(None, command))
    };
    for (text, version) in [("Müller", 26), ("Mu\u{308}ller", 27), ("R&D", 27)] {
        assert!(proposals(text).iter().all(|one| one.min_version().0 == version), "{text}");
    }
    check("secret-names", &proposals("R&D/Mu\u{308}ller").to_vec());
}

#[test]
fn last_uses_keep_their_bytes() {
    use twinkeep_core::approvals::{ApprovalId, UsedApproval};
    use twinkeep_core::id::{Accessor, Incarnation, KeyVersionNumber, NodeId};
    use twinkeep_core::last_use::{Collections, Progress, Unreported, UseChange, Used};
    let (key, instance, node) = (new_key().id, new_key().instance, NodeId::FIRST);
    let role = twinkeep_core::login::RoleKey { instance, mount: name("approle"), name: name("a") };
    let used = vec![
        Used::Key(key),
        Used::Version(key, KeyVersionNumber::FIRST),
        Used::Secret(instance, name("db")),
        Used::SecretId(Box::new((role, Accessor::from_bytes([3; 16])))),
    ];
    let progress = Progress { run: 2, answered: 3 };
    let report = UseChange::Report { node, used: used.clone(), progress, has_lost: true };
    let proposals = [UseChange::Collect, report].map(|it| Proposal::new(None, Command::Uses(it)));
    assert!(proposals.iter().all(|proposal| proposal.min_version().0 == 27));
    let collections = Collections {
        started: 4,
        nodes: [(node, progress)].into(),
        lost: Some((node, 5)),
        incarnation: Incarnation::FIRST,
        restored_ms: Some(6),
    };
    let approval = UsedApproval {
        scope: instance,
        number: 1,
        id: ApprovalId::from_bytes([4; 16]),
        used_ms: 7,
        requester: caller(),
        operation: "RotateKey".into(),
        approvers: vec![caller()],
        reason: Some("due".into()),
        change: "a: b".into(),
        key: Some(key),
    };
    let unreported = Unreported { run: 2, has_lost: true, used };
    check("last-uses", &(proposals.to_vec(), collections, approval, unreported));
}

#[test]
fn account_names_keep_their_bytes() {
    use twinkeep_core::policy::{Arn, Glob, Test};
    let mut binding = twinkeep_core::record::Binding::empty(caller());
    binding.attached.local.insert(new_key().instance);
    let arn = |role| vec![Arn { resource: Glob::new("role/a"), role }];
    let tests = [
        Test::Principal(arn(Some(twinkeep_core::id::TokenId::from_bytes([2; 16])))),
        Test::PrincipalArn(arn(None)),
        Test::Account(vec![Glob::new("1*")]),
    ];
    check("account-names", &(binding, tests));
}

#[test]
fn trimmed_outcomes_and_the_secret_journal_keep_their_bytes() {
    use twinkeep_core::secret::{JournalEntry, VersionState};
    use twinkeep_state::idempotency::{SecretSummary, StoredOutcome, VersionSummary};
    let CreateKey { id: key, instance, .. } = new_key();
    let newest = VersionSummary {
        id: name("v5"),
        number: 5,
        binary: true,
        state: VersionState::Deleted,
        deletion_ms: Some(6),
    };
    let summary = SecretSummary {
        instance,
        name: name("db"),
        origin: twinkeep_core::id::ValueId::from_bytes([9; 16]),
        key,
        revision: Revision::FIRST,
        updated_ms: 2,
        deletion_ms: Some(3),
        newest: Some(newest),
        current: Some(4),
        rotations: 7,
        has_one_key: true,
    };
    let trimmed = StoredOutcome::Trimmed(Applied::Binding(Box::new(binding())));
    check("trimmed-outcomes", &(trimmed, StoredOutcome::Secret(Box::new(summary))));
    let entry = JournalEntry { instance, number: 1025, name: name("db"), deleted_at: None };
    check("secret-journal", &entry);
    check("secret-journal-deletion", &JournalEntry { deleted_at: Some(Revision::FIRST), ..entry });
}

#[test]
fn mounts_keep_their_bytes() {
    use twinkeep_core::mount::MountEngine;
    let mut properties = twinkeep_core::instance::Properties::default();
    properties.mounts.add("a".parse().unwrap(), MountEngine::Transit).unwrap();
    properties.mounts.add("b/c".parse().unwrap(), MountEngine::Kv).unwrap();
    check("instance-mounts", &properties);
    assert!(properties.mounts.set_kv_version(&name("secret"), MountEngine::Kv1));
    properties.mount_descriptions.insert(name("a"), name("x"));
    check("instance-mounts-kv1", &properties);
    properties.mount_leases.insert(name("secret"), 60);
    check("instance-mount-leases", &properties);
}

#[test]
fn login_delegation_keeps_its_bytes() {
    use twinkeep_core::credential::{JwtIssuer, KeySource};
    use twinkeep_core::login::{DeletedRole, RoleKey};
    use twinkeep_core::policy::ResourcePattern;
    let key = RoleKey { instance: InstanceId::CLUSTER, mount: name("approle"), name: name("web") };
    let deleted = DeletedRole { index_row: vec![1, 2], key, caller: caller(), expires_ms: 3 };
    let issuer = JwtIssuer {
        issuer: "i".into(),
        audiences: Vec::new(),
        keys: KeySource::Static("{}".into()),
        ca_pem: String::new(),
        rules: Vec::new(),
        added_keys: vec![(Digest([4; 32]), Revision::FIRST)],
        groups_claim: None,
        display_claim: None,
        audit_claims: Vec::new(),
        login_client: None,
    };
    let resource: ResourcePattern = name("login-role/approle/*");
    check("login-delegation", &(deleted, issuer, resource));
}

#[test]
fn final_certificate_keeps_its_bytes() {
    use twinkeep_core::credential::{CredentialRefusal, Details, Serial};
    let details = Details {
        caller: caller(),
        sha256: Digest([1; 32]),
        created_by: None,
        created_ms: 2,
        expires_ms: 3,
        description: Description::default(),
        renewal_of: None,
        generation: None,
        is_final: true,
    };
    check("final-certificate", &(details, CredentialRefusal::NotRenewable(Serial([4; 16]))));
}

#[test]
fn values_of_the_aws_api() {
    let policy = twinkeep_core::policy::Policy::new(Vec::new()).with_source("{}".to_owned());
    check(
        "aws-values",
        &(policy, twinkeep_core::lifecycle::LifecycleEdit::CancelDeletionAndDisable),
    );
}

fn caller() -> CallerName {
    CallerName::parse("app-1").unwrap()
}

fn sealed() -> SealedRecord {
    SealedRecord {
        kind: RecordKind::KeyMaterial,
        instance: InstanceId::from_bytes([0x20; 16]),
        record_key: KeyVersionRecord::material_key(
            &KeyId::from_bytes([0xa0; 16]),
            KeyVersionNumber::FIRST,
        ),
        revision: Revision::FIRST,
        schema: 1,
        blob: SealedBlob::from_envelope(vec![0xce; 12]),
    }
}

fn new_key() -> CreateKey {
    CreateKey {
        id: KeyId::from_bytes([0xa0; 16]),
        instance: InstanceId::from_bytes([0x20; 16]),
        spec: KeySpec::Aes256,
        usage: KeyUsage::EncryptDecrypt,
        description: Description::default(),
        version: KeyVersionId::from_random([0xb0; 16]),
        backend: BackendKind::Software,
        public_key: None,
        sealed: sealed(),
        when_stale: None,
        setup: None,
    }
}

#[test]
fn deleted_client_keys_keep_their_encoding() {
    use twinkeep_core::access_point::{ClientKeyId, DeletedClientKeys};

    let keys = vec![(ClientKeyId::from_random([3; 16]), caller())];
    check("deleted-client-keys", &DeletedClientKeys { keys });
}

#[test]
fn access_points_keep_their_encoding() {
    use twinkeep_core::access_point::{
        AccessPoint, AccessPointChange, AccessPointEdit, AccessPointRefusal as R, Catalog,
        ClientKey, ClientKeyId, DefinitionRow, Kind, NamedPolicy, NetworkRule, Template,
    };
    use twinkeep_core::name::{NetworkRuleName, PolicyName};
    use twinkeep_core::record::Record as _;

    let (name, lan, description) = (
        || "p".parse().unwrap(),
        || "lan".parse().unwrap(),
        || Description::parse("text").unwrap(),
    );
    let point = AccessPoint { description: description(), policies: [name()].into() };
    let rule =
        NetworkRule { description: description(), sources: vec!["10.0.0.0/8".parse().unwrap()] };
    let policy = NamedPolicy {
        description: description(),
        instance: InstanceId::from_bytes([2; 16]),
        permissions: [Template::KeyUser, Template::SecretUser].into(),
        resources: vec!["key/*".parse().unwrap()],
        network_rules: [lan()].into(),
    };
    let key = ClientKey {
        id: ClientKeyId::from_random([3; 16]),
        access_point: caller(),
        public_key: vec![4],
        created_by: "admin".parse().unwrap(),
        created_ms: 5,
        not_before_ms: 6,
        not_after_ms: 7,
    };
    let revision = Some(Revision::FIRST);
    let edits = [
        AccessPointEdit::AccessPoint(caller(), Some(point.clone())),
        AccessPointEdit::Policy(name(), Some(policy.clone())),
        AccessPointEdit::NetworkRule(lan(), None),
        AccessPointEdit::AddClientKey(key.clone()),
        AccessPointEdit::DeleteClientKey(key.id),
    ];
    let commands = edits
        .map(|edit| Command::from(AccessPointChange { edit, expected: revision, as_of: None }));
    check("access-point-commands", &commands);

    let edit = AccessPointEdit::NetworkRule(lan(), None);
    let command = Command::from(AccessPointChange { edit, expected: None, as_of: Some(8) });
    let rows = (
        DefinitionRow { name: caller(), definition: point.clone(), changed_at: 9 },
        DefinitionRow { name: name(), definition: policy.clone(), changed_at: 10 },
        DefinitionRow { name: lan(), definition: rule.clone(), changed_at: 11 },
    );
    let keys = [
        DefinitionRow::<CallerName, AccessPoint>::own_row(&rows.0),
        DefinitionRow::<PolicyName, NamedPolicy>::own_row(&rows.1),
        DefinitionRow::<NetworkRuleName, NetworkRule>::own_row(&rows.2),
    ];
    assert_eq!(keys.concat(), b"access-point/app-1access-point-policy/pnetwork-rule/lan");
    check("access-point-definitions", &(command, rows));

    let catalog = Catalog {
        access_points: [(caller(), point)].into(),
        policies: [(name(), policy)].into(),
        network_rules: [(lan(), rule)].into(),
        revision,
    };
    check_bytes("access-point-rows", &[catalog.own_row(), key.own_row()].concat());
    let refusals = [
        R::Missing(Kind::ClientKey, "a".into()),
        R::Exists(Kind::Policy, "a".into()),
        R::PolicyInUse(name(), caller()),
        R::RuleInUse(lan(), name()),
        R::OwnPolicy(caller(), name()),
        R::Managed(caller(), name()),
    ];
    check("access-point-records", &(catalog, key, refusals.map(Refusal::from)));
}

#[test]
fn records_keep_their_encoding() {
    check("sealed-record", &sealed());
    check(
        "key-record",
        &KeyRecord {
            id: KeyId::from_bytes([0xa0; 16]),
            instance: InstanceId::from_bytes([0x20; 16]),
            spec: KeySpec::EcP256k1,
            usage: KeyUsage::SignVerify,
            state: KeyState::Disabled,
            primary: KeyVersionNumber::FIRST,
            description: Description::parse("a key").unwrap(),
            created_by: caller(),
            created_ms: 1_800_000_000_000,
            updated_ms: 1_800_000_000_001,
            revision: Revision::new(2).unwrap(),
            when_stale: None,
            lifecycle: Default::default(),
        },
    );
    check("node-record", &node());
    check("cluster-record", &cluster());
    check("binding", &binding());
}

fn node() -> NodeRecord {
    NodeRecord {
        id: NodeId::new(5).unwrap(),
        role: NodeRole::Witness,
        standing: Standing::Voter,
        placement: Placement {
            zone: "w".parse().unwrap(),
            vpc: "vpc-1".parse().unwrap(),
            vswitch: "vsw-w".parse().unwrap(),
            cidr: "127.0.3.0/24".parse().unwrap(),
            client_address: "127.0.3.1:7100".parse().unwrap(),
            peer_address: "127.0.3.1:7101".parse().unwrap(),
        },
        spki_sha256: [5; 32],
        incarnation: Incarnation::FIRST,
        revision: Revision::FIRST,
        removed_ms: None,
        peer_host: None,
    }
}

fn cluster() -> ClusterRecord {
    let operator = |name: &str, byte| Operator {
        name: CallerName::parse(name).unwrap(),
        recipient: format!("age1{name}"),
        signing_key: [byte; 32],
    };
    ClusterRecord {
        id: ClusterId::from_bytes([0x10; 16]),
        incarnation: Incarnation::FIRST,
        version: ClusterVersion(1),
        epoch: Epoch::FIRST,
        command_keys: vec![CommandKey { epoch: Epoch::FIRST, public: [0x11; 32] }],
        roots: Roots { node: vec![1], caller: vec![2], endpoint: vec![3] },
        operators: vec![operator("ann", 0x12), operator("bob", 0x13)],
        dev: false,
        preferred_zone: None,
        domain: "kms.example".to_owned(),
        revision: Revision::FIRST,
        approvals_min: 2,
        freshness_lease_ms: None,
        timing: None,
    }
}

fn binding() -> Binding {
    let scopes = [Scope::Cluster, Scope::Key(KeyId::from_bytes([0xa0; 16]))];
    Binding {
        caller: caller(),
        grants: scopes.map(|scope| Grant { role: Role::KeyUser, scope }).to_vec(),
        revision: Revision::FIRST,
        attached: twinkeep_core::policy::Attachments::default(),
    }
}

#[test]
fn replication_modes_keep_their_encoding() {
    for (name, mode) in [
        ("replication-sync", Mode::Sync),
        ("replication-degraded", Mode::Degraded { zone: "zone-b".parse().unwrap() }),
    ] {
        let revision = Revision::new(4).unwrap();
        let since_ms = 1_800_000_000_000;
        check(name, &ReplicationRecord { mode, since_ms, revision, index: 1_000 });
    }
}

fn leadership() -> Leadership {
    let zone = |name: &str| Some(name.parse().unwrap());
    Leadership { preferred: zone("zone-a"), drained: zone("zone-b") }
}

#[test]
fn leadership_keeps_its_encoding() {
    let (revision, drained_ms) = (Revision::new(2).unwrap(), 1_800_000_000_000);
    check("leadership", &LeadershipRecord { leadership: leadership(), drained_ms, revision });
    let expected = Some(Revision::new(2).unwrap());
    check("set-leadership", &Command::SetLeadership { to: leadership(), expected });
}

#[test]
fn commands_and_outcomes_keep_their_encoding() {
    let create = Command::CreateKey(Box::new(new_key()));
    let token = Token { token: [7; 16], operation: Permission::CreateKey, digest: Digest([8; 32]) };
    let expected = Revision::FIRST;
    let key = KeyId::from_bytes([0xa0; 16]);
    let batch = Batch {
        not_after_ms: 1_800_000_030_000,
        commands: vec![
            Proposal::new(None, Command::Clock { unix_ms: 1 }),
            Proposal { token: Some(token), ..Proposal::new(Some(caller()), create) },
            Proposal::new(
                Some(caller()),
                Command::MoveKey { key, event: KeyEvent::Disable, expected },
            ),
        ],
    };
    check("batch", &batch);
    check(
        "signed-batch",
        &SignedBatch {
            incarnation: Incarnation::FIRST,
            epoch: Epoch::FIRST,
            signer: NodeId::new(2).unwrap(),
            batch: vec![1, 2, 3],
            signature: [9; 64],
        },
    );
    let approval =
        |name, byte| Approval { operator: CallerName::parse(name).unwrap(), signature: [byte; 64] };
    check(
        "admit-node",
        &Command::AdmitNode {
            spki_sha256: [0x30; 32],
            role: NodeRole::Data,
            zone: "zone-b".parse().unwrap(),
            expires_ms: 1_800_000_540_000,
            approvals: vec![approval("ann", 0x31), approval("bob", 0x32)],
        },
    );
    let judged_under = Some(Revision::new(2).unwrap());
    check("zone-durable", &Command::ZoneDurable { upto: 1_000, judged_under });
    let to = Mode::Recovering { zone: "zone-b".parse().unwrap(), target: 1_000 };
    check("set-replication-mode", &Command::SetReplicationMode { to, expected: None });
    let found = Some(Revision::new(3).unwrap());
    check("refusal", &Outcome::Refused(Refusal::RevisionMismatch { expected: None, found }));
}

#[test]
fn orders_keep_their_signed_bytes() {
    let order = AdmissionOrder {
        cluster: ClusterId::from_bytes([0x10; 16]),
        incarnation: Incarnation::new(2).unwrap(),
        spki_sha256: [0x30; 32],
        role: NodeRole::Witness,
        zone: "zone-w".parse().unwrap(),
        expires_ms: 1_800_000_540_000,
    };
    check_bytes("admission-order", &order.message());
    let survivor = |former, node| Survivor {
        former: NodeId::new(former).unwrap(),
        node: NodeId::new(node).unwrap(),
        spki_sha256: [0x30; 32],
    };
    let order = RecoveryOrder {
        cluster: ClusterId::from_bytes([0x10; 16]),
        ends: Incarnation::FIRST,
        last: LastEntry { term: 3, leader: 1, index: 77 },
        complete_until_ms: 1_800_000_000_250,
        expires_ms: 1_800_000_540_000,
        survivors: vec![survivor(3, 101), survivor(4, 102)],
        lost: [1, 2, 5].map(|node| NodeId::new(node).unwrap()).to_vec(),
    };
    check_bytes("recovery-order", &order.message());
    let approval = Approval { operator: caller(), signature: [0x40; 64] };
    check(
        "recovery",
        &RecoveryRecord {
            begins: Incarnation::new(2).unwrap(),
            order: Some(order),
            approvals: vec![approval],
            lends_majority: true,
            preferred_before: None,
        },
    );
}

fn connection() -> HsmCluster {
    let site = Site {
        zone: "a".parse().unwrap(),
        vswitch: "vsw-a".parse().unwrap(),
        endpoints: vec!["hsm-a".parse().unwrap()],
        addresses: vec![[10, 0, 1, 250].into()],
    };
    let offer = Offer {
        spec: KeySpec::Aes128Raw,
        usage: KeyUsage::EncryptDecrypt,
        algorithms: vec![Algorithm::AesCbc, Algorithm::AesEcbPkcs7],
    };
    HsmCluster {
        access: Access {
            sites: vec![site],
            user: "kmsuser".into(),
            security_domain: vec![0xdd; 3],
            rotate_after: 1 << 30,
        },
        findings: Findings {
            token: "token".into(),
            probe: HsmCiphertext {
                key: KeyVersionId::from_random([0xc0; 16]),
                bytes: vec![0xcc; 3],
            },
            bad_tag_code: "CKR_GENERAL_ERROR".into(),
            offers: vec![offer],
            derives: true,
            data_bytes_max: 4096,
        },
    }
}

#[test]
fn hardware_instance_keeps_its_encoding() {
    let instance = InstanceRecord {
        id: InstanceId::from_bytes([0x20; 16]),
        name: "payments".parse().unwrap(),
        kind: InstanceKind::Hardware,
        status: InstanceStatus::Disconnected,
        key_version: InstanceKeyVersion::FIRST,
        created_by: caller(),
        created_ms: 7,
        revision: Revision::FIRST,
        when_stale: None,
        hsm: Some(Box::new(connection())),
        reason: Some("why".into()),
        settings: Default::default(),
    };
    check("hardware-instance", &instance);
}

/// They hold the records of reservations, of wear and of the seal whole.
#[test]
fn hsm_changes_keep_their_encoding() {
    let (CreateKey { id: key, instance, version, .. }, expected) = (new_key(), Revision::FIRST);
    let reserved = Reservation { instance, key, version, expires_ms: 7, index: 8 };
    let seal = SealRecord {
        id: SealId([1; 8]),
        kind: SealKind::Hsm(connection().findings.probe),
        kcv: [2; 8],
    };
    let new = CreateKey { backend: BackendKind::Pkcs11, ..new_key() };
    let changes = [
        HsmChange::Move {
            instance,
            expected,
            event: InstanceEvent::Fail,
            reason: Some("why".into()),
        },
        HsmChange::Connected { instance, expected, connection: connection(), credential: sealed() },
        HsmChange::Reserve { instance, key, version, ttl_ms: 9 },
        HsmChange::AddKey { reserved, new, origin: Origin::External },
        HsmChange::AddVersion { reserved, expected, sealed: sealed() },
        HsmChange::Abandon { key, version },
        HsmChange::AddUsage { more: UsageCounter { version, encryptions: 10 }, expected: 11 },
        HsmChange::SetSeal { seal: Some((seal, sealed())), expected },
    ];
    check("hsm-changes", &changes.map(Command::from));
}

#[test]
fn key_versions_tokens_and_admissions_keep_their_encoding() {
    let CreateKey { id: key, version: id, .. } = new_key();
    check(
        "key-version-record",
        &KeyVersionRecord {
            key,
            number: KeyVersionNumber::FIRST,
            id,
            backend: BackendKind::Pkcs11,
            public_key: Some(vec![0x30, 0x31]),
            created_ms: 7,
            created_index: 8,
            origin: Some(Origin::External),
        },
    );
    let admission = Admission {
        spki_sha256: [0x30; 32],
        node: NodeId::new(6).unwrap(),
        role: NodeRole::Data,
        zone: "zone-b".parse().unwrap(),
        expires_ms: 9,
    };
    check("admission", &admission);
    check(
        "token-record",
        &TokenRecord {
            token: Token {
                token: [7; 16],
                operation: Permission::AdmitNode,
                digest: Digest([8; 32]),
            },
            principal: caller(),
            outcome: Outcome::Applied(Applied::Admission(Box::new(admission))).into(),
            expires_ms: 10,
        },
    );
}

#[test]
fn cluster_and_access_commands_keep_their_encoding() {
    let (CreateKey { id: key, instance, .. }, expected) = (new_key(), Revision::new(3).unwrap());
    let seal = |byte, kind| SealRecord { id: SealId([byte; 8]), kind, kcv: [9; 8] };
    let genesis = Genesis {
        cluster: ClusterRecord {
            preferred_zone: Some("zone-a".parse().unwrap()),
            freshness_lease_ms: Some(5_000),
            ..cluster()
        },
        node: node(),
        seals: vec![
            seal(
                1,
                SealKind::Passphrase { salt: [4; 16], memory_kib: 65_536, passes: 3, lanes: 4 },
            ),
            seal(2, SealKind::Shamir { threshold: 3, shares: 5 }),
        ],
        sealed: vec![sealed()],
        admin: binding(),
        unix_ms: 7,
    };
    check("genesis", &Command::Genesis(Box::new(genesis)));
    let new_instance = CreateInstance {
        id: instance,
        name: "payments".parse().unwrap(),
        kind: InstanceKind::Software,
        sealed: sealed(),
        when_stale: Some(WhenStale::Grace { seconds: 60 }),
        aws_region: None,
    };
    let in_region =
        CreateInstance { aws_region: Some("eu-west-1".parse().unwrap()), ..new_instance.clone() };
    check("create-instance-in-region", &Command::CreateInstance(Box::new(in_region)));
    check("create-instance", &Command::CreateInstance(Box::new(new_instance)));
    let (public_key, when_stale) = (Some(vec![0x30]), Some(WhenStale::FailClosed));
    let key_pair = CreateKey { spec: KeySpec::EcP256, public_key, when_stale, ..new_key() };
    check("create-key-pair", &Command::CreateKey(Box::new(key_pair)));
    let description = Description::parse("a key").unwrap();
    check("describe-key", &Command::DescribeKey { key, description, expected });
    let grants = vec![Grant { role: Role::KeyAdmin, scope: Scope::Instance(instance) }];
    check(
        "set-binding",
        &Command::SetBinding { caller: caller(), grants, expected: Some(expected) },
    );
    let removed = NodeRecord { removed_ms: Some(8), ..node() };
    check("join-node", &Command::JoinNode { node: Box::new(removed) });
    let named = NodeRecord { peer_host: Some("w.example".parse().unwrap()), ..node() };
    check("named-node", &named);
    let to = twinkeep_core::address::Addresses::of(&named);
    let moves = vec![twinkeep_core::address::Move { node: named.id, to, expected }];
    check("move-nodes", &Command::MoveNodes { moves });
    let changes = vec![StandingChange { node: node().id, to: Standing::Removed, expected }];
    check("set-standings", &Command::SetStandings { changes });
    check("raise-version", &Command::RaiseVersion { to: ClusterVersion(7), expected });
    let (key, version) = (KeyId::from_bytes([0x30; 16]), KeyVersionId::from_random([0x40; 16]));
    check(
        "rotate-key",
        &Command::RotateKey {
            key,
            version,
            sealed: Box::new(sealed()),
            expected,
            public_key: None,
        },
    );
    check(
        "set-clock",
        &Command::SetClock { unix_ms: 1_800_000_000_000, expected_ms: 1_900_000_000_000 },
    );
}

#[test]
fn timing_profile_keeps_its_bytes() {
    let set = |to| Command::SetTimingProfile { to, expected: Revision::FIRST };
    check("set-timing-profile", &TimingProfile::ALL.map(set).to_vec());
    check(
        "cluster-wide-area",
        &ClusterRecord { timing: Some(TimingProfile::WideArea), ..cluster() },
    );
}

#[test]
fn grace_periods_keep_their_bytes() {
    use twinkeep_core::grace::{Extent, FormerGrace, KeyGrace};
    let CreateKey { id: key, instance, .. } = new_key();
    let former = |extent| FormerGrace { extent, seconds: 3600, index: 7 };
    let extents = [Extent::Cluster, Extent::Instance(instance), Extent::Key(instance, key)];
    let edits = (
        twinkeep_core::lifecycle::LifecycleEdit::SetGrace(Some(WhenStale::FailClosed)),
        twinkeep_core::instance::InstanceEdit::SetGrace(None),
        Command::ForgetGrace { upto: 7 },
    );
    let records = (KeyGrace { instance, seconds: 60, key }, extents.map(former).to_vec());
    check("grace-periods", &(edits, records));
}

#[test]
fn rate_limits_keep_their_bytes() {
    use twinkeep_core::rate_limit::{RateLimits, RateLimitsRecord};
    let set = |expected| Command::SetRateLimits { to: RateLimits::INITIAL, expected };
    check("set-rate-limits", &vec![set(None), set(Some(Revision::FIRST))]);
    check(
        "rate-limits",
        &RateLimitsRecord { limits: RateLimits::INITIAL, revision: Revision::FIRST },
    );
}

#[test]
fn node_names_keep_their_bytes() {
    let (node, revision) = (NodeId::FIRST, Revision::FIRST);
    let rename = Command::RenameNode { node, name: name("a1"), expected: Some(revision) };
    let names = twinkeep_core::topology::NodeNames { names: [(node, name("a1"))].into(), revision };
    check("node-names", &(rename, names));
}

#[test]
fn ca_rotation_keeps_its_bytes() {
    use twinkeep_core::ca::{CaChange, CaEdit, CaRecord, CaRefusal, CaSet, key_id};
    use twinkeep_core::credential::Details;
    use twinkeep_core::record::Record as _;

    let roots = Roots { node: vec![1], caller: vec![2], endpoint: vec![3] };
    let (set, revision) = (CaSet { generation: 2, roots }, Revision::FIRST);
    let start = CaEdit::Start { set: set.clone(), keys: vec![sealed()], first_created_ms: 4 };
    let commands = [start, CaEdit::Swap, CaEdit::DropOther]
        .map(|edit| Command::from(CaChange { edit, expected: Some(revision) }));
    check("ca-commands", &commands);

    let record = CaRecord { issuing: 1, other: Some(set), last: 3, first_created_ms: 4, revision };
    assert_eq!(record.own_row(), b"cas");
    assert_eq!(key_id("nodes", 0).2, b"nodes");
    assert_eq!(key_id("nodes", 258).2, b"nodes/\0\0\x01\x02");
    let details = Details {
        caller: caller(),
        sha256: Digest([6; 32]),
        created_by: None,
        created_ms: 1,
        expires_ms: 2,
        description: Description::default(),
        renewal_of: None,
        generation: Some(2),
        is_final: false,
    };
    let refusals = [CaRefusal::InProgress, CaRefusal::NotStarted, CaRefusal::GenerationUsed];
    check("ca-records", &(record, details, refusals.map(Refusal::from)));
}

#[test]
fn admin_order_is_signed_as_documented() {
    let order = twinkeep_core::admin_recovery::AdminOrder {
        cluster: ClusterId::from_bytes([0x10; 16]),
        incarnation: Incarnation::FIRST,
        caller: caller(),
        spki_sha256: [0x20; 32],
        expires_ms: 1_800_000_000_000,
    };
    check_bytes("admin-order", &order.message());
}

#[test]
fn lifecycle_commands_and_records_keep_their_encoding() {
    use twinkeep_core::lifecycle::{
        AliasName, AliasTargets, AliasTimes, Due, Erasure, Fingerprint, FullErasure, Hold,
        HoldCause, InstanceAlias, KeyRotation, LastUsed, Lifecycle, LifecycleChange, LifecycleEdit,
        LifecycleRefusal, OpenImport, RotationRewind, Task,
    };
    let (key, instance) = (KeyId::from_bytes([0xa0; 16]), InstanceId::from_bytes([0x20; 16]));
    let (id, name) =
        (KeyVersionId::from_random([0x40; 16]), "alias/db".parse::<AliasName>().unwrap());
    let tags: twinkeep_core::tag::Tags =
        [("team".parse().unwrap(), "billing".parse().unwrap())].into();
    let edits = [
        LifecycleEdit::SetRotation(Some(90)),
        LifecycleEdit::ScheduleDeletion(7),
        LifecycleEdit::CancelDeletion,
        LifecycleEdit::Protect(true),
        LifecycleEdit::Destroy,
        LifecycleEdit::HsmObjectsDestroyed,
        LifecycleEdit::DeleteMaterial,
        LifecycleEdit::ExpireMaterial,
        LifecycleEdit::Reimport { sealed: sealed(), expires_ms: Some(9) },
        LifecycleEdit::Tag(tags.clone()),
        LifecycleEdit::Untag(tags.keys().cloned().collect()),
        LifecycleEdit::AddAlias(name.clone()),
        LifecycleEdit::MoveAlias(name.clone()),
        LifecycleEdit::RemoveAlias(name.clone()),
    ];
    let edits = edits.map(|edit| LifecycleChange::Edit { key, edit, expected: Revision::FIRST });
    let others = [
        LifecycleChange::BeginImport(OpenImport {
            id,
            wrapping_key: sealed(),
            expires_ms: 9,
            spec: None,
            key: None,
            reserved_for: None,
        }),
        LifecycleChange::ClaimImport { instance, id },
        LifecycleChange::ImportKey {
            new: Box::new(new_key()),
            fingerprint: Fingerprint { key, sealed: sealed() },
            expires_ms: Some(9),
        },
        LifecycleChange::Used(vec![key]),
        LifecycleChange::ConfirmDeletions(5),
    ];
    check(
        "lifecycle-commands",
        &edits.into_iter().chain(others).map(Command::from).collect::<Vec<_>>(),
    );
    let fingerprint = Box::new(Fingerprint { key, sealed: sealed() });
    let edit = LifecycleEdit::FirstImport {
        sealed: sealed(),
        expires_ms: Some(9),
        fingerprint,
        public_key: None,
    };
    let await_import = [
        LifecycleChange::AwaitImport(Box::new(new_key())),
        LifecycleChange::BeginImport(OpenImport {
            id,
            wrapping_key: sealed(),
            expires_ms: 9,
            spec: Some(KeySpec::Rsa2048),
            key: None,
            reserved_for: None,
        }),
        LifecycleChange::Edit { key, edit, expected: Revision::FIRST },
    ];
    check("await-import-commands", &await_import.map(Command::from).to_vec());
    let refusals = vec![
        LifecycleRefusal::State(key, KeyState::PendingImport),
        LifecycleRefusal::Protected(key),
        LifecycleRefusal::NotImported(key),
        LifecycleRefusal::NotDue,
        LifecycleRefusal::AliasExists(name.clone()),
        LifecycleRefusal::NoAlias(name.clone()),
        LifecycleRefusal::AliasKind(name.clone()),
        LifecycleRefusal::NoImport(id),
        LifecycleRefusal::OtherHold(5),
    ];
    check(
        "lifecycle-refusals",
        &refusals.into_iter().map(|refusal| Outcome::Refused(refusal.into())).collect::<Vec<_>>(),
    );
    let lifecycle = Lifecycle {
        policy: None,
        aliases: [(name.clone(), AliasTimes { created_ms: 1, updated_ms: 2 })].into(),
        tags,
        rotation: Some(KeyRotation { period_days: 90, last_ms: 3 }),
        deletion_ms: Some(4),
        protected: true,
        was_disabled: false,
        material_deleted: true,
        material_expires_ms: Some(5),
        hsm_objects_left: false,
        external_key_id: None,
        deletion_held: false,
        transit: None,
        former_aliases: Vec::new(),
        imported: Vec::new(),
        retirement: Default::default(),
    };
    let key_record = KeyRecord {
        id: key,
        instance,
        spec: KeySpec::Aes256,
        usage: KeyUsage::EncryptDecrypt,
        state: KeyState::PendingDeletion,
        primary: KeyVersionNumber::FIRST,
        description: Description::parse("").unwrap(),
        created_by: caller(),
        created_ms: 1,
        updated_ms: 2,
        revision: Revision::FIRST,
        when_stale: None,
        lifecycle,
    };
    let rows = (
        key_record,
        AliasTargets { name: name.clone(), keys: vec![(instance, key)] },
        InstanceAlias { instance, name, key },
        Due { task: Task::Destroy, at_ms: 4, key },
        Hold { id: 5, cause: HoldCause::ClockStep },
        LastUsed { key, at_ms: 6 },
        Erasure { index: 7 },
    );
    check("lifecycle-records", &rows);
    check("full-erasure", &FullErasure { index: 7 });
    check("rotation-rewind", &RotationRewind { after: Due { task: Task::Destroy, at_ms: 4, key } });
}

#[test]
fn instance_and_network_commands_and_records_keep_their_encoding() {
    use twinkeep_core::instance::{
        self, InstanceChange, InstanceEdit, KeyCount, Properties, Release, Settings, Subnet, Terms,
    };
    use twinkeep_core::network::{Cidr, Network, Vpc, Vswitch};
    let (instance, expected) = (InstanceId::from_bytes([0x20; 16]), Revision::FIRST);
    let terms = Terms {
        qps: Some(1),
        keys: Some(2),
        secrets: Some(3),
        vpcs: Some(4),
        expires_ms: Some(5),
        auto_renew_months: Some(6),
    };
    let properties = Properties {
        tags: [(name("team"), name("billing"))].into(),
        more_vpcs: [name("partner")].into(),
        protected: true,
        mounts: Default::default(),
        secret_defaults: Default::default(),
        mount_descriptions: Default::default(),
        mount_leases: Default::default(),
        default_rotation_days: None,
    };
    let edits = [
        InstanceEdit::Enable {
            wanted: instance::PlacementRequest {
                vpc: name("v"),
                vswitches: vec![name("a"), name("b")],
                may_move: true,
            },
            hsm: Some(Box::new((connection(), sealed()))),
        },
        InstanceEdit::SetTerms(terms),
        InstanceEdit::SetProperties(name("main"), properties.clone()),
        InstanceEdit::ScheduleRelease(7),
        InstanceEdit::CancelRelease,
        InstanceEdit::ContinueRelease,
    ];
    let new = CreateInstance {
        id: instance,
        name: name("main"),
        kind: InstanceKind::Software,
        sealed: sealed(),
        when_stale: None,
        aws_region: None,
    };
    let changes = edits
        .map(|edit| InstanceChange::Edit { instance, edit, expected })
        .into_iter()
        .chain([InstanceChange::Create { new, awaits_enable: true, terms }]);
    check("instance-commands", &changes.map(Command::from).collect::<Vec<_>>());

    let (v4, v6): (Cidr, Cidr) = (name("10.0.0.0/24"), name("fd00::/64"));
    let vswitch = Vswitch { zone: name("a"), cidr: v4 };
    let edits = [
        NetworkEdit::SetRegion(name("eu")),
        NetworkEdit::CreateVpc(name("v"), vec![v4]),
        NetworkEdit::UpdateVpc { vpc: name("v"), remove: vec![v4], add: vec![v6] },
        NetworkEdit::DeleteVpc(name("v")),
        NetworkEdit::CreateVswitch(name("v"), name("a"), vswitch.clone()),
        NetworkEdit::DeleteVswitch(name("a")),
    ];
    check(
        "network-commands",
        &edits.map(|edit| Command::Network { edit: Box::new(edit), expected }).to_vec(),
    );

    let subnet = |zone, address| Subnet {
        zone: name(zone),
        vswitch: name(zone),
        addresses: vec![name(address)],
    };
    let settings = Settings {
        awaits_enable: true,
        placement: Some(instance::Placement {
            vpc: name("v"),
            subnets: vec![subnet("a", "10.0.0.254"), subnet("b", "fd00::1")],
        }),
        terms,
        properties,
        release: Some(Release::Pending(8)),
        connection_revision: Some(expected),
        proxy: None,
        aws_region: None,
        serves_xks: false,
        hsm_assignment: None,
    };
    let record = InstanceRecord {
        id: instance,
        name: name("main"),
        kind: InstanceKind::Software,
        status: InstanceStatus::Connected,
        key_version: InstanceKeyVersion::FIRST,
        created_by: caller(),
        created_ms: 1,
        revision: expected,
        when_stale: None,
        hsm: None,
        reason: None,
        settings,
    };
    let vpc = Vpc { cidrs: vec![v6], vswitches: [(name("a"), vswitch)].into() };
    let network = Network {
        region: Some(name("eu")),
        vpcs: [(name("v"), vpc)].into(),
        revision: expected,
        endpoint_services: [].into(),
    };
    let releases = [Release::Running(Some(KeyId::from_bytes([0xa0; 16]))), Release::Done(9)];
    check("instance-records", &(record, releases, KeyCount { instance, keys: 7 }, network));
}

#[test]
fn hsm_assignment_keeps_its_encoding() {
    let site = Site {
        zone: "a".parse().unwrap(),
        vswitch: "s".parse().unwrap(),
        endpoints: vec!["hsm-a".parse().unwrap()],
        addresses: Vec::new(),
    };
    let assignment = twinkeep_core::hsm::Assignment { sites: vec![site], user: "u".into() };
    let settings = twinkeep_core::instance::Settings {
        hsm_assignment: Some(Box::new(assignment.clone())),
        ..Default::default()
    };
    let (instance, expected) = (InstanceId::from_bytes([0x20; 16]), Revision::FIRST);
    let command = Command::from(HsmChange::Assign { instance, expected, assignment });
    check("hsm-assignment", &(command, settings));
}

#[test]
fn audit_commands_and_records_keep_their_encoding() {
    use twinkeep_core::audit::{
        AuditChange, AuditEdit, Bucket, Destination, Disabled, Policy, Retention, ScopeSettings,
        Settings,
    };
    use twinkeep_core::id::DestinationId;
    let (scope, id, expected) = (
        InstanceId::from_bytes([0x20; 16]),
        DestinationId::from_bytes([0xd0; 16]),
        Revision::FIRST,
    );
    let retention = Retention { max_bytes: Some(1), max_age_s: Some(2) };
    let destination = Destination {
        id,
        scope,
        bucket: Bucket {
            url: "s3://logs?region=r".into(),
            access_key_id: "id".into(),
            ca_pem: "ca".into(),
        },
        policy: Policy { interval_s: 3, backlog_bytes: 4, drops: true, alibaba_format: false },
        enabled_ms: 5,
        disabled: Some(Disabled { at_ms: 6, by: Some(caller()), drained: [NodeId::FIRST].into() }),
    };
    let edits = [
        AuditEdit::SetRetention(retention),
        AuditEdit::Enable(Box::new(destination.clone()), Some(Box::new(sealed()))),
        AuditEdit::Disable(scope),
        AuditEdit::Discard(scope),
    ];
    let changes = edits
        .map(|edit| AuditChange::Edit { edit, expected })
        .into_iter()
        .chain([AuditChange::Drained(id, NodeId::FIRST)]);
    check("audit-commands", &changes.map(Command::from).collect::<Vec<_>>());
    check("audit-records", &(destination, Settings { retention, revision: expected }));

    let (edit, directory) = (AuditEdit::Disable(scope), Some("file:///a".to_owned()));
    let settings = ScopeSettings { scope, directory: directory.clone(), revision: expected };
    let command =
        Command::from(AuditChange::EditScope { edit, expected, directory, may_share: true });
    check("audit-scope", &(command, settings, Refusal::BucketOverlaps("other".into())));
}

#[test]
fn backup_links_keep_their_encoding() {
    use twinkeep_core::backup::{BackupEdit, BackupLinks, ChainEnd, LogHead, Success};
    let (incarnation, epoch) = (Incarnation::FIRST, Epoch::FIRST);
    let head = LogHead { incarnation, epoch, start: 2, last: 3, sha256: [4; 32] };
    let chains = vec![ChainEnd { restore: Some([5; 16]), head }];
    let links = BackupLinks { url: "u".into(), chains, objects: vec!["o".into()] };
    let success = Success { name: "n".into(), saved_ms: 6, bytes: 7 };
    check("backup-links", &(links, BackupEdit::SavedWithReceipt(success, vec!["o".into()])));
}

#[test]
fn backup_commands_and_records_keep_their_encoding() {
    use twinkeep_core::audit::Bucket;
    use twinkeep_core::backup::{
        BackupChange, BackupEdit, Backups, Failure, Plan, Schedule, Success,
    };
    let bucket = Bucket { url: "url".into(), access_key_id: "id".into(), ca_pem: "ca".into() };
    let credential = twinkeep_core::id::DestinationId::from_bytes([0xd0; 16]);
    let plan = Plan { bucket, credential, interval_s: 3, keep: 4, continuous: None };
    let success = Success { name: "name".into(), saved_ms: 5, bytes: 6 };
    let failure = Failure { at_ms: 7, message: "down".into() };
    let edits = [
        BackupEdit::Set(plan.clone(), Some(Box::new(sealed()))),
        BackupEdit::Disable,
        BackupEdit::Saved(success.clone()),
        BackupEdit::Failed(failure.clone()),
    ];
    let revision = Revision::FIRST;
    check(
        "backup-commands",
        &edits.map(|edit| Command::from(BackupChange { edit, expected: revision })),
    );
    let (success, failure) = (Some(success), Some(failure));
    let schedule =
        Schedule { plan, enabled_ms: 8, enabled_index: 9, is_paused: true, success, failure };
    check("backup-record", &Backups { schedule: Some(schedule), revision });
}

#[test]
fn continuous_backup_and_restore_records_keep_their_encoding() {
    use twinkeep_core::audit::Bucket;
    use twinkeep_core::backup::{
        BackupChange, BackupEdit, Failure, LogBackup, LogGap, LogHead, LogReport, Plan,
    };
    use twinkeep_core::record::RestoreRecord;
    let bucket = Bucket { url: "url".into(), access_key_id: "id".into(), ca_pem: "ca".into() };
    let credential = twinkeep_core::id::DestinationId::from_bytes([0xd0; 16]);
    let plan = Plan { bucket, credential, interval_s: 3, keep: 4, continuous: Some(true) };
    let begins = Incarnation::new(2).unwrap();
    let backup = LogBackup {
        head: Some(LogHead {
            incarnation: begins,
            epoch: Epoch::FIRST,
            start: 5,
            last: 6,
            sha256: [0xd1; 32],
        }),
        complete_ms: 7,
        gap: Some(LogGap { after: 8, until: 9, from_ms: 10, until_ms: 11 }),
        failure: Some(Failure { at_ms: 12, message: "down".into() }),
    };
    let commands = [
        Command::from(BackupChange {
            edit: BackupEdit::Set(plan, None),
            expected: Revision::FIRST,
        }),
        Command::from(LogReport { credential, backup }),
        Command::RestoreRecorded { begins },
    ];
    let restore = RestoreRecord {
        begins,
        id: [0xd2; 16],
        previous: Some([0xd3; 16]),
        at_ms: 13,
        point_index: 14,
        point_ms: 15,
        former_nodes: vec![NodeId::FIRST],
        is_recorded: true,
    };
    check("continuous-backup", &(commands, restore, Refusal::StaleLogReport));
}

#[test]
fn membership_approvals_keep_their_encoding() {
    use twinkeep_core::membership::{MembershipApproval, MembershipRecord, Target};
    let target = Target { voters: [2].into(), nodes: [(2, "a".into()), (3, "b".into())].into() };
    let (approval, revision) = (MembershipApproval { term: 7, leader: 2, target }, Revision::FIRST);
    let records =
        [None, Some(approval.clone())].map(|approval| MembershipRecord { approval, revision });
    let command =
        Command::ApproveMembership { approval: Box::new(approval), expected: Some(revision) };
    check("membership", &(command, records));
}

#[test]
fn external_commands_and_records_keep_their_encoding() {
    use twinkeep_core::access_key::{AccessKey, AccessKeyId};
    use twinkeep_core::external::{
        Connectivity, ExternalChange, ExternalEdit, ExternalRefusal, Fingerprint, KeyLink, Proxy,
    };
    use twinkeep_core::network::{EndpointService, ServiceEdit};
    let (instance, key, expected) =
        (InstanceId::from_bytes([0x20; 16]), KeyId::from_bytes([0xa0; 16]), Revision::FIRST);
    let id = AccessKeyId::from_random([1; 22]);
    let service = EndpointService {
        endpoints: [(name("a"), name("10.0.0.1:1"))].into(),
        allowed: [instance].into(),
        auto_accept: true,
    };
    let proxy = Proxy {
        connectivity: Connectivity::Service(name("s"), service.endpoints.clone()),
        path: name("/p/kms/xks/v1"),
        fingerprints: vec![Fingerprint([2; 32])],
        ca_pem: "ca".into(),
        access_key_id: id.clone(),
        client_certificate_pem: "own".into(),
        timeout_ms: 250,
    };
    let new = CreateKey {
        id: key,
        instance,
        spec: KeySpec::Aes256,
        usage: KeyUsage::EncryptDecrypt,
        description: Default::default(),
        version: KeyVersionId::from_random([3; 16]),
        backend: BackendKind::Xks,
        public_key: None,
        sealed: sealed(),
        when_stale: None,
        setup: None,
    };
    let edits = [
        ExternalEdit::Connect(Box::new(proxy.clone()), sealed()),
        ExternalEdit::Disconnect,
        ExternalEdit::Serve(true),
    ];
    let services = [
        ServiceEdit::Create(service.clone()),
        ServiceEdit::Update { allow: vec![instance], disallow: vec![], auto_accept: Some(false) },
        ServiceEdit::Delete,
    ];
    let mut commands = Vec::from(
        edits.map(|edit| Command::from(ExternalChange::Edit { instance, edit, expected })),
    );
    commands.extend(services.map(|edit| Command::Network {
        edit: Box::new(NetworkEdit::Service(name("s"), edit)),
        expected,
    }));
    commands.extend([
        ExternalChange::AddKey(Box::new(new.clone()), name("k")).into(),
        Command::CreateKey(Box::new(CreateKey {
            spec: KeySpec::Aes256Gcm,
            backend: BackendKind::Software,
            ..new
        })),
        AccessKeyChange::Create(id.clone(), caller(), sealed()).into(),
        AccessKeyChange::Revoke(id.clone()).into(),
    ]);
    check("external-commands", &commands);
    let records = (
        twinkeep_core::instance::Settings {
            proxy: Some(Box::new(proxy)),
            serves_xks: true,
            ..Default::default()
        },
        twinkeep_core::lifecycle::Lifecycle {
            external_key_id: Some(name("k")),
            ..Default::default()
        },
        twinkeep_core::network::Network {
            region: None,
            vpcs: [].into(),
            revision: expected,
            endpoint_services: [(name("s"), service)].into(),
        },
        (
            Connectivity::Public(name("xks.example")),
            InstanceKind::External,
            twinkeep_core::record::Origin::KeyManager,
        ),
        KeyLink { instance, external: name("k"), key },
        Applied::AccessKey(Box::new(AccessKey {
            id,
            caller: caller(),
            created_by: caller(),
            created_ms: 4,
            revoked_ms: Some(5),
        })),
        Outcome::Refused(ExternalRefusal::KeyInUse(name("k"), key).into()),
    );
    check("external-records", &records);
}

#[test]
fn secrets_policies_and_credentials() {
    use twinkeep_core::credential::{
        Credential, CredentialId, Details, JwtIssuer, JwtIssuers, KeySource, Rule, Serial,
    };
    use twinkeep_core::id::{TokenId, ValueId};
    use twinkeep_core::policy::{
        Attachments, CallerPolicy, Condition, Effect, Glob, Policy, PolicyLocation, Statement,
        Target, Test, Usage, Values,
    };
    use twinkeep_core::record::Record as _;
    use twinkeep_core::secret::{
        self, NewVersion, Precondition, Secret, SecretCount, SecretDue, SecretEdit,
        SecretInstances, Stage, Value, Version,
    };

    let (instance, key, id, revision) = (
        InstanceId::from_bytes([0x20; 16]),
        KeyId::from_bytes([0xa0; 16]),
        ValueId::from_bytes([3; 16]),
        Revision::new(7).unwrap(),
    );
    let tests = [
        Test::Tag("t".into(), Values::Equals(vec!["a".into()])),
        Test::Context("c".into(), Values::Like(vec![Glob::new("a*")])),
        Test::Source(vec![name("10.0.0.0/8")]),
    ];
    let policy = Policy::new(vec![Statement {
        sid: "s".into(),
        effect: Effect::Deny,
        principals: vec![Glob::new("*")],
        actions: vec![Glob::new("De*")],
        resources: [
            "*",
            "key/*",
            &format!("key/{key}"),
            "alias/a*",
            &format!("{instance}/secret/s*"),
        ]
        .map(name)
        .into(),
        conditions: tests.map(|test| Condition { test, negated: true }).into(),
    }]);
    let value = Value { id, data_key: sealed().blob, ciphertext: sealed().blob };
    let (version, tags): (_, twinkeep_core::tag::Tags) = (
        NewVersion { id: Some(name("v1")), key, binary: true, value: value.clone() },
        [(name("k"), name("v"))].into(),
    );
    let description = twinkeep_core::name::Description::parse("text").unwrap();
    let edits = [
        SecretEdit::Put(version.clone(), vec![Stage::current()]),
        SecretEdit::Stage(Stage::previous(), Some(name("v1"))),
        SecretEdit::Update {
            description: Some(description.clone()),
            key: Some(key),
            tags: tags.clone(),
            untag: vec![name("u")],
            metadata: None,
        },
        SecretEdit::ScheduleDeletion(7),
        SecretEdit::Restore,
        SecretEdit::ForceDelete,
        SecretEdit::DeleteDue,
    ];
    let precondition =
        Precondition { current: Some(name("v1")), revision: Some(revision), number: None };
    let mut commands = Vec::from(edits.map(|edit| {
        Command::from(SecretChange::Edit {
            instance,
            name: name("s"),
            expected: (id, revision),
            precondition: precondition.clone(),
            edit,
        })
    }));
    commands.push(
        SecretChange::Create(secret::Create {
            instance,
            name: name("s"),
            description: description.clone(),
            tags: tags.clone(),
            version,
            expected: revision,
        })
        .into(),
    );
    let targets =
        [Target::Caller(caller(), name("p")), Target::Key(key), Target::Secret(name("s"))];
    commands.extend(targets.map(|target| {
        PolicyChange {
            place: PolicyLocation { scope: instance, target },
            policy: Some(policy.clone()),
            expected: Some(revision),
            origin: Some(id),
        }
        .into()
    }));
    let (serial, token) = (Serial([0x44; 16]), CredentialId::Token(TokenId::from_bytes([5; 16])));
    let details = Details {
        caller: caller(),
        sha256: twinkeep_core::record::Digest([6; 32]),
        created_by: Some(caller()),
        created_ms: 1,
        expires_ms: 2,
        description: description.clone(),
        renewal_of: Some(serial),
        generation: None,
        is_final: false,
    };
    let issuer = |keys| JwtIssuer {
        issuer: "i".into(),
        audiences: vec!["a".into()],
        keys,
        ca_pem: "pem".into(),
        added_keys: Vec::new(),
        groups_claim: None,
        display_claim: None,
        audit_claims: Vec::new(),
        login_client: None,
        rules: vec![Rule {
            claims: vec![("sub".into(), Glob::new("*"))],
            caller: "c".into(),
            default_instance: None,
        }],
    };
    let changes = [
        CredentialChange::Add(token, details.clone()),
        CredentialChange::Renew { new: (serial, details.clone()), old: (serial, details.clone()) },
        CredentialChange::Revoke {
            id: CredentialId::Certificate(serial),
            details: None,
            whole_chain: true,
        },
        CredentialChange::SetIssuer(name("n"), Some(issuer(KeySource::Static("{}".into()))), None),
        CredentialChange::SetIssuer(
            name("n"),
            Some(issuer(KeySource::Url("u".into()))),
            Some(revision),
        ),
    ];
    commands.extend(changes.map(Command::from));
    check("secret-commands", &commands);
    let sweep = twinkeep_core::credential::CredentialSweep { next: vec![1, 2], stepped_ms: 3 };
    check("credential-sweep", &sweep);

    let secret = Secret {
        instance,
        name: name("s"),
        origin: id,
        key,
        description,
        tags,
        versions: vec![Version {
            id: name("v1"),
            value: id,
            key,
            binary: true,
            created_by: caller(),
            created_ms: 3,
            number: None,
            state: Default::default(),
            deletion_ms: None,
        }],
        stages: [(Stage::current(), name("v1"))].into(),
        versions_added: 1,
        rotation: None,
        metadata: Default::default(),
        created_by: caller(),
        created_ms: 3,
        updated_ms: 4,
        revision,
        deletion_ms: Some(5),
        policy: Some(Box::new(policy.clone())),
    };
    let attached = Attachments {
        policies: vec![CallerPolicy {
            scope: instance,
            name: name("p"),
            policy: policy.clone(),
            group: None,
        }],
        shared: [(instance, 2)].into(),
        sponsor: Some((instance, 6)),
        ..Default::default()
    };
    let credential = Credential { id: token, details: Some(details), revoked_ms: Some(8) };
    let indexes = (
        SecretInstances { name: name("s"), instances: vec![instance] },
        SecretCount { instance, secrets: 1, revision },
        SecretDue { at_ms: 5, instance, name: name("s") },
        Usage { scope: instance, bindings: 1, policies: 2, policy_bytes: 3 },
        PolicyLocation { scope: instance, target: Target::Caller(caller(), name("p")) },
    );
    let issuers = JwtIssuers {
        issuers: [(name("n"), (issuer(KeySource::Discovery), revision))].into(),
        revision,
    };
    let rows = [
        secret.own_row(),
        value.own_row(),
        credential.own_row(),
        issuers.own_row(),
        indexes.0.own_row(),
        indexes.1.own_row(),
        indexes.2.own_row(),
        indexes.3.own_row(),
        indexes.4.own_row(),
    ];
    check_bytes("secret-rows", &rows.join(&0));
    let refusals = [
        Refusal::from(SecretRefusal::NeedsCurrent),
        PolicyRefusal::Lockout.into(),
        CredentialRefusal::Revoked(serial).into(),
    ];
    let lifecycle = twinkeep_core::lifecycle::Lifecycle {
        policy: Some(Box::new(policy)),
        ..Default::default()
    };
    check(
        "secret-records",
        &(
            Applied::Secret(Box::new(secret)),
            value,
            Binding { attached, ..binding() },
            lifecycle,
            Applied::Credentials(vec![credential]),
            issuers,
            indexes,
            refusals,
        ),
    );
}

#[test]
fn homes_and_the_default_instance_of_a_rule() {
    use twinkeep_core::credential::Rule;
    use twinkeep_core::policy::PolicyRefusal;
    use twinkeep_core::record::Attachments;
    use twinkeep_core::tenancy::FormerCaller;

    let instance = InstanceId::from_bytes([2; 16]);
    let attached = Attachments { homes: [instance].into(), ..Default::default() };
    let former = FormerCaller { caller: caller(), homes: [instance].into() };
    let rule = Rule { claims: Vec::new(), caller: "c".into(), default_instance: Some(instance) };
    check("homes", &(attached, former, rule, PolicyRefusal::SecondInstance(caller())));
}

#[test]
fn default_instances_and_binding_changes() {
    use twinkeep_core::record::Attachments;
    use twinkeep_core::tenancy::{BindingChange, BindingEdit, Defaults};

    let (instance, grants) = (InstanceId::from_bytes([2; 16]), binding().grants);
    let commands = [
        BindingEdit::Grant(grants.clone()),
        BindingEdit::Revoke(grants),
        BindingEdit::SetDefaults(vec![instance]),
    ]
    .map(|edit| {
        let expected = Some(Revision::FIRST);
        Command::from(BindingChange { caller: caller(), edit, expected, scoped: true })
    });
    let attached = Attachments {
        defaults: Defaults { instances: vec![instance], pinned: true },
        revisions: [(instance, Revision::FIRST)].into(),
        ..Default::default()
    };
    check("binding-changes", &(commands, Binding { attached, ..binding() }));
}

#[test]
fn secret_versions_and_settings_keep_their_encoding() {
    use twinkeep_core::id::ValueId;
    use twinkeep_core::instance::{InstanceChange, InstanceEdit, Properties};
    use twinkeep_core::secret::{
        History, Metadata, MetadataChange, NewSecret, Precondition, Secret, SecretEdit,
        SecretSettings, Selection, SettingsChange, Version, VersionState,
    };

    let (instance, key) = (InstanceId::from_bytes([0x20; 16]), KeyId::from_bytes([0xa0; 16]));
    let (origin, revision) = (ValueId::from_bytes([3; 16]), Revision::FIRST);
    let change = SettingsChange {
        max_versions: Some(20),
        cas_required: Some(true),
        delete_after_seconds: Some(60),
    };
    let (settings, custom) =
        (SecretSettings::default().changed(change), [("k".to_owned(), "v".to_owned())]);
    let metadata = Some(MetadataChange {
        settings: change,
        clear_custom: true,
        custom: custom.clone().into(),
    });
    let new = NewSecret {
        instance,
        name: name("s"),
        origin,
        key,
        description: Default::default(),
        tags: Default::default(),
        version: None,
        metadata: metadata.clone(),
        created_ms: None,
    };
    let dated = NewSecret { created_ms: Some(5), ..new.clone() };
    check("dated-secret", &dated);
    let selection = Selection { ids: vec![name("a")], numbers: vec![2], current: true };
    let edits = [
        (Some(0), SecretEdit::Restore),
        (None, SecretEdit::SetState(selection.clone(), VersionState::Active)),
        (None, SecretEdit::SetState(selection, VersionState::Deleted)),
        (
            None,
            SecretEdit::Import(
                History { number: 4, created_ms: Some(5), deletion_ms: Some(6) },
                None,
            ),
        ),
        (
            None,
            SecretEdit::Update {
                description: None,
                key: None,
                tags: Default::default(),
                untag: Vec::new(),
                metadata,
            },
        ),
    ];
    let mut commands = Vec::from(edits.map(|(number, edit)| {
        let precondition = Precondition { number, ..Default::default() };
        Command::from(SecretChange::Edit {
            instance,
            name: name("s"),
            expected: (origin, revision),
            precondition,
            edit,
        })
    }));
    let properties =
        Properties { secret_defaults: [(name("secret"), settings)].into(), ..Default::default() };
    let edit = InstanceEdit::SetProperties(name("main"), properties);
    commands.push(InstanceChange::Edit { instance, edit, expected: revision }.into());
    commands.push(new.into_change(revision).into());
    let version = Version {
        id: name("a"),
        value: origin,
        key,
        binary: false,
        created_by: caller(),
        created_ms: 5,
        number: Some(4),
        state: VersionState::Destroyed,
        deletion_ms: Some(6),
    };
    let secret = Secret {
        instance,
        name: name("s"),
        origin,
        key,
        description: Default::default(),
        tags: Default::default(),
        versions: vec![version],
        stages: Default::default(),
        versions_added: 4,
        rotation: None,
        created_by: caller(),
        created_ms: 1,
        updated_ms: 2,
        revision,
        deletion_ms: None,
        policy: None,
        metadata: Metadata { settings, custom: custom.into() },
    };
    let refusals = [
        SecretRefusal::NoValue(name("s")),
        SecretRefusal::ChangedWithoutValue(name("s"), revision),
        SecretRefusal::CasRequired(name("s")),
        SecretRefusal::VersionDeleted(name("s"), name("a")),
        SecretRefusal::VersionDestroyed(name("s"), name("a")),
        SecretRefusal::NumberUsed(name("s"), 4),
    ];
    check("secret-versions", &(commands, secret, refusals));
}

#[test]
fn re_encryption_keeps_its_encoding() {
    use twinkeep_core::id::ValueId;
    use twinkeep_core::secret::{SecretEdit, Value};

    let id = |number| ValueId::from_bytes([number; 16]);
    let new = Value {
        id: id(3),
        data_key: SealedBlob::from_envelope(vec![4]),
        ciphertext: SealedBlob::from_envelope(vec![5]),
    };
    let values = vec![(id(1), None), (id(2), Some(new))];
    check(
        "re-encrypt-secret",
        &SecretEdit::ReEncrypt { key: KeyId::from_bytes([0xa0; 16]), values },
    );
}

#[test]
fn transit_keys_keep_their_encoding() {
    use twinkeep_core::lifecycle::{Lifecycle, LifecycleEdit, LifecycleRefusal};
    use twinkeep_core::transit::{Cipher, MinVersions, Transit};
    use twinkeep_state::command::{ImportedVersion, KeyHistory, KeySetup};

    let CreateKey { id: key, version: id, .. } = new_key();
    let (number, primary) = (KeyVersionNumber::FIRST, KeyVersionNumber::new(4).unwrap());
    let minimums = MinVersions { decryption: Some(2), encryption: Some(3) };
    let transit = Transit::new(true, Cipher::ChaCha20Poly1305).with(minimums, primary);
    let public_key = Some(vec![0x30; 3]);
    let earlier = vec![ImportedVersion {
        number,
        id,
        created_ms: 5,
        public_key: public_key.clone(),
        sealed: sealed(),
    }];
    let setup = KeySetup {
        alias: Some("alias/a".parse().unwrap()),
        protected: true,
        rotation_days: Some(7),
        transit,
        history: Some(KeyHistory { primary, imported_primary_ms: Some(6), earlier }),
    };
    let sized = transit.map(|transit| Transit { hmac_key_bytes: Some(64), ..transit });
    check("sized-hmac-key", &sized);
    let commands = [
        Command::CreateKey(Box::new(CreateKey { setup: Some(Box::new(setup)), ..new_key() })),
        Command::RotateKey {
            key,
            version: id,
            sealed: Box::new(sealed()),
            expected: Revision::FIRST,
            public_key,
        },
    ];
    let refusals = [LifecycleRefusal::NotTransit(key), LifecycleRefusal::MinVersions(primary)];
    let lifecycle = Lifecycle { transit, ..Default::default() };
    check(
        "transit-keys",
        &(commands, LifecycleEdit::SetMinVersions(minimums), refusals, lifecycle),
    );
}

#[test]
fn held_deletion_keeps_its_encoding() {
    use twinkeep_core::lifecycle::{Due, Lifecycle, LifecycleEdit, Task};
    use twinkeep_core::record::Record as _;
    use twinkeep_core::secret::KeySecretCount;

    let key = KeyId::from_bytes([0xa0; 16]);
    let (count, due) =
        (KeySecretCount { key, secrets: 2 }, Due { task: Task::AwaitSecrets, at_ms: 4, key });
    check_bytes("held-deletion-rows", &[count.own_row(), due.own_row()].join(&0));
    let lifecycle = Lifecycle { deletion_held: true, ..Default::default() };
    check("held-deletion", &(LifecycleEdit::ForceDeletion(7), lifecycle, count, due));
}

#[test]
fn root_rotation_keeps_its_encoding() {
    use twinkeep_core::ca::CaSet;
    use twinkeep_core::credential::{Details, Serial};
    use twinkeep_core::lifecycle::{Fingerprint, OpenImport};
    use twinkeep_core::record::Record as _;
    use twinkeep_core::root::{
        Canceller, Files, Group, Handout, Handover, HeldShare, Member, NewAdmin, NewKeys, Progress,
        Reset, RootChange, RootOrder, RootRefusal as R, RootRotationRecord, RootState, Staged,
        Starter, Wrapped,
    };

    let (cluster, CreateKey { id: key, version: id, .. }) = (cluster(), new_key());
    let group = Group::operators_of(&cluster);
    let order = RootOrder {
        cluster: cluster.id,
        incarnation: cluster.incarnation,
        number: 3,
        from: cluster.command_keys[0].clone(),
        approvers: group.clone(),
        operators: Group { threshold: 1, ..group.clone() },
        holders: Some(group),
        hsm_seal: true,
        members: vec![Member { node: NodeId::FIRST, role: NodeRole::Data, spki_sha256: [4; 32] }],
        expires_ms: 5,
        compromised: Some(NewAdmin { caller: caller(), spki_sha256: [6; 32] }),
    };
    let to = CommandKey { epoch: Epoch::new(2).unwrap(), public: [7; 32] };
    let keys = NewKeys {
        command_key: to.clone(),
        audit_key: [8; 32],
        former_audit_key: [9; 32],
        files_sha256: Digest([10; 32]),
    };
    let routine = RootOrder { holders: None, compromised: None, ..order.clone() };
    check_bytes("root-order", &routine.message());
    check_bytes("root-confirmation", &order.confirmation(&keys));
    check_bytes("root-cancellation", &order.cancellation());
    let message = [&b"twinkeep-handover-v1\0"[..], &[0x10; 16], &[0, 0, 0, 2], &[7; 32]].concat();
    assert_eq!(Handover::message(cluster.id, &to), message);

    let shares = vec![HeldShare { holder: caller(), age: vec![11] }];
    let files = Files { bundle: "bundle".into(), shares };
    let handout = Handout { order: order.clone(), keys: keys.clone(), files };
    check_bytes("root-handout", &handout.to_bytes());
    assert_eq!(Handout::from_bytes(&handout.to_bytes()).as_ref(), Some(&handout));
    assert_eq!(Handout::from_bytes(&[handout.to_bytes(), vec![0]].concat()), None);

    let approval = Approval { operator: caller(), signature: [12; 64] };
    let starter = Starter { name: caller(), key: Some(Digest([13; 32])) };
    let reset = Reset {
        cas: CaSet { generation: 14, roots: cluster.roots.clone() },
        keys: vec![sealed()],
        certificate_pem: "pem".into(),
        serial: Serial([15; 16]),
        details: Details {
            caller: caller(),
            sha256: Digest([6; 32]),
            created_by: None,
            created_ms: 16,
            expires_ms: 17,
            description: Description::default(),
            renewal_of: None,
            generation: Some(14),
            is_final: false,
        },
        first_created_ms: 18,
    };
    let kind = SealKind::Shamir { threshold: 2, shares: 2 };
    let staged = Staged {
        handout,
        approvals: vec![approval.clone()],
        starter: starter.clone(),
        seals: vec![SealRecord { id: SealId([19; 8]), kind, kcv: [20; 8] }],
        sealed: vec![sealed()],
        reset: Some(reset),
    };
    let handover = Handover { to: to.clone(), signature: [21; 64] };
    let records = vec![
        Wrapped::Record(sealed()),
        Wrapped::Fingerprint(Fingerprint { key, sealed: sealed() }),
        Wrapped::Import(OpenImport {
            id,
            wrapping_key: sealed(),
            expires_ms: 22,
            spec: None,
            key: None,
            reserved_for: None,
        }),
    ];
    let commands = [
        RootChange::Stage { staged: Box::new(staged.clone()), replaces: Some(to) },
        RootChange::Cancel { number: 3, by: Canceller::Starter(starter) },
        RootChange::Cancel { number: 3, by: Canceller::Approver(approval.clone()) },
        RootChange::Switch { handover: handover.clone(), confirmations: vec![approval.clone()] },
        RootChange::Rewrap { records, left: 23 },
        RootChange::Retire,
    ]
    .map(Command::from);
    check("root-commands", &commands);

    let (approvals, confirmations) = (vec![approval], Vec::new());
    let rotation = RootRotationRecord {
        order,
        approvals,
        keys,
        confirmations,
        handover,
        index: 24,
        at_ms: 25,
    };
    assert_eq!(RootRotationRecord::from_bytes(&rotation.to_bytes()).as_ref(), Some(&rotation));
    let rewrap = Some(Progress { done: 26, left: Some(27) });
    let root =
        RootState { last_order: 3, switch: Some((24, 25)), rewrap, exposed_before: Some(24) };
    let rows = [root.own_row(), staged.own_row(), rotation.own_row()].join(&b' ');
    assert_eq!(rows, b"root root-staged root-rotation/\0\0\0\x02");
    let refusals = [
        R::Outdated,
        R::Expired,
        R::InvalidGroups,
        R::MembersChanged,
        R::InProgress,
        R::NotStaged,
        R::NotYours,
        R::TooFewConfirmations { holders: 1, operators: 2 },
        R::NotRewrapping,
    ];
    check("root-records", &(root, rotation, refusals.map(Refusal::from), Refusal::EpochChanged));
}

/// A record that `Command::sealed` omits could be stored under a key that is then retired. The test
/// finds the commands at any offset of the golden files, so it also covers those added later.
#[test]
fn every_sealed_record_of_a_command_is_checked() {
    use twinkeep_core::root::RootChange;

    let mut checked = 0;
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    for file in std::fs::read_dir(folder).unwrap() {
        let hex = std::fs::read_to_string(file.unwrap().path()).unwrap();
        let byte = |at: usize| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..hex.trim().len() / 2).map(byte).collect();
        for at in 0..bytes.len() {
            let Ok(command) = minicbor::decode::<Command>(&bytes[at..]) else { continue };
            // These hold records under a seal or a root key.
            let is_exempt = match &command {
                Command::Genesis(_) => true,
                Command::Hsm(change) => matches!(**change, HsmChange::SetSeal { .. }),
                Command::Root(change) => matches!(**change, RootChange::Stage { .. }),
                _ => false,
            };
            let held = format!("{command:?}").matches("SealedRecord {").count();
            assert_eq!(command.sealed().len(), if is_exempt { 0 } else { held }, "{command:?}");
            checked += command.sealed().len();
        }
    }
    assert!(checked >= 20, "only {checked} records were found");
}

#[test]
fn retirement_of_key_versions_keeps_its_encoding() {
    use twinkeep_core::id::ValueId;
    use twinkeep_core::instance::Properties;
    use twinkeep_core::lifecycle::{
        Due, Lifecycle, LifecycleEdit, LifecycleRefusal, Retire, Retired, Retirement,
        RetirementRule, Task, VersionChange, VersionSelection,
    };
    use twinkeep_core::record::Record as _;
    use twinkeep_core::secret::{Intervals, SecretEdit, Value, VersionUse};

    let (key, number) = (KeyId::from_bytes([1; 16]), KeyVersionNumber::FIRST);
    let rule = Some(RetirementRule { after_days: 90, destruction_days: Some(7) });
    let changes = [
        VersionChange::Disable,
        VersionChange::Enable,
        VersionChange::ScheduleDestruction(7),
        VersionChange::CancelDestruction,
    ];
    let selection = VersionSelection { number, includes_earlier: true };
    let mut edits = changes.map(|change| Retire::Versions(selection, change)).to_vec();
    edits.extend([Retire::SetRule(rule), Retire::ByRule(vec![number]), Retire::DestroyDue]);
    let edits: Vec<_> = edits.into_iter().map(LifecycleEdit::Retire).collect();
    let hsm_objects = vec![KeyVersionId::from_random([2; 16])];
    let mut retirement = Retirement { ranges: Vec::new(), rule, hsm_objects };
    let states = [Retired::Destroyed, Retired::PendingDestruction(3), Retired::Disabled];
    for (number, state) in (1..).zip(states) {
        retirement.set(KeyVersionNumber::new(number).unwrap(), Some(state));
    }
    let refusals = vec![
        LifecycleRefusal::NoVersion(key, number),
        LifecycleRefusal::PrimaryVersion(key, number),
        LifecycleRefusal::VersionNeeded(key, number),
        LifecycleRefusal::VersionRetired { key, version: number, state: Retired::Disabled },
        LifecycleRefusal::RetiredDuringWrite(key, number),
    ];
    let (id, blob) = (ValueId::from_bytes([4; 16]), || SealedBlob::from_envelope(vec![5]));
    let entry = VersionUse { key, number, value: id, secret: name("db") };
    let due = [Task::DestroyVersions, Task::RetireVersions].map(|task| Due { task, at_ms: 6, key });
    check_bytes(
        "key-version-rows",
        &[entry.own_row(), due[0].own_row(), due[1].own_row()].concat(),
    );
    check(
        "key-version-retirement",
        &(
            edits,
            Lifecycle { retirement, ..Default::default() },
            refusals,
            entry,
            SecretEdit::Rewrap(vec![(id, Value { id, data_key: blob(), ciphertext: blob() })]),
            Properties { default_rotation_days: Some(90), ..Default::default() },
            Intervals { window: Some(name("02:00-04:00")), ..Default::default() },
        ),
    );
}

#[test]
fn secret_rotation_keeps_its_encoding() {
    use twinkeep_core::id::ValueId;
    use twinkeep_core::record::Record as _;
    use twinkeep_core::secret::{
        AdminUses, Database, DatabaseConnection, DatabaseEngine, Intervals, NewSecret, Phase,
        Previous, RotationChange, RotationDue, RotationEdit, RotationFailure, RotationRefusal,
        RotationRequest, RotationSetup, RotationStep, Secret, SecretChange, SecretEdit,
        SecretRotation, Value,
    };

    let (instance, key) = (InstanceId::from_bytes([1; 16]), KeyId::from_bytes([2; 16]));
    let (origin, revision) = (ValueId::from_bytes([3; 16]), Revision::FIRST);
    let blob = |byte| SealedBlob::from_envelope(vec![byte]);
    let database = Database {
        engine: DatabaseEngine::Postgres,
        address: "db:5".into(),
        name: "d".into(),
        ca_pem: "p".into(),
        admin: Some(name("root")),
        accounts: [name("a"), name("b")].into(),
    };
    let intervals = Intervals { interval_s: Some(60), min_interval_s: Some(7), window: None };
    let setup = RotationSetup {
        connection: name("c"),
        accounts: vec![name("a")],
        intervals,
        tested: origin,
    };
    let request = RotationRequest { version: Some(name("v")), is_forced: true };
    let new = NewSecret {
        instance,
        name: name("s"),
        origin,
        key,
        description: Default::default(),
        tags: Default::default(),
        version: None,
        metadata: None,
        created_ms: None,
    };
    let mut commands: Vec<Command> = vec![
        SecretChange::CreateRotating(new, revision, setup.clone()).into(),
        RotationChange::Connection {
            instance,
            name: name("c"),
            database: Some(database.clone()),
            expected: revision,
        }
        .into(),
    ];
    for edit in [
        RotationEdit::SetUp(setup),
        RotationEdit::Schedule(intervals),
        RotationEdit::Request(request.clone()),
        RotationEdit::Remove,
    ] {
        let (expected, precondition, edit) =
            ((origin, revision), Default::default(), SecretEdit::Rotation(edit));
        commands.push(
            SecretChange::Edit { instance, name: name("s"), expected, precondition, edit }.into(),
        );
    }
    for step in [
        RotationStep::Store(key, Value { id: origin, data_key: blob(4), ciphertext: blob(5) }),
        RotationStep::Confirm(revision),
        RotationStep::Finish,
        RotationStep::Retire,
        RotationStep::Checked,
        RotationStep::Fail { message: "m".into(), is_undone: true },
    ] {
        commands.push(RotationChange::Step { instance, name: name("s"), expected: 6, step }.into());
    }
    check("secret-rotation-commands", &commands);

    let rotation = SecretRotation {
        connection: name("c"),
        accounts: vec![name("a"), name("b")],
        interval_s: 60,
        min_interval_s: 7,
        index: 8,
        phase: Phase::Setting,
        request: Some(request),
        previous: Previous::RetiredAt(9),
        completed: 10,
        last_ms: 11,
        changed_ms: 12,
        failure: Some(RotationFailure { count: 13, message: "m".into(), retry_ms: 14 }),
        is_paused: false,
        needs_check: true,
        login_failure: None,
        window: Default::default(),
    };
    let secret = Secret {
        instance,
        name: name("s"),
        origin,
        key,
        description: Default::default(),
        tags: Default::default(),
        versions: Vec::new(),
        stages: Default::default(),
        versions_added: 0,
        created_by: caller(),
        created_ms: 1,
        updated_ms: 2,
        revision,
        deletion_ms: None,
        policy: None,
        metadata: Default::default(),
        rotation: Some(Box::new(rotation)),
    };
    let connection = DatabaseConnection {
        instance,
        name: name("c"),
        database,
        revision,
        claims: [(name("a"), name("s"))].into(),
    };
    let uses = AdminUses { instance, secret: name("root"), connections: [name("c")].into() };
    let failure = twinkeep_core::secret::LoginFailure {
        since_ms: 15,
        message: "m".into(),
        rejected_by: Some(revision),
    };
    let mut failing = secret.clone();
    failing.rotation.as_mut().unwrap().login_failure = Some(failure.clone());
    let steps = [Some(failure), None].map(RotationStep::Login);
    check("secret-login-check", &(steps, RotationDue::of(&failing), failing.rotation));
    let due = RotationDue::of(&secret).unwrap();
    check_bytes(
        "secret-rotation-rows",
        &[connection.own_row(), uses.own_row(), due.own_row()].concat(),
    );
    let refusals = [
        RotationRefusal::NoConnection(name("c")),
        RotationRefusal::ConnectionExists(name("c")),
        RotationRefusal::NotListed(name("c"), name("a")),
        RotationRefusal::ListedTwice(name("c"), name("a")),
        RotationRefusal::Claimed(name("c"), name("a")),
        RotationRefusal::NeedsAdmin(name("c")),
        RotationRefusal::IsAdmin(name("s"), name("c")),
        RotationRefusal::NotRotating(name("s")),
        RotationRefusal::Rotating(name("s")),
        RotationRefusal::InProgress(name("s")),
        RotationRefusal::StaleStep,
    ];
    let variants = (
        [Phase::Idle, Phase::Stored],
        [Previous::Unused, Previous::Served],
        DatabaseEngine::MariaDb,
    );
    let applied = Applied::Connection(Box::new(connection));
    check(
        "secret-rotation-records",
        &(secret, applied, uses, due, variants, refusals.map(Refusal::from)),
    );
}

#[test]
fn aws_conditions() {
    use twinkeep_core::policy::{Glob, Test, Values};

    let (other, unlike) =
        (Values::OtherThan(vec!["a".into()]), Values::Unlike(vec![Glob::new("b")]));
    check(
        "aws-conditions",
        &(Test::ContextKeys(Values::Any), Test::Caller(vec![Glob::new("c")]), other, unlike),
    );
}

#[test]
fn vault_acl() {
    use twinkeep_core::policy::{Capability, Test, VaultAcl};

    let rules = [("k/*".to_owned(), Capability::ALL.iter().copied().collect())].into();
    check("vault-acl", &Test::Vault(VaultAcl { mount: name("k"), engine: name("kv"), rules }));
}

#[test]
fn imported_versions() {
    use twinkeep_core::lifecycle::{
        Fingerprint, ImportedMaterial, Lifecycle, LifecycleChange, LifecycleEdit, LifecycleRefusal,
        OpenImport,
    };

    let CreateKey { id: key, instance, version: id, .. } = new_key();
    let (expires_ms, number) = (Some(9), Some(KeyVersionNumber::FIRST));
    let fingerprint = || Box::new(Fingerprint { key, sealed: sealed() });
    let edits = vec![
        LifecycleEdit::FirstImport {
            sealed: sealed(),
            expires_ms,
            fingerprint: fingerprint(),
            public_key: Some(vec![1, 2]),
        },
        LifecycleEdit::StageMaterial {
            id,
            sealed: sealed(),
            expires_ms,
            fingerprint: fingerprint(),
        },
        LifecycleEdit::DeleteVersionMaterial(id),
    ];
    let token = Token { token: [1; 16], operation: Permission::ImportKey, digest: Digest([2; 32]) };
    let changes = vec![
        LifecycleChange::BeginImport(OpenImport {
            id,
            wrapping_key: sealed(),
            expires_ms: 9,
            spec: None,
            key: Some(key),
            reserved_for: Some(Box::new(token.clone())),
        }),
        LifecycleChange::ReserveImport { instance, id, token },
        LifecycleChange::EndImport { instance, id },
    ];
    let refusals = vec![
        LifecycleRefusal::RotationPending(key, id),
        LifecycleRefusal::NoPendingMaterial(key),
        LifecycleRefusal::NoMaterial(key, id),
    ];
    let material = ImportedMaterial {
        id,
        number,
        expires_ms,
        is_deleted: true,
        first_index: 3,
        last_index: 4,
    };
    let lifecycle = Lifecycle { imported: vec![material], ..Default::default() };
    check("imported-versions", &(edits, changes, refusals, lifecycle));
}

#[test]
fn key_certificates_keep_their_encoding() {
    use twinkeep_core::lifecycle::{KeyCertificate, LifecycleEdit};

    let (key, version) = (KeyId::from_bytes([0x20; 16]), KeyVersionNumber::FIRST);
    let edit = LifecycleEdit::SetCertificate(Some((version, "a".into())));
    check("key-certificate", &(edit, KeyCertificate { key, version, pem: "a".into() }));
}

#[test]
fn access_rules() {
    use twinkeep_core::lifecycle::{AliasName, Lifecycle, LifecycleEdit, LifecycleRefusal};
    use twinkeep_core::policy::{ResourcePattern, Test};

    let name: AliasName = "alias/a".parse().unwrap();
    let lifecycle = Lifecycle { former_aliases: vec![name.clone()], ..Default::default() };
    let resource: ResourcePattern = "transit/a*".parse().unwrap();
    let test = Test::Destination(vec![InstanceId::from_bytes([0x20; 16])]);
    let refusal = LifecycleRefusal::NoFormerAlias(name.clone());
    check("access-rules", &(LifecycleEdit::ForgetAlias(name), refusal, lifecycle, resource, test));
}

#[test]
fn logins_keep_their_encoding() {
    use twinkeep_core::id::{Accessor, TokenId};
    use twinkeep_core::login::*;
    use twinkeep_core::policy::Glob;
    use twinkeep_core::record::Record as _;

    let (instance, id, expected) =
        (InstanceId::from_bytes([1; 16]), TokenId::from_bytes([2; 16]), Revision::FIRST);
    let (key, accessor) =
        (RoleKey { instance, mount: name("a/b"), name: name("c") }, Accessor::from_bytes([3; 16]));
    let cidrs = || vec![name("10.0.0.0/8")];
    let app =
        AppRole { role_id: name("id"), secret_ttl_s: 4, secret_uses: 5, secret_cidrs: cidrs() };
    let jwt = JwtRole {
        issuer: name("k8s"),
        audiences: vec!["kms".into()],
        claims: vec![("sub".into(), vec![Glob::new("*")])],
        expires_with_jwt: false,
        max_age_s: 0,
    };
    let limited = JwtRole { expires_with_jwt: true, max_age_s: 23, ..jwt.clone() };
    let [settings, of_jwt] = [Method::AppRole(app), Method::Jwt(jwt)].map(|method| RoleSettings {
        caller: caller(),
        method,
        ttl_s: 6,
        max_ttl_s: 7,
        is_periodic: true,
        token_cidrs: cidrs(),
        allows_children: false,
        policy_names: vec!["p".into()],
        aws_name: None,
        description: Default::default(),
    });
    let role = LoginRole {
        key: key.clone(),
        id,
        generation: expected,
        settings: of_jwt,
        is_default: true,
        ttl_lowered_ms: 8,
    };
    let secret = SecretId {
        key: (key.clone(), accessor),
        id,
        created_ms: 9,
        expires_ms: Some(10),
        uses_left: Some(11),
        cidrs: cidrs(),
        description: Default::default(),
        needed_ms: 12,
        created_by: None,
    };
    let own = Link { id, expires_ms: 13 };
    let claims = |source| Claims {
        own,
        caller: caller(),
        source,
        issued_ms: 14,
        max_ms: Some(15),
        parents: vec![own],
        aws_session: None,
        holder: None,
    };
    let login = |via| claims(Source::Role { key: key.clone(), version: (id, expected), via });
    let commands = [
        LoginChange::CreateKey(sealed()),
        LoginChange::PutRole { key: key.clone(), id, settings, may_be_default: true, expected },
        LoginChange::DeleteRole(key.clone(), expected),
        LoginChange::AddSecret(secret.clone(), expected),
        LoginChange::RevokeSecret(secret.key.clone(), expected),
        LoginChange::UseSecret(secret.key.clone(), id, 16),
        LoginChange::Extend(login(Via::Secret(accessor, id)), 17),
        LoginChange::Revoke(login(Via::Jwt(18, None))),
        LoginChange::Revoke(claims(Source::Token { id, tenant: instance })),
        LoginChange::Revoke(claims(Source::Jwt {
            issuer: (name("k8s"), 1, twinkeep_core::record::Digest([4; 32])),
            tenant: instance,
            default_instance: Some(instance),
            stored_key: None,
        })),
    ];
    let token = TokenState {
        id,
        owner: (instance, caller()),
        expires_ms: 19,
        is_revoked: true,
        room: TokenRoom::Revoked,
    };
    let renewed = TokenState { is_revoked: false, room: TokenRoom::Renewed, ..token.clone() };
    check("logins-final", &(limited, renewed, TokenRoom::Renewed.prefix(instance)));
    let usage = LoginUsage { instance, revision: expected, roles: 20, secrets: 21, tokens: 22 };
    let rows = [role.own_row(), secret.own_row(), token.own_row(), usage.own_row()];
    let session =
        Claims { aws_session: Some(name("pod")), ..login(Via::AccessKey(name(&"A".repeat(20)))) };
    let mut named = role.clone();
    named.settings.aws_name = Some(name("a/B"));
    check("login-aws-name", &(named.caller_row(), named));
    check("sts", &(Method::Callers(vec![caller()]), session));
    check("logins", &(commands.map(Command::from), role, token, usage, rows));
}

#[test]
fn approvals_keep_their_bytes() {
    use twinkeep_core::approvals::{
        ApprovalChange, ApprovalId, Approver, ChangeClass, GatedCall, Generation, Guard, Plan,
        Request, Rule, RuleIndex, Statement, Step,
    };
    let (id, scope, digest) =
        (ApprovalId::from_bytes([1; 16]), new_key().instance, Digest([2; 32]));
    let signers = vec![Approver { caller: name("dee"), key: [3; 32] }];
    let approvers = signers.clone();
    let rule = Rule { scope, required: 2, approvers, lifetime_s: 60, exempt: [].into() };
    let lenient = Rule { required: 1, exempt: ChangeClass::ALL.into(), ..rule.clone() };
    let call = GatedCall {
        requester: caller(),
        operation: "EnableKey".into(),
        scope,
        rules: vec![scope],
        fields: vec![("a".into(), "b".into())],
        targets: vec![("c".into(), "d".into())],
        digest,
    };
    let changes = [
        ApprovalChange::PutRule(rule),
        ApprovalChange::DeleteRule(scope),
        ApprovalChange::Request { series: [4; 8], call: call.clone() },
        ApprovalChange::Approve(id, name(&format!("dee:{}", "05".repeat(64)))),
        ApprovalChange::Reject(id),
        ApprovalChange::Spend,
    ];
    let guard = Some(Guard { rules: 6, spends: Some(id), step: None });
    let proposal =
        |change: ApprovalChange| Proposal { guard, ..Proposal::new(None, change.into()) };
    check("approval-changes", &changes.map(proposal).to_vec());
    let steps = vec![Step { digest, creates: true, is_used: true, created: Some("k".into()) }];
    let plan = Plan { id, steps, names: ["n".into()].into(), role_callers: [caller()].into() };
    let Plan { steps, names, role_callers, .. } = plan.clone();
    let ask = ApprovalChange::RequestPlan {
        series: [4; 8],
        call: call.clone(),
        steps,
        names,
        role_callers,
    };
    for change in [ask.clone(), ApprovalChange::PutRule(lenient.clone())] {
        assert_eq!(proposal(change).min_version(), twinkeep_core::record::ClusterVersion(27));
    }
    let step = Guard { rules: 6, spends: Some(id), step: Some(1) };
    check(
        "approval-plans",
        &(ask, twinkeep_core::record::Record::own_row(&plan), plan, step, lenient),
    );
    let ClusterRecord { id: cluster, incarnation, epoch, .. } = cluster();
    let generation = Generation { incarnation, epoch, rules: 6 };
    let GatedCall { requester, operation, rules, .. } = call.clone();
    let request = Request {
        id,
        generation,
        expires_ms: 8,
        requester,
        operation,
        scope,
        rules,
        digest,
        signers,
        reason: None,
    };
    let reason = Request { reason: Some("why".into()), ..request.clone() };
    let former = twinkeep_core::approvals::FormerAdmin { key: (scope, caller()), until_ms: 9 };
    check("approval-reviews", &(ApprovalChange::SetReason(id, "why".into()), reason, former));
    check("approval-rows", &(RuleIndex { revision: 6, scopes: [scope].into() }, request));
    let statement = Statement { cluster, id, generation, created_ms: 7, expires_ms: 8, call };
    check_bytes("approval-statement", &statement.message());
}
