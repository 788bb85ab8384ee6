//! Connecting an application, in three steps: `setup` gives a caller access to one key, `files`
//! hands out its credential, and `examples` shows code and waits for the first call.

pub(super) mod examples;
mod files;
mod first_call;
pub(super) mod setup;

use twinkeep_client::v1::{self, Role};
use twinkeep_core::access::Permission as P;

use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done};
use crate::view::{Block, Tone};

const SETUP: &str = "instances/application";
const EXAMPLES: &str = "instances/examples";
/// The query of these pages. No field is secret.
const QUERY: [&str; 6] = ["instance", "key", "caller", "credential", "since", "client"];

/// Explains that a step needs a role, and lets an admin take it. A new cluster's admin has no other role.
fn role_offer(r: &Request<'_>, instance_id: &str, role: Role, why: &str) -> Vec<Block> {
    let name = role.as_str_name().trim_start_matches("ROLE_");
    let href = r.link("instances/take-role", &QUERY, &[("role", name)]);
    let take = r.action(
        &t!("connect-take-role", role = name),
        href,
        P::GrantRoles,
        On::Instance(instance_id),
    );
    vec![Block::note(Tone::Info, why), Block::Actions(vec![r.at_once(take)])]
}

/// Grants the user a role on the instance, and returns to the step that needs it.
pub(super) async fn take_role(r: &Request<'_>) -> Result<Reply> {
    let (role, step) = match r.query.raw("role") {
        "KEY_ADMIN" => (Role::KeyAdmin, SETUP),
        "AUDITOR" => (Role::Auditor, EXAMPLES),
        _ => return Err(Problem::no_page()),
    };
    let instance_id = super::instances::load(r).await?.0.instance_id;
    let request = v1::GrantRolesRequest {
        caller: r.identity.caller.clone(),
        grants: vec![v1::Grant { role: role.into(), instance_id, ..Default::default() }],
        ..Default::default()
    };
    r.client.grant_roles(request).await?;
    done(&r.link(step, &QUERY, &[]), t!("connect-role-taken"))
}

/// Returns the instance's key with this id or alias, if the examples can encrypt with it.
async fn usable_key(r: &Request<'_>, instance_id: &str, name: &str) -> Result<v1::Key> {
    let key_id =
        if name.starts_with("alias/") { format!("{instance_id}/{name}") } else { name.to_owned() };
    let request = v1::DescribeKeyRequest { key_id, ..Default::default() };
    let key = r.client.describe_key(request).await?.key;
    key.filter(|key| key.instance_id == instance_id && is_usable(key))
        .ok_or_else(|| Problem::field("key_id", t!("connect-key-unusable")))
}

fn is_usable(key: &v1::Key) -> bool {
    key.spec() == v1::KeySpec::Aes256
        && key.state() == v1::KeyState::Enabled
        && key.transit.as_ref().is_none_or(|transit| !transit.derived)
}
