//! The secrets that use a key.

use twinkeep_client::v1;

use crate::problem::Result;
use crate::request::Request;
use crate::view::{Action, Block, Card, Cell, Tone, row, url};

/// Describes the query's key with its secrets.
pub(super) async fn describe(r: &Request<'_>) -> Result<v1::DescribeKeyResponse> {
    let key_id = r.query.text("key");
    let request = v1::DescribeKeyRequest { key_id, include_secrets: true, ..Default::default() };
    Ok(r.client.describe_key(request).await?)
}

/// Adds the secrets to the warning of a form that stops the use of their key.
pub(super) fn warning(text: &str, secrets: &v1::KeySecrets) -> String {
    if secrets.count == 0 {
        return text.to_owned();
    }
    let (count, mut names) = (secrets.count, secrets.names.clone());
    if names.is_empty() {
        return t!("keys-unreadable", warning = text, count = count);
    }
    names.extend((unnamed(secrets) > 0).then(|| "…".to_owned()));
    t!("keys-unreadable-named", warning = text, count = count, names = names.join(", "))
}

pub(super) fn card(key: &v1::Key, secrets: &v1::KeySecrets) -> Option<Card> {
    let line = |name: &String| {
        let href = url("secrets/view", &[("instance", &key.instance_id), ("secret", name)]);
        row![Cell::name(name, "", &href)]
    };
    let mut blocks = Vec::new();
    if !secrets.names.is_empty() {
        blocks.push(Block::table(&[t!("secret")], secrets.names.iter().map(line)));
    }
    if unnamed(secrets) > 0 {
        let text = t!("keys-secrets-more", count = unnamed(secrets));
        blocks.push(Block::note(Tone::Info, text));
        let all = url("secrets", &[("instance", &key.instance_id), ("key_id", &key.key_id)]);
        blocks.push(Block::Actions(vec![Action::link(t!("keys-show-all"), all)]));
    }
    (!blocks.is_empty()).then(|| Card::new(t!("keys-used-by"), blocks))
}

fn unnamed(secrets: &v1::KeySecrets) -> u64 {
    secrets.count.saturating_sub(secrets.names.len() as u64)
}
