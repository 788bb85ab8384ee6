//! Managing instances and the network.

use std::time::Duration;

use twinkeep_core::access::Role;
use twinkeep_core::id::NodeId;
use twinkeep_core::instance::{InstanceChange, InstanceEdit, KeyCount};
use twinkeep_core::key::KeyState;
use twinkeep_core::lifecycle::keys_of;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{
    InstanceRecord, KeyRecord, NodeRecord, Record as _, RecordKind, SealedRecord,
};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::network_service_client::NetworkServiceClient;
use twinkeep_proto::v1::{self, KeySpec, KeyUsage};

use crate::lifecycle::pass_days;
use crate::node::{MAIN, OTHER, START_MS, TestNode, on_instance};

fn texts<const N: usize>(texts: [&str; N]) -> Vec<String> {
    texts.map(str::to_owned).to_vec()
}

/// Adds a data node in a zone, or moves it there.
fn put_node(node: &TestNode, id: u64, zone: &str) {
    node.control.write(|state| {
        let mut record = NodeRecord {
            id: NodeId::new(id).unwrap(),
            ..NodeRecord::load(state, &NodeId::FIRST).unwrap().unwrap()
        };
        record.placement.zone = zone.parse().unwrap();
        record.store(state);
    });
}

#[tokio::test]
async fn network_refuses_overlaps_and_the_deletion_of_what_is_in_use() {
    let node = TestNode::start().await;
    put_node(&node, 2, "zone-b");
    let (mut network, mut instances) =
        (NetworkServiceClient::new(node.channel_as("admin")), node.instances("admin"));
    macro_rules! steps {
        ($($expected:literal $client:ident.$rpc:ident($($request:tt)*);)*) => {$(
            assert_eq!(
                call!($client, $rpc, $($request)*),
                $expected,
                "{}",
                stringify!($($request)*)
            );
        )*};
    }
    steps! {
        "ALREADY_EXISTS" network.create_vpc(CreateVpcRequest {
            vpc: "vpc-1",
            cidrs: texts(["10.0.0.0/8"]),
        });
        "NETWORK_CONFLICT" network.create_vpc(CreateVpcRequest {
            vpc: "v",
            cidrs: texts(["127.0.0.0/8"]),
        });
        "NETWORK_CONFLICT" network.create_vpc(CreateVpcRequest {
            vpc: "v",
            cidrs: texts(["10.0.0.0/8", "10.1.0.0/16"]),
        });
        "OK" network.create_vpc(CreateVpcRequest {
            vpc: "v",
            cidrs: texts(["10.0.0.0/8", "fd00::/48"]),
        });
        "NETWORK_CONFLICT" network.update_vpc(UpdateVpcRequest {
            vpc: "vpc-1",
            add_cidrs: texts(["10.9.0.0/16"]),
        });
        "NETWORK_CONFLICT" network.create_vswitch(CreateVswitchRequest {
            vswitch: "a",
            vpc: "v",
            zone: "zone-a",
            cidr: "11.0.0.0/24",
        });
        "OK" network.create_vswitch(CreateVswitchRequest {
            vswitch: "a",
            vpc: "v",
            zone: "zone-a",
            cidr: "10.0.0.0/24",
        });
        "NETWORK_CONFLICT" network.create_vswitch(CreateVswitchRequest {
            vswitch: "b",
            vpc: "v",
            zone: "zone-b",
            cidr: "10.0.0.128/25",
        });
        "OK" network.create_vswitch(CreateVswitchRequest {
            vswitch: "b",
            vpc: "v",
            zone: "zone-b",
            cidr: "fd00::/64",
        });
        "OK" network.create_vswitch(CreateVswitchRequest {
            vswitch: "b2",
            vpc: "v",
            zone: "zone-b",
            cidr: "10.0.2.0/24",
        });
        "OK" network.create_vswitch(CreateVswitchRequest {
            vswitch: "c",
            vpc: "v",
            zone: "zone-c",
            cidr: "10.0.3.0/24",
        });
        "NETWORK_CONFLICT" instances.enable_instance(EnableInstanceRequest {
            instance_id: "main",
            vpc: "v",
            vswitches: texts(["vsw-a", "b"]),
        });
        "NOT_FOUND" instances.enable_instance(EnableInstanceRequest {
            instance_id: "main",
            vpc: "v",
            vswitches: texts(["a", "c"]),
        });
        "INVALID_FIELD" instances.enable_instance(EnableInstanceRequest {
            instance_id: "main",
            vpc: "v",
            vswitches: texts(["b", "b2"]),
        });
        "OK" instances.enable_instance(EnableInstanceRequest {
            instance_id: "main",
            vpc: "v",
            vswitches: texts(["a", "b"]),
        });
        "OK" instances.enable_instance(EnableInstanceRequest {
            instance_id: "main",
            vpc: "v",
            vswitches: texts(["b", "a"]),
        });
        "INSTANCE_STATE" instances.enable_instance(EnableInstanceRequest {
            instance_id: "main",
            vpc: "v",
            vswitches: texts(["a", "b2"]),
        });
        "NETWORK_CONFLICT" network.delete_vswitch(DeleteVswitchRequest { vswitch: "b" });
        "NETWORK_CONFLICT" network.delete_vpc(DeleteVpcRequest { vpc: "v" });
        "NETWORK_CONFLICT" network.update_vpc(UpdateVpcRequest {
            vpc: "v",
            remove_cidrs: texts(["10.0.0.0/8"]),
        });
        "OK" network.update_vpc(UpdateVpcRequest {
            vpc: "v",
            remove_cidrs: texts(["10.0.0.0/8"]),
            add_cidrs: texts(["10.0.0.0/16"]),
        });
        "INVALID_FIELD" instances.create_instance(CreateInstanceRequest {
            name: MAIN.to_string(),
            r#type: v1::InstanceType::Software,
        });
        "INVALID_FIELD" instances.create_instance(CreateInstanceRequest {
            name: "alias",
            r#type: v1::InstanceType::Software,
        });
        "OK" network.delete_vswitch(DeleteVswitchRequest { vswitch: "b2" });
        "OK" instances.upgrade_instance(UpgradeInstanceRequest {
            instance_id: "main",
            specification: v1::InstanceSpecification { vpcs: Some(1), ..Default::default() },
        });
        "QUOTA_EXCEEDED" instances.update_instance(UpdateInstanceRequest {
            instance_id: "main",
            associate_vpcs: texts(["vpc-1"]),
        });
        "INVALID_FIELD" instances.update_instance(UpdateInstanceRequest {
            instance_id: "main",
            dissociate_vpcs: texts(["v"]),
        });
        "ALREADY_EXISTS" instances.update_instance(UpdateInstanceRequest {
            instance_id: "main",
            name: "other",
        });
    }
    put_node(&node, 2, "zone-c");
    steps! {
        "OK" instances.enable_instance(EnableInstanceRequest {
            instance_id: "main",
            vpc: "v",
            vswitches: texts(["a", "c"]),
            allow_move: true,
        });
        "OK" network.delete_vswitch(DeleteVswitchRequest { vswitch: "b" });
    }
}

