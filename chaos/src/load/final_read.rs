//! The end of a run, once the cluster is healthy and idle: lists each node's keys and decrypts
//! every ciphertext.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use twinkeep_client::{Client, v1};

use super::{App, Ciphertext, Shared, seen};
use crate::history::{Event, Listed, ObservedKey, Opened};
use crate::plan::Node;

/// Deadline of each call. It is generous, because latency no longer matters.
const CALL_MAX: Duration = Duration::from_secs(30);
/// Ciphertexts in one call.
const BATCH: usize = 64;
/// Keys that are enabled at a time.
const ENABLED_AT_ONCE: usize = 16;
/// How many decryption failures are described.
const WRONG_MAX: usize = 20;
/// The start of a ciphertext, up to its key id and version (docs/reference/formats.md).
const KEY_HEADER_BYTES: usize = 24;

/// Lists the keys of every data node. Then enables all keys, without recording that, and decrypts
/// every ciphertext at one node.
pub(crate) async fn close(app: &App, shared: &Shared) -> anyhow::Result<()> {
    let client = app.everywhere().build()?.with_deadline(CALL_MAX);
    let at = |node| {
        client.at(&app.plan.client_address(node).to_string()).context("the address is valid")
    };
    // A no-op write: its state index covers every earlier write, and all nodes are read at that
    // index.
    enable(&client, &shared.steady_key).await?;
    let mut keys = Vec::new();
    for node in Node::DATA {
        keys = list(&at(node)?, &crate::testbed::main_instance())
            .await
            .with_context(|| format!("{node} lists no keys"))?;
        keys.retain(|key| key.id != shared.steady_key);
        shared.history.add(&Event::Listed(Listed {
            at: shared.history.now(),
            node,
            keys: keys.clone(),
        }));
    }
    let disabled = stream::iter(keys.iter().filter(|key| !key.is_enabled)).map(Ok);
    disabled.try_for_each_concurrent(ENABLED_AT_ONCE, |key| enable(&client, &key.id)).await?;

    let ciphertexts = shared.ciphertexts.lock().clone();
    let mut opened = Opened { at: shared.history.now(), right: 0, wrong: Vec::new() };
    for (batch, node) in ciphertexts.chunks(BATCH).zip(Node::DATA.into_iter().cycle()) {
        decrypt_batch(&at(node)?, batch, &mut opened)
            .await
            .with_context(|| format!("{node} decrypts nothing"))?;
    }
    shared.history.add(&Event::Opened(opened));
    Ok(())
}

/// Decrypts the first ciphertext of each key. Call it after [`close`], which enables all keys.
pub(super) async fn decrypt_one_per_key(
    client: &Client,
    shared: &Shared,
) -> anyhow::Result<Opened> {
    let (mut ciphertexts, mut headers) = (shared.ciphertexts.lock().clone(), BTreeSet::new());
    ciphertexts.retain(|one| headers.insert(one.bytes.get(..KEY_HEADER_BYTES).map(<[u8]>::to_vec)));
    let mut opened = Opened { at: shared.history.now(), right: 0, wrong: Vec::new() };
    for batch in ciphertexts.chunks(BATCH) {
        decrypt_batch(client, batch, &mut opened).await?;
    }
    Ok(opened)
}

async fn enable(client: &Client, key: &str) -> anyhow::Result<()> {
    client
        .enable_key(v1::EnableKeyRequest { key_id: key.to_owned(), ..Default::default() })
        .await?;
    Ok(())
}

pub(super) async fn list(client: &Client, instance: &str) -> anyhow::Result<Vec<ObservedKey>> {
    let (mut keys, mut page_token) = (Vec::new(), String::new());
    loop {
        let page = client
            .list_keys(v1::ListKeysRequest {
                instance_id: instance.to_owned(),
                page_token,
                ..Default::default()
            })
            .await?;
        keys.extend(page.keys.into_iter().map(seen));
        if page.next_page_token.is_empty() {
            return Ok(keys);
        }
        page_token = page.next_page_token;
    }
}

async fn decrypt_batch(
    client: &Client,
    batch: &[Ciphertext],
    opened: &mut Opened,
) -> anyhow::Result<()> {
    use v1::decrypt_result::Result as Item;

    let item = |one: &Ciphertext| v1::DecryptRequest {
        ciphertext: one.bytes.clone(),
        ..Default::default()
    };
    let request =
        v1::DecryptBatchRequest { items: batch.iter().map(item).collect(), ..Default::default() };
    for (Ciphertext { serial, .. }, result) in
        batch.iter().zip(client.decrypt_batch(request).await?.results)
    {
        match result.result {
            Some(Item::Ok(response)) if *response.plaintext == serial.to_be_bytes() => {
                opened.right += 1
            }
            _ if opened.wrong.len() == WRONG_MAX => {}
            Some(Item::Error(error)) => {
                opened.wrong.push(format!("ciphertext {serial}: {}", error.message))
            }
            _ => opened.wrong.push(format!("ciphertext {serial} decrypts to the wrong plaintext")),
        }
    }
    Ok(())
}
