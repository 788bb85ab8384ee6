//! JSON and gRPC reach the same decision for every unary RPC and role.

use std::collections::BTreeSet;
use std::sync::Arc;

use http_body_util::{BodyExt as _, Full};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Bytes, Service as _, http};
use tonic_prost::ProstCodec;
use twinkeep_core::access::Role;
use twinkeep_gateway::json::descriptor;
use twinkeep_pipeline::Peer;
use twinkeep_proto::v1::{self, method};

use crate::node::{LONG_TIMEOUT, MAIN, OTHER, ROLES, TestNode, on_instance, principal, reason_of};

#[tokio::test]
async fn every_unary_rpc_and_role_has_the_same_decision_and_reason() {
    let node = TestNode::start().await;
    node.bind("tenant", &[on_instance(Role::KeyAdmin, MAIN), on_instance(Role::KeyUser, MAIN)]);
    node.bind("neighbor", &[on_instance(Role::KeyAdmin, OTHER), on_instance(Role::KeyUser, OTHER)]);
    let mut router = twinkeep_gateway::router(&node.operations, Default::default());
    let callers = ROLES.map(Role::as_str).into_iter().chain(["tenant", "neighbor", "stranger", ""]);
    let mut reasons = BTreeSet::new();
    for method in method::ALL.iter().filter(|method| !method.server_streaming) {
        let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
        // Where field 1 is a key's id, the request names a real key. Its encoding is then that of
        // this message.
        let names_key =
            descriptor(*method).input().get_field(1).is_some_and(|field| field.name() == "key_id");
        // Protobuf does not send empty data, but JSON must.
        let data = match method.name {
            "Encrypt" => r#","plaintext":"""#,
            "Sign" | "GenerateMac" => r#","message":"""#,
            _ => "",
        };
        let (message, json) = match names_key {
            true => (
                v1::DescribeKeyRequest { key_id: key_id.clone(), ..Default::default() },
                format!(r#"{{"keyId":"{key_id}"{data}}}"#),
            ),
            false => Default::default(),
        };
        for caller in callers.clone() {
            let mut grpc = Grpc::new(node.channel_as(caller));
            grpc.ready().await.unwrap();
            let codec = ProstCodec::<v1::DescribeKeyRequest, ()>::default();
            let result = grpc
                .unary(
                    tonic::Request::new(message.clone()),
                    PathAndQuery::from_static(method.path),
                    codec,
                )
                .await;
            node.custody.unseal();

            let request = http::Request::post(format!("/v1/{}", method.name))
                .header("content-type", "application/json")
                .header("x-twinkeep-timeout-ms", LONG_TIMEOUT.as_millis().to_string())
                .extension(Arc::new(Peer { principal: principal(caller), ..Peer::default() }))
                .body(Full::new(Bytes::from(json.clone())));
            let response = router.call(request.unwrap()).await.unwrap();
            node.custody.unseal();
            let is_ok = response.status().is_success();
            let body: serde_json::Value =
                serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes())
                    .unwrap();
            let reason = if is_ok { "OK" } else { body["reason"].as_str().unwrap() };
            assert_eq!(reason, reason_of(&result), "{} as `{caller}`: {body}", method.name);
            reasons.insert(reason.to_owned());
        }
    }
    for expected in ["OK", "NO_CREDENTIAL", "PERMISSION_DENIED", "INVALID_FIELD", "WRONG_KEY_USAGE"]
    {
        assert!(reasons.contains(expected), "{reasons:?}");
    }

    let records = node.recorded();
    let of = |https| {
        let records = records
            .iter()
            .filter(|record| (record.surface == twinkeep_audit::call::Surface::Https) == https);
        // The test itself creates keys over gRPC.
        let calls = records.filter(|record| record.operation.as_str() != "CreateKey");
        calls
            .map(|record| {
                (
                    record.operation.as_str(),
                    record.principal.name.as_str(),
                    record.decision,
                    record.outcome.as_str(),
                )
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(of(true), of(false));
}