#[tokio::test]
async fn zone_that_replaces_one_of_an_instances_zones_serves_it() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let mut network = NetworkServiceClient::new(node.channel_as("admin"));
    let (mut instances, mut crypto) = (node.instances("admin"), node.crypto("key-user"));
    let cidrs = texts(["10.0.0.0/8", "127.0.0.0/24"]);
    assert_eq!(
        call!(network, update_vpc, UpdateVpcRequest { vpc: "vpc-1", add_cidrs: cidrs }),
        "OK"
    );
    for (id, zone, cidr) in [(2, "zone-b", "10.0.2.0/24"), (3, "zone-c", "10.0.3.0/24")] {
        put_node(&node, id, zone);
        let created = call!(
            network,
            create_vswitch,
            CreateVswitchRequest { vswitch: zone, vpc: "vpc-1", zone: zone, cidr: cidr }
        );
        assert_eq!(created, "OK");
    }
    let vswitches = texts(["zone-b", "zone-c"]);
    let enabled = call!(
        instances,
        enable_instance,
        EnableInstanceRequest { instance_id: "main", vpc: "vpc-1", vswitches: vswitches }
    );
    assert_eq!(enabled, "OK");
    let request = v1::EncryptRequest { key_id, plaintext: "x".into(), ..Default::default() };
    let refused = crypto.encrypt(request.clone()).await.unwrap_err();
    assert!(refused.message().contains("zone does not serve"), "{refused}");

    put_node(&node, 3, "zone-a");
    crypto.encrypt(request).await.unwrap();
}

#[tokio::test]
async fn instance_admin_cannot_lift_its_own_limits() {
    let node = TestNode::start().await;
    node.bind("tenant", &[on_instance(Role::Admin, MAIN)]);
    let mut own = node.instances("tenant");
    for reason in [
        call!(
            own,
            upgrade_instance,
            UpgradeInstanceRequest { instance_id: "main", expires_unix_ms: 0_u64 }
        ),
        call!(own, renew_instance, RenewInstanceRequest { instance_id: "main", months: 1_u32 }),
        call!(
            own,
            release_instance,
            ReleaseInstanceRequest { instance_id: "main", pending_window_days: 7_u32 }
        ),
        call!(own, enable_instance, EnableInstanceRequest { instance_id: "main" }),
        call!(own, update_instance, UpdateInstanceRequest { instance_id: "main", name: "prod" }),
        call!(
            own,
            update_instance,
            UpdateInstanceRequest { instance_id: "other", deletion_protection: true }
        ),
        call!(
            NetworkServiceClient::new(node.channel_as("tenant")),
            update_vpc,
            UpdateVpcRequest { vpc: "vpc-1" }
        ),
    ] {
        assert_eq!(reason, "PERMISSION_DENIED");
    }
    assert_eq!(
        call!(
            own,
            update_instance,
            UpdateInstanceRequest { instance_id: "main", deletion_protection: true }
        ),
        "OK"
    );
}

