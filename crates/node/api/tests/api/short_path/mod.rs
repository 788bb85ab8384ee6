//! One seeded workload gives the same responses and audit records on the short and the general
//! path.

mod change;
mod probe;
mod send;

use std::collections::{BTreeSet, HashMap};
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;
use twinkeep_core::access::Role;
use twinkeep_core::credential::CredentialId;
use twinkeep_pipeline::{Handle, Peer, operation as op};
use twinkeep_proto::v1;
use twinkeep_testkit::crashfs::Rng;
use v1::crypto_stream_response::Result as CallResult;

use self::change::Change;
use self::probe::Probe;
use self::send::{Form, Forms, Sender};
use crate::node::{Json, MAIN, on_instance};

const FORMS: [Form; 3] = [Form::Unary, Form::Batch, Form::Stream];

/// The inputs of a request, whatever its operation.
#[derive(Clone, Default)]
struct Item {
    key: String,
    version: u32,
    derivation: Bytes,
    pairs: Vec<v1::ContextPair>,
    aad: Bytes,
    algorithm: i32,
    data: Bytes,
    crc32c: Option<u32>,
    /// The ciphertext, signature or MAC of `data`, once it is known.
    output: Bytes,
}

struct Run<const IS_SHORT: bool> {
    node: Json,
    probe: Arc<Probe<IS_SHORT>>,
    rng: Rng,
    /// Two AES keys, a derived transit key, a signing key, a MAC key and another tenant's key.
    keys: Vec<String>,
    /// With the id of its token.
    sender: (Sender, CredentialId),
    transcript: Vec<String>,
    /// The operations that ran on the short path, in groups unless they are unary.
    short: BTreeSet<(Form, &'static str)>,
    /// The changes that came between a computation on the short path and its recheck.
    interrupted: BTreeSet<(Form, Change)>,
}

async fn log_in(node: &Json) -> (Sender, CredentialId) {
    let token = node.ok("admin", "CreateToken", json!({"caller": "app", "lifetimeS": 600})).await;
    let header = format!("Bearer {}", token["token"].as_str().unwrap());
    let peer = Peer::default().with_authorization(Some(header.as_bytes()), None);
    let id = token["credential"]["id"].as_str().unwrap().parse().unwrap();
    (Sender::connect(node.operations.gate(), peer).await, CredentialId::Token(id))
}

impl<const IS_SHORT: bool> Run<IS_SHORT> {
    async fn start(seed: u64) -> Self {
        let node = Json::start().await;
        node.clock.stop();
        node.bind("app", &[on_instance(Role::KeyUser, MAIN)]);
        let mut keys = Vec::new();
        for (instance, spec, setup) in [
            ("main", "AES_256", json!({"alias": "alias/first"})),
            ("main", "AES_256", json!({})),
            ("main", "AES_256", json!({"alias": "alias/derived", "transit": {"derived": true}})),
            ("main", "ED25519", json!({})),
            ("main", "HMAC_256", json!({})),
            ("other", "AES_256", json!({})),
        ] {
            let request =
                json!({"instanceId": instance, "spec": format!("KEY_SPEC_{spec}"), "setup": setup});
            let created = node.ok("key-admin", "CreateKey", request).await;
            keys.push(created["key"]["keyId"].as_str().unwrap().to_owned());
        }
        node.ok("key-admin", "RotateKey", json!({"keyId": keys[2]})).await;
        let deny = |action: &str, tenant: &str| {
            let condition = json!({"StringEquals": {"kms:EncryptionContext:tenant": tenant}});
            json!({"Effect": "Deny", "Principal": "*", "Action": action, "Condition": condition})
        };
        let statements = json!([deny("kms:Encrypt", "denied"), deny("kms:Decrypt", "write-only")]);
        node.policy(json!({"keyId": keys[0]}), statements).await;
        Self {
            probe: Probe::new(node.operations.crypto()),
            sender: log_in(&node).await,
            rng: Rng::new(seed),
            transcript: Vec::new(),
            short: BTreeSet::new(),
            interrupted: BTreeSet::new(),
            keys,
            node,
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.index(choices.len())]
    }

