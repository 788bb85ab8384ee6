//! Application access points, their policies, network rules and client keys.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use twinkeep_proto::v1::{self, AccessPointPermission};

use super::values::{base64, revoked, time};
use super::{Error, Page, Params, Reply, Session, invalid, missing};

/// Returns a field of all pages of a list.
macro_rules! all_pages {
    ($session:expr, $request:ident { $($field:ident: $value:expr),* }, $entries:ident) => {{
        let (mut all, mut token) = (Vec::new(), String::new());
        loop {
            let page = rpc!($session, $request { page_token: token $(, $field: $value)* })?;
            all.extend(page.$entries);
            token = page.next_page_token;
            if token.is_empty() {
                break all;
            }
        }
    }};
}

const CLIENT_KEY: &str = "ClientKey";
const PRIVATE: &str = "Private";
const PERMISSIONS: [(&str, i32); 2] = [
    ("RbacPermission/Template/CryptoServiceKeyUser", AccessPointPermission::KeyUser as i32),
    ("RbacPermission/Template/CryptoServiceSecretUser", AccessPointPermission::SecretUser as i32),
];

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields, default)]
struct AccessControlRules {
    network_rules: Vec<String>,
}

/// Returns the RPC's names of the fields that an update gives. Without any, the RPC would replace
/// all of them.
fn update_fields(params: &Params<'_>) -> Result<Vec<String>, Error> {
    let names = [
        ("Description", "description"),
        ("Policies", "policies"),
        ("Permissions", "permissions"),
        ("Resources", "resources"),
        ("AccessControlRules", "network_rules"),
        ("SourcePrivateIp", "source_cidrs"),
    ];
    let mut given = Vec::new();
    for (name, field) in names {
        match params.given(name) {
            Some("") if name != "Description" => {
                return Err(invalid(
                    name,
                    "omitted or set; an empty JSON list removes all entries",
                ));
            }
            Some(_) => given.push(field.to_owned()),
            None => {}
        }
    }
    if given.is_empty() { Err(missing("a parameter to change")) } else { Ok(given) }
}

fn access_point(params: &Params<'_>) -> Result<v1::AccessPoint, Error> {
    params.only("AuthenticationMethod", CLIENT_KEY)?;
    Ok(v1::AccessPoint {
        name: params.required("Name")?,
        description: params.text("Description"),
        policies: params.list("Policies")?,
    })
}

fn show_access_point(session: &Session<'_>, point: v1::AccessPoint) -> Value {
    json!({
        "Name": point.name,
        "Arn": session.arn("", "applicationaccesspoint", &point.name),
        "Description": point.description,
        "AuthenticationMethod": CLIENT_KEY,
        "Policies": json!(point.policies).to_string(),
    })
}