#[tokio::test]
async fn retried_renewal_extends_once_and_auto_renewal_never_stops_service() {
    let node = TestNode::start().await;
    let key_id = node.key(KeySpec::Aes256).await.key_id;
    let (mut admin, mut crypto) = (node.instances("admin"), node.crypto("key-user"));
    assert_eq!(
        call!(
            admin,
            upgrade_instance,
            UpgradeInstanceRequest { instance_id: "main", expires_unix_ms: START_MS + 1000 }
        ),
        "OK"
    );
    node.clock.advance(Duration::from_secs(1));
    assert_eq!(
        call!(crypto, encrypt, EncryptRequest { key_id: key_id.clone(), plaintext: "x" }),
        "INSTANCE_EXPIRED"
    );
    assert_eq!(
        call!(
            admin,
            upgrade_instance,
            UpgradeInstanceRequest { instance_id: "main", auto_renew_months: 1 }
        ),
        "OK"
    );
    assert_eq!(call!(crypto, encrypt, EncryptRequest { key_id: key_id, plaintext: "x" }), "OK");

    let renew = v1::RenewInstanceRequest {
        instance_id: "main".into(),
        months: 12,
        idempotency_token: vec![1; 16].into(),
        min_state_index: 0,
    };
    for _ in 0..2 {
        let renewed =
            admin.renew_instance(renew.clone()).await.unwrap().into_inner().instance.unwrap();
        assert_eq!(renewed.expires_unix_ms, START_MS + 1000 + 365 * 86_400_000);
    }
}

#[tokio::test]
async fn release_takes_several_steps_and_destroys_only_its_own_keys() {
    let node = TestNode::start().await;
    let kept = node.key_in(OTHER, KeySpec::Aes256, KeyUsage::Unspecified).await.key_id;
    for _ in 0..300 {
        node.key(KeySpec::Aes256).await;
    }
    let mut admin = node.instances("admin");
    assert_eq!(
        call!(
            admin,
            release_instance,
            ReleaseInstanceRequest { instance_id: "main", pending_window_days: 7_u32 }
        ),
        "OK"
    );
    assert_eq!(
        call!(
            node.keys("key-admin"),
            create_key,
            CreateKeyRequest { instance_id: "main", spec: KeySpec::Aes256 }
        ),
        "INSTANCE_RELEASED"
    );
    let step = || {
        let expected =
            InstanceRecord::load(&*node.control.view(), &MAIN).unwrap().unwrap().revision;
        let change =
            InstanceChange::Edit { instance: MAIN, edit: InstanceEdit::ContinueRelease, expected };
        matches!(node.control.apply(None, change.into()).outcome, Outcome::Applied(_))
    };
    pass_days(&node, 6);
    assert!(!step(), "a day early");
    pass_days(&node, 1);
    assert!(step());
    assert_eq!(KeyCount::of(&*node.control.view(), MAIN).unwrap().keys, 300 - 256);
    assert_eq!(
        call!(admin, cancel_instance_release, CancelInstanceReleaseRequest { instance_id: "main" }),
        "INSTANCE_RELEASED"
    );
    assert_eq!([step(), step(), step()], [true, true, false]);

    let view = node.control.view();
    let states = keys_of(&*view, MAIN, None, 1000)
        .unwrap()
        .into_iter()
        .map(|id| KeyRecord::load(&*view, &id).unwrap().unwrap().state);
    assert_eq!(states.collect::<Vec<_>>(), [KeyState::Destroyed; 300]);
    let prefix = SealedRecord::kind_prefix(RecordKind::KeyMaterial);
    assert_eq!(SealedRecord::list(&*view, &prefix, &[], 1000).unwrap().len(), 1);
    assert_eq!(
        call!(node.crypto("key-user"), encrypt, EncryptRequest { key_id: kept, plaintext: "x" }),
        "OK"
    );
    assert_eq!(
        call!(node.keys("key-admin"), create_key, CreateKeyRequest { spec: KeySpec::Aes256 }),
        "OK",
        "one instance is left"
    );
}

#[tokio::test]
async fn node_without_https_gives_no_https_endpoint() {
    let node = crate::node::Json::start().await;
    let described =
        node.ok("admin", "DescribeInstance", serde_json::json!({"instanceId": "main"})).await;
    assert_eq!(described["httpsEndpoint"], "");
}