    /// Returns items for some keys. Most differ from a valid one only in their data.
    fn items(&mut self, keys: &[usize]) -> Vec<Item> {
        let (count, mut key) = (self.pick(&[3, 12, 12, 50]), self.pick(keys));
        let next = |at: u8| {
            let mut item = Item {
                key: self.keys[key].clone(),
                derivation: if key == 2 { "one".into() } else { Bytes::new() },
                data: vec![at; self.pick(&[1, 32, 100])].into(),
                ..Item::default()
            };
            match self.rng.below(28) {
                _ if at == 0 => {}
                0 => key = self.pick(keys),
                1 => item.key.clone_from(&self.keys[self.rng.index(self.keys.len())]),
                2 => item.key = self.pick(&["alias/first", "not a key"]).to_owned(),
                3 => item.version = self.pick(&[1, 1, 9]),
                4 => item.derivation = "two".into(),
                5 => item.crc32c = Some(crc32c::crc32c(&item.data) ^ self.pick(&[0, 1])),
                6..10 => {
                    let value = self.pick(&["acme", "denied", "write-only"]).to_owned();
                    item.pairs.push(v1::ContextPair { key: "tenant".to_owned(), value });
                }
                10 => item.aad = vec![at].into(),
                11 => {
                    item.algorithm = self
                        .pick(&[v1::Algorithm::SymmetricDefault, v1::Algorithm::HmacSha512])
                        .into()
                }
                _ => {}
            }
            item
        };
        (0..count).map(next).collect()
    }

    /// Sends a request for each item, with a change before the first (`false`) or during it
    /// (`true`). Then damages some outputs.
    async fn exchange<O: Forms>(
        &mut self,
        (form, change): (Form, Option<(Change, bool)>),
        items: &mut [Item],
        request: fn(Item) -> O::Request,
    ) where
        Probe<IS_SHORT>: Handle<O>,
    {
        if let Some((change, is_during)) = change {
            let apply = change.prepare(&self.node, &self.keys, self.sender.1);
            if is_during { self.probe.seen.lock().interruption = Some(apply) } else { apply() }
        }
        let requests = items.iter().cloned().map(request).collect();
        let results = Box::pin(self.sender.0.send::<O, _>(&self.probe, form, requests)).await;
        let served = results.iter().filter(|(_, one)| !matches!(one, CallResult::Error(_))).count();
        let (seen, name) = (take(&mut *self.probe.seen.lock()), O::SPEC.method.name);
        let has_followers = served > seen.short + seen.general;
        if seen.short > 0 && (form == Form::Unary || has_followers) {
            self.short.insert((form, name));
        }
        if let Some((change, is_during)) = change {
            assert!(seen.interruption.is_none(), "the first item is valid");
            assert_eq!(served == 0, change.forbids_use(), "{form:?} {name} {change:?}: {served}");
            if is_during && seen.short > 0 {
                self.interrupted.insert((form, change));
            }
            change.undo(&self.node, &self.keys);
            if change == Change::RevokeToken {
                self.sender = log_in(&self.node).await;
            }
        }
        for (item, (id, mut result)) in items.iter_mut().zip(results) {
            move_random_bytes(&mut result, item);
            self.transcript.push(format!("{form:?} {change:?} {id:?} {result:?}"));
        }
        for item in &mut items[1..] {
            if self.rng.once_in(12)
                && let Some((last, rest)) = item.output.split_last()
            {
                item.output = [rest, &[last ^ 1]].concat().into();
            }
        }
    }

    /// Produces outputs, and has them decrypted or verified. Then repeats both with a change.
    async fn round(&mut self, form: Form, kind: usize, change: Change) {
        let mut items = self.items([&[0, 0, 1, 2][..], &[0, 1, 2], &[3], &[2, 4]][kind]);
        let produces = self.pick(&[true, false]);
        for (produces, change) in [
            (true, None),
            (false, None),
            (produces, Some((change, true))),
            (!produces, Some((change, false))),
        ] {
            macro_rules! exchange {
                ($name:ident $request:ident, |$item:ident| $($field:ident: $value:expr),+) => {
                    self.exchange::<op::$name>((form, change), &mut items, |$item| v1::$request {
                        $($field: $value,)+
                        key_version: $item.version,
                        ..Default::default()
                    })
                    .await
                };
            }
            match (kind, produces) {
                (0, true) => exchange!(Encrypt EncryptRequest, |item|
                    key_id: item.key, plaintext: item.data, plaintext_crc32c: item.crc32c,
                    algorithm: item.algorithm,
                    encryption_context: item.pairs, aad: item.aad,
                    derivation_context: item.derivation),
                (1, true) => exchange!(GenerateDataKey GenerateDataKeyRequest, |item|
                    key_id: item.key, length_bytes: item.data.len() as u32,
                    encryption_context: item.pairs, aad: item.aad,
                    derivation_context: item.derivation),
                (0 | 1, false) => exchange!(Decrypt DecryptRequest, |item|
                    key_id: if item.data.len() == 1 { item.key } else { String::new() },
                    ciphertext: item.output, algorithm: item.algorithm,
                    encryption_context: item.pairs, aad: item.aad,
                    derivation_context: item.derivation),
                (2, true) => exchange!(Sign SignRequest, |item|
                    key_id: item.key, message: item.data, message_crc32c: item.crc32c,
                    algorithm: item.algorithm),
                (2, false) => exchange!(Verify VerifyRequest, |item|
                    key_id: item.key, message: item.data, signature: item.output),
                (_, true) => exchange!(GenerateMac GenerateMacRequest, |item|
                    key_id: item.key, message: item.data, message_crc32c: item.crc32c,
                    algorithm: item.algorithm),
                (_, false) => exchange!(VerifyMac VerifyMacRequest, |item|
                    key_id: item.key, message: item.data, mac: item.output,
                    algorithm: item.algorithm),
            }
        }
    }

