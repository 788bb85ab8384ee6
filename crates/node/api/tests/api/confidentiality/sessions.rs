//! The STS sessions that the adversaries can get.

use http::Request;
use serde_json::json;
use twinkeep_core::arn::Account;

use super::access::{DEV, EVE, OWNER};
use crate::aws_sts::{element, send};
use crate::front_ends::signed_v4;
use crate::node::{Json, MAIN, OTHER};

/// Tries to assume each role with an AccessKey. Returns the id, secret and token of each session.
pub(super) async fn assume_all(node: &Json, [id, secret]: &[String; 2]) -> Vec<[String; 3]> {
    let mut sessions = Vec::new();
    for account in [MAIN, OTHER].map(Account::of) {
        for role in ["bob/Dev", "dev/Bob"] {
            let form = format!(
                "Action=AssumeRole&Version=2011-06-15&RoleSessionName={OWNER}&RoleArn=arn:aws:\
                 iam::{account}:role/{role}"
            );
            let request = signed_v4((id, secret), Request::post("/"), "us-east-1/sts", &form);
            let xml = send(node, request, &form).await;
            if xml.contains("<SessionToken>") {
                sessions.push(
                    ["AccessKeyId", "SecretAccessKey", "SessionToken"]
                        .map(|name| element(&xml, name)),
                );
            }
        }
    }
    sessions
}

/// The owner and `dev` each get a role. The other tenant has one with the owner's name.
pub(super) async fn create_roles(node: &Json) {
    for (instance, caller, sources) in
        [("main", OWNER, &[OWNER][..]), ("main", DEV, &[DEV]), ("other", OWNER, &[DEV, EVE])]
    {
        let name = json!({"instanceId": instance, "mount": "sts", "name": caller});
        let role = json!({"name": name, "caller": caller, "ttlS": 3600, "sourceCallers": sources});
        node.ok("admin", "PutLoginRole", json!({"role": role})).await;
    }
}
