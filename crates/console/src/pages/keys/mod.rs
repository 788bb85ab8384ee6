//! The list of keys, and what their pages share.

pub(super) mod crypto;
pub(super) mod details;
pub(super) mod edit;
pub(super) mod lifecycle;
mod secrets;

use std::time::{Duration, Instant};

use twinkeep_client::v1::{self, KeySpec, KeyState, KeyUsage};
use twinkeep_core::access::Permission as P;

use super::PAGE_SIZE;
use super::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{
    Action, Block, Cell, Choice, Field, Form, Page, Tone, date, row, shortened, url, words,
};

/// After this a search shows what it has found, and offers to go on.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);
const FILTERS: [&str; 3] = ["search", "state", "tags"];

fn href(page: &str, key: &v1::Key) -> String {
    url(&format!("keys/{page}"), &[("key", &key.key_id)])
}

fn name(key: &v1::Key) -> &str {
    key.aliases.first().unwrap_or(&key.key_id)
}

async fn describe(r: &Request<'_>, key_id: String) -> Result<v1::DescribeKeyResponse> {
    Ok(r.client.describe_key(v1::DescribeKeyRequest { key_id, ..Default::default() }).await?)
}

/// Returns the query's key and the link to its page.
async fn load(r: &Request<'_>) -> Result<(v1::Key, Action)> {
    let key = describe(r, r.query.text("key")).await?.key.unwrap_or_default();
    let back = Action::link(name(&key), href("view", &key));
    Ok((key, back))
}

fn spec_name(spec: KeySpec) -> &'static str {
    spec.as_str_name().trim_start_matches("KEY_SPEC_")
}

const fn usage_name(usage: KeyUsage) -> &'static str {
    match usage {
        KeyUsage::EncryptDecrypt => "Encrypt and decrypt",
        KeyUsage::SignVerify => "Sign and verify",
        KeyUsage::GenerateVerifyMac => "Generate and verify MACs",
        KeyUsage::KeyAgreement => "Key agreement",
        KeyUsage::EncapsulateDecapsulate => "Encapsulate and decapsulate",
        KeyUsage::Unspecified => "",
    }
}

fn state(key: &v1::Key) -> Cell {
    let tone = match key.state() {
        KeyState::Enabled => Tone::Good,
        KeyState::Disabled | KeyState::PendingImport => Tone::Warn,
        KeyState::PendingDeletion => Tone::Bad,
        KeyState::Destroyed | KeyState::Unspecified => Tone::Info,
    };
    Cell::badge(tone, words(key.state().as_str_name(), "KEY_STATE_"))
}

fn is_rotatable(key: &v1::Key) -> bool {
    if key.transit.is_some() {
        return true;
    }
    let is_generated = |version: &v1::KeyVersion| {
        matches!(version.origin(), v1::Origin::Software | v1::Origin::Hsm)
    };
    matches!(key.spec(), KeySpec::Aes128 | KeySpec::Aes192 | KeySpec::Aes256)
        && key.primary_version.as_ref().is_some_and(is_generated)
}

/// Returns a page of keys and the next page's token.
async fn find(r: &Request<'_>, instance: &str) -> Result<(Vec<v1::Key>, String)> {
    let search = r.query.text("search");
    let listing = r.require(P::ListKeys, On::Instance(instance));
    if search.parse::<twinkeep_core::id::KeyId>().is_ok()
        || (listing.is_err() && !search.is_empty())
    {
        return Ok((describe(r, search).await?.key.into_iter().collect(), String::new()));
    }
    if let Err(mut problem) = listing {
        problem.message += " Without it, search for a key's whole ID or alias.";
        return Err(problem);
    }
    let mut request = v1::ListKeysRequest {
        instance_id: instance.to_owned(),
        search,
        state: r.query.variant("state")?,
        tags: r.query.tags("tags"),
        page_size: PAGE_SIZE,
        page_token: r.query.text("page"),
        ..Default::default()
    };
    let (mut keys, started) = (Vec::new(), Instant::now());
    loop {
        let page = r.client.list_keys(request.clone()).await?;
        keys.extend(page.keys);
        request.page_size = PAGE_SIZE.saturating_sub(keys.len() as u32);
        request.page_token = page.next_page_token;
        if request.page_size == 0
            || request.page_token.is_empty()
            || started.elapsed() > SEARCH_TIME_MAX
        {
            return Ok((keys, request.page_token));
        }
    }
}

fn table(r: &Request<'_>, keys: &[v1::Key], has_more: bool) -> Block {
    let line = |key: &v1::Key| {
        let id = if key.aliases.is_empty() { "" } else { &key.key_id };
        row![
            Cell::name(name(key), id, &href("view", key)),
            state(key),
            spec_name(key.spec()),
            usage_name(key.usage()),
            shortened(&key.description),
            date(key.created_unix_ms)
        ]
    };
    let table = Block::table(
        &["Key", "State", "Spec", "Usage", "Description", "Created"],
        keys.iter().map(line),
    );
    match FILTERS.iter().any(|name| r.query.has(name)) {
        _ if has_more => table.or_empty(
            "No match yet",
            "Not all keys were searched. Go to the next page to continue.",
        ),
        true => {
            table.or_empty("No matching keys", "Change the search, or choose another instance.")
        }
        false => table.or_empty("No keys yet", "Create a key to encrypt or sign with."),
    }
}

pub(super) async fn list(r: &Request<'_>) -> Result<Reply> {
    let directory = Directory::load(r).await?;
    let instance = &directory.selected(r).instance_id;
    let mut page = Page::new("Keys", "");
    if instance.is_empty() && r.may(P::ListInstances, On::Any) {
        page.cards = vec![Directory::none()];
        return Ok(page.into());
    }
    let states = (1..).map_while(|number| {
        Some(Choice::new(
            number,
            words(KeyState::try_from(number).ok()?.as_str_name(), "KEY_STATE_"),
        ))
    });
    let filter = Form::filter(
        r,
        [
            directory.field(None).value(instance),
            Field::text("search", "ID, alias or description"),
            Field::select(
                "state",
                "State",
                [Choice::new("", "All but destroyed")].into_iter().chain(states),
            ),
            Field::text("tags", "Tag (key or key=value)"),
        ],
    );
    let kept = [&FILTERS[..], &["instance"]].concat();
    let found = find(r, instance)
        .await
        .map(|(keys, next)| vec![table(r, &keys, !next.is_empty()), r.pager("keys", &kept, &next)]);
    page.actions = vec![
        r.action(
            "Create key",
            url("keys/create", &[("instance", instance)]),
            P::CreateKey,
            On::Instance(instance),
        )
        .primary(),
    ];
    page.cards = vec![filter.above(r, found)];
    Ok(page.into())
}