fn policy(params: &Params<'_>) -> Result<v1::AccessPointPolicy, Error> {
    let permission = |text: &String| {
        let found = PERMISSIONS.iter().find(|(name, _)| name == text);
        found
            .map(|(_, number)| *number)
            .ok_or_else(|| invalid("Permissions", &PERMISSIONS.map(|(name, _)| name).join(" or ")))
    };
    let rules: AccessControlRules =
        params.json("AccessControlRules", r#"{"NetworkRules":["office"]}"#)?;
    Ok(v1::AccessPointPolicy {
        name: params.required("Name")?,
        description: params.text("Description"),
        instance_id: params.text("KmsInstance"),
        permissions: params
            .list("Permissions")?
            .iter()
            .map(permission)
            .collect::<Result<_, _>>()?,
        resources: params.list("Resources")?,
        network_rules: rules.network_rules,
    })
}

fn show_policy(session: &Session<'_>, policy: v1::AccessPointPolicy) -> Value {
    let granted = PERMISSIONS.iter().filter(|(_, number)| policy.permissions.contains(number));
    let rules = AccessControlRules { network_rules: policy.network_rules };
    json!({
        "Name": policy.name,
        "Arn": session.arn("", "policy", &policy.name),
        "Description": policy.description,
        "KmsInstance": policy.instance_id,
        "Permissions": granted.map(|(name, _)| *name).collect::<Value>(),
        "Resources": policy.resources,
        "AccessControlRules": json!(rules).to_string(),
    })
}

fn network_rule(params: &Params<'_>) -> Result<v1::NetworkRule, Error> {
    params.only("Type", PRIVATE)?;
    Ok(v1::NetworkRule {
        name: params.required("Name")?,
        description: params.text("Description"),
        source_cidrs: params.list("SourcePrivateIp")?,
    })
}

fn show_network_rule(session: &Session<'_>, rule: v1::NetworkRule) -> Value {
    json!({
        "Name": rule.name,
        "Arn": session.arn("", "network", &rule.name),
        "Description": rule.description,
        "Type": PRIVATE,
        "SourcePrivateIp": json!(rule.source_cidrs).to_string(),
    })
}

fn show_client_key(key: v1::ClientKey) -> Value {
    json!({
        "ClientKeyId": key.client_key_id,
        "AapName": key.access_point,
        "KeyAlgorithm": "RSA_2048",
        "KeyOrigin": "KMS_PROVIDED",
        "PublicKeyData": twinkeep_pki::pem::public_key(&key.public_key_der),
        "CreateTime": time(key.created_unix_ms),
        "NotBefore": time(key.not_before_unix_ms),
        "NotAfter": time(key.not_after_unix_ms),
    })
}

pub(super) async fn create_client_key(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out = rpc!(
        session,
        CreateClientKeyRequest {
            access_point: params.required("AapName")?,
            password: params.required("Password")?,
            not_before_unix_ms: params.time("NotBefore")?,
            not_after_unix_ms: params.time("NotAfter")?,
        }
    )?;
    let mut reply = show_client_key(out.client_key.unwrap_or_default());
    reply["PrivateKeyData"] = base64(&out.pkcs12).into();
    Ok(reply)
}

pub(super) async fn get_client_key(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let mut out =
        rpc!(session, ListClientKeysRequest { client_key_id: params.required("ClientKeyId")? })?;
    Ok(show_client_key(out.client_keys.pop().unwrap_or_default()))
}

pub(super) async fn list_client_keys(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let all: Vec<v1::ClientKey> = all_pages!(
        session,
        ListClientKeysRequest { access_point: params.text("AapName") },
        client_keys
    );
    Ok(json!({ "ClientKeys": all.into_iter().map(show_client_key).collect::<Value>() }))
}

pub(super) async fn delete_client_key(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out =
        rpc!(session, DeleteClientKeyRequest { client_key_id: params.required("ClientKeyId")? })?;
    Ok(revoked(out.effective_everywhere))
}

pub(super) async fn create_access_point(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let access_point = Some(access_point(params)?);
    let out = rpc!(session, PutAccessPointRequest { access_point, create_only: true })?;
    Ok(show_access_point(session, out.access_point.unwrap_or_default()))
}

pub(super) async fn describe_access_point(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let mut out = rpc!(session, ListAccessPointsRequest { name: params.required("Name")? })?;
    Ok(show_access_point(session, out.access_points.pop().unwrap_or_default()))
}

pub(super) async fn list_access_points(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let page = Page::of(params, 20)?;
    let all = all_pages!(session, ListAccessPointsRequest {}, access_points);
    Ok(page
        .with(all, |entry| show_access_point(session, entry))
        .reply("ApplicationAccessPoints", "ApplicationAccessPoint"))
}

pub(super) async fn update_access_point(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (access_point, update_fields) = (Some(access_point(params)?), update_fields(params)?);
    let out = rpc!(session, PutAccessPointRequest { access_point, update_fields })?;
    Ok(revoked(out.effective_everywhere))
}

pub(super) async fn delete_access_point(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out = rpc!(session, DeleteAccessPointRequest { name: params.required("Name")? })?;
    Ok(revoked(out.effective_everywhere))
}

pub(super) async fn create_policy(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let policy = Some(policy(params)?);
    let out = rpc!(session, PutAccessPointPolicyRequest { policy, create_only: true })?;
    let mut reply = show_policy(session, out.policy.unwrap_or_default());
    // Unlike DescribePolicy, this action returns the lists as JSON text.
    for name in ["Permissions", "Resources"] {
        reply[name] = reply[name].to_string().into();
    }
    Ok(reply)
}

pub(super) async fn describe_policy(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let mut out = rpc!(session, ListAccessPointPoliciesRequest { name: params.required("Name")? })?;
    Ok(show_policy(session, out.policies.pop().unwrap_or_default()))
}

pub(super) async fn list_policies(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let page = Page::of(params, 20)?;
    let all = all_pages!(session, ListAccessPointPoliciesRequest {}, policies);
    Ok(page.with(all, |entry| show_policy(session, entry)).reply("Policies", "Policy"))
}

pub(super) async fn update_policy(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (policy, update_fields) = (Some(policy(params)?), update_fields(params)?);
    let out = rpc!(session, PutAccessPointPolicyRequest { policy, update_fields })?;
    Ok(revoked(out.effective_everywhere))
}

pub(super) async fn delete_policy(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out = rpc!(session, DeleteAccessPointPolicyRequest { name: params.required("Name")? })?;
    Ok(revoked(out.effective_everywhere))
}

pub(super) async fn create_network_rule(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let network_rule = Some(network_rule(params)?);
    let out = rpc!(session, PutNetworkRuleRequest { network_rule, create_only: true })?;
    Ok(show_network_rule(session, out.network_rule.unwrap_or_default()))
}

pub(super) async fn describe_network_rule(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let mut out = rpc!(session, ListNetworkRulesRequest { name: params.required("Name")? })?;
    Ok(show_network_rule(session, out.network_rules.pop().unwrap_or_default()))
}

pub(super) async fn list_network_rules(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let page = Page::of(params, 20)?;
    let all = all_pages!(session, ListNetworkRulesRequest {}, network_rules);
    Ok(page
        .with(all, |entry| show_network_rule(session, entry))
        .reply("NetworkRules", "NetworkRule"))
}

pub(super) async fn update_network_rule(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (network_rule, update_fields) = (Some(network_rule(params)?), update_fields(params)?);
    let out = rpc!(session, PutNetworkRuleRequest { network_rule, update_fields })?;
    Ok(revoked(out.effective_everywhere))
}

pub(super) async fn delete_network_rule(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let out = rpc!(session, DeleteNetworkRuleRequest { name: params.required("Name")? })?;
    Ok(revoked(out.effective_everywhere))
}