    async fn of(seed: u64) -> Self {
        let mut run = Self::start(seed).await;
        for form in FORMS {
            for (at, change) in Change::ALL.repeat(2).into_iter().enumerate() {
                // Without tokio's forced yields, which would reorder the items of a batch.
                tokio::task::unconstrained(Box::pin(run.round(form, at % 4, change))).await;
                run.node.operations.flush_refusals();
            }
        }
        // Summaries of refusals are written in no fixed order.
        let records = run
            .node
            .recorded()
            .into_iter()
            .filter(|call| call.principal.name.as_str() == "app" && call.count.is_none());
        run.transcript.extend(records.map(|call| format!("{call:?}")));
        number_ids(&mut run.transcript);
        run
    }
}

/// Moves the bytes that differ between nodes to the item, whose next request checks them.
fn move_random_bytes(result: &mut CallResult, item: &mut Item) {
    let checked = |bytes: &mut Bytes, crc32c: &mut u32| {
        assert_eq!(take(crc32c), crc32c::crc32c(bytes));
        take(bytes)
    };
    match result {
        CallResult::Encrypt(it) => {
            item.output = checked(&mut it.ciphertext, &mut it.ciphertext_crc32c)
        }
        CallResult::GenerateDataKey(it) => {
            item.data = checked(&mut it.plaintext, &mut it.plaintext_crc32c);
            item.output = checked(&mut it.ciphertext, &mut it.ciphertext_crc32c);
        }
        CallResult::Sign(it) => item.output = checked(&mut it.signature, &mut it.signature_crc32c),
        CallResult::GenerateMac(it) => item.output = checked(&mut it.mac, &mut it.mac_crc32c),
        CallResult::Decrypt(it) => {
            assert_eq!(checked(&mut it.plaintext, &mut it.plaintext_crc32c), item.data)
        }
        _ => {}
    }
}

/// Replaces each random id by the order of its first appearance.
fn number_ids(lines: &mut [String]) {
    let mut numbers = HashMap::new();
    for line in lines {
        let words = line.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let words = words.filter(|word| !word.is_empty()).map(|word| {
            if word.len() < 32 || !word.contains('-') {
                return word.to_owned();
            }
            let next = numbers.len();
            format!("#{}", numbers.entry(word.to_owned()).or_insert(next))
        });
        *line = words.collect::<Vec<_>>().join(" ");
    }
}

#[tokio::test]
async fn both_paths_give_the_same_responses_and_audit_records() {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    let (short, general) =
        (Box::pin(Run::<true>::of(seed)).await, Box::pin(Run::<false>::of(seed)).await);
    for (at, (short, general)) in short.transcript.iter().zip(&general.transcript).enumerate() {
        assert_eq!(short, general, "SEED={seed}, line {at}");
    }
    assert_eq!(short.transcript.len(), general.transcript.len());

    assert!(general.short.is_empty());
    assert_eq!(short.short.len(), FORMS.len() * 7, "{:?}", short.short);
    assert_eq!(short.interrupted.len(), FORMS.len() * Change::ALL.len(), "{:?}", short.interrupted);
    for words in
        ["denied-by", "InvalidCiphertext", "retries 1", "Some 9000", "valid true", "valid false"]
    {
        assert!(short.transcript.iter().any(|line| line.contains(words)), "no line has `{words}`");
    }
}
