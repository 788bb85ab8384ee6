//! Connecting an application, in three steps: `setup` gives a caller access to one key, `files`
//! hands out its credential, and `examples` shows code and waits for the first call.

pub(super) mod examples;
mod files;
mod first_call;
mod refusal;
pub(super) mod setup;

use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;

use crate::problem::{Problem, Result};
use crate::request::{On, Request};
use crate::view::{Block, Tone};

const EXAMPLES: &str = "instances/examples";
/// The query of these pages. No field is secret.
const QUERY: [&str; 6] = ["instance", "key", "caller", "credential", "since", "client"];

/// Explains that a step needs a role. A new cluster's admin has no other role.
fn role_offer(r: &Request<'_>, instance_id: &str, permission: P, why: &str) -> Block {
    let offer = r.action(t!("get-access"), r.here, permission, On::Instance(instance_id));
    Block::Remedy(Tone::Info, why.to_owned(), offer.inviting().primary())
}

/// Returns the instance's key with this id or alias, if `suits` accepts it.
async fn find_key(
    r: &Request<'_>,
    instance_id: &str,
    name: &str,
    suits: fn(&v1::Key) -> bool,
) -> Result<v1::Key> {
    let key_id =
        if name.starts_with("alias/") { format!("{instance_id}/{name}") } else { name.to_owned() };
    let request = v1::DescribeKeyRequest { key_id, ..Default::default() };
    let key = r.client.describe_key(request).await?.key;
    key.filter(|key| key.instance_id == instance_id && suits(key))
        .ok_or_else(|| Problem::field("key_id", t!("connect-key-unusable")))
}

fn is_usable(key: &v1::Key) -> bool {
    key.state() == v1::KeyState::Enabled && suits_examples(key)
}

fn suits_examples(key: &v1::Key) -> bool {
    key.spec() == v1::KeySpec::Aes256 && key.transit.as_ref().is_none_or(|transit| !transit.derived)
}
