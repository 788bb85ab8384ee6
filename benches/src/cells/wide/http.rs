//! Each operation as a request to the Vault, AWS and Alibaba APIs.

use std::fmt;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use serde_json::{Value, json};
use twinkeep_client::v1::KeySpec;

use super::grpc::{ciphertext, signature};
use super::rows::{BATCH_ITEM_BYTES, BATCH_ITEMS, KeyPair, Operation, SMALL, SMALL_SECRET};
use super::site::{self, Site, TRANSIT_KEY, TRANSIT_MAC_KEY};
use crate::cells::{alibaba_openapi, aws};
use crate::load::closed::{Call, Heads};
use crate::servers::Server;
use crate::servers::bare::MESSAGE;
use crate::servers::vault::post;

/// Creates each request's head from a number of its own.
struct Numbered<F>(F);

impl<F> fmt::Debug for Numbered<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Numbered")
    }
}

impl<F: Fn(u64) -> anyhow::Result<Request<()>> + Send + Sync> Heads for Numbered<F> {
    fn next(&self) -> anyhow::Result<Request<()>> {
        self.0(site::next_number())
    }
}

pub(super) fn base64_of(bytes: usize) -> String {
    STANDARD.encode(vec![0x5a; bytes])
}

/// Refuses a response without this text. Some failures have the status 200.
fn unless_found(response: &[u8], text: &str) -> Option<(u32, String)> {
    let is_found = response.windows(text.len()).rev().any(|bytes| bytes == text.as_bytes());
    (!is_found).then(|| (2, format!("the response lacks {text}")))
}

/// Returns the same request for Vault and for a node.
pub(super) async fn vault(server: &Server, operation: Operation) -> anyhow::Result<Call> {
    use Operation::*;
    let transit = |action: &str, key: &str| format!("/v1/transit/{action}/{key}");
    let plaintext = |bytes| json!({"plaintext": base64_of(bytes)});
    let sealed = async |bytes| {
        let response = post(server, &transit("encrypt", TRANSIT_KEY), plaintext(bytes)).await?;
        anyhow::Ok(json!({"ciphertext": response["data"]["ciphertext"]}))
    };
    let signing = |pair: &KeyPair| {
        let (input, hash) = (STANDARD.encode(MESSAGE), pair.vault_hash);
        json!({"input": input, "hash_algorithm": hash, "signature_algorithm": "pkcs1v15"})
    };
    // A write's path is completed for each call, and a request without a body is a GET.
    let (path, body) = match operation {
        Encrypt(bytes) => (transit("encrypt", TRANSIT_KEY), plaintext(bytes)),
        Decrypt(bytes) => (transit("decrypt", TRANSIT_KEY), sealed(bytes).await?),
        Rewrap => (transit("rewrap", TRANSIT_KEY), sealed(SMALL).await?),
        DataKey => (transit("datakey/plaintext", TRANSIT_KEY), json!({})),
        Mac(bytes) => (transit("hmac", TRANSIT_MAC_KEY), json!({"input": base64_of(bytes)})),
        Batch => {
            let items = vec![plaintext(BATCH_ITEM_BYTES); BATCH_ITEMS];
            (transit("encrypt", TRANSIT_KEY), json!({"batch_input": items}))
        }
        Sign(pair) => (transit("sign", pair.vault_type), signing(pair)),
        Verify(pair) => {
            let mut body = signing(pair);
            let signed = post(server, &transit("sign", pair.vault_type), body.clone()).await?;
            body["signature"] = signed["data"]["signature"].clone();
            (transit("verify", pair.vault_type), body)
        }
        ReadSecret(bytes) => (format!("/v1/secret/data/{}", site::secret_of(bytes)), Value::Null),
        LookUpToken => ("/v1/auth/token/lookup-self".to_owned(), Value::Null),
        ReadKey(versions) => (transit("keys", &site::key_with(versions)), Value::Null),
        ListKeys => ("/v1/transit/keys?list=true".to_owned(), Value::Null),
        ListFolder(size) => {
            (format!("/v1/secret/metadata/{}?list=true", site::folder_of(size)), Value::Null)
        }
        CreateSecret | UpdateSecret => ("/v1/secret/data/".to_owned(), site::kv_body(SMALL_SECRET)),
        CreateKey => (transit("keys", "new-"), json!({})),
    };
    let (method, body) = match body {
        Value::Null => ("GET", Bytes::new()),
        body => ("POST", body.to_string().into()),
    };
    let token = server.authorization.clone().context("no token")?;
    let head = Numbered(move |number: u64| {
        let name = match operation {
            CreateSecret | UpdateSecret => site::written_secret(operation, number),
            CreateKey => number.to_string(),
            _ => String::new(),
        };
        let head = Request::builder().method(method).uri(path.clone() + &name);
        Ok(head.header(AUTHORIZATION, &token).header(CONTENT_TYPE, "application/json").body(())?)
    });
    let mut call = Call { heads: Some(Arc::new(head)), ..Call::same("/v1/", body) };
    call.refusal = match operation {
        Verify(_) => Some(|response| unless_found(response, r#""valid":true"#)),
        ListFolder(1000) => Some(|response| unless_found(response, "secret-0999")),
        _ => None,
    };
    Ok(call)
}

pub(super) async fn aws(site: &Site, operation: Operation) -> anyhow::Result<Call> {
    use Operation::*;
    let arn = |spec| site.key(spec).map(|key| &key.aws_arn);
    let aes = arn(KeySpec::Aes256)?;
    let sealed = async || anyhow::Ok(STANDARD.encode(ciphertext(site, SMALL).await?));
    let signing = |pair: &KeyPair| {
        let (key, message) = (arn(pair.spec)?, STANDARD.encode(MESSAGE));
        anyhow::Ok(json!({"KeyId": key, "Message": message, "SigningAlgorithm": pair.aws}))
    };
    let (action, body) = match operation {
        Encrypt(bytes) => ("Encrypt", json!({"KeyId": aes, "Plaintext": base64_of(bytes)})),
        Decrypt(_) => ("Decrypt", json!({"CiphertextBlob": sealed().await?})),
        Rewrap => {
            ("ReEncrypt", json!({"CiphertextBlob": sealed().await?, "DestinationKeyId": aes}))
        }
        DataKey => ("GenerateDataKey", json!({"KeyId": aes, "KeySpec": "AES_256"})),
        Mac(bytes) => {
            let (key, text) = (arn(KeySpec::Hmac256)?, base64_of(bytes));
            ("GenerateMac", json!({"KeyId": key, "Message": text, "MacAlgorithm": "HMAC_SHA_256"}))
        }
        Sign(pair) => ("Sign", signing(pair)?),
        Verify(pair) => {
            let mut body = signing(pair)?;
            body["Signature"] = STANDARD.encode(signature(site, pair).await?).into();
            ("Verify", body)
        }
        ReadKey(_) => ("DescribeKey", json!({"KeyId": aes})),
        ListKeys => ("ListKeys", json!({"Limit": 100})),
        CreateKey => ("CreateKey", json!({})),
        _ => bail!("the AWS API has no {operation:?}"),
    };
    aws::signed(site.https.address, &site.access_key, action, &body)
}

pub(super) async fn alibaba(site: &Site, operation: Operation) -> anyhow::Result<Call> {
    use Operation::*;
    use alibaba_openapi::{Signer, query_base64};
    let id = |spec| site.key(spec).map(|key| &key.key_id);
    let aes = id(KeySpec::Aes256)?;
    let input = query_base64(&[0x5a; SMALL]);
    let sealed = async || anyhow::Ok(query_base64(&ciphertext(site, SMALL).await?));
    let signing = |pair: &KeyPair| {
        let (algorithm, key) = (pair.alibaba.context("no such algorithm")?, id(pair.spec)?);
        let digest = query_base64(digest(&SHA256, MESSAGE).as_ref());
        anyhow::Ok(format!("Algorithm={algorithm}&Digest={digest}&KeyId={key}"))
    };
    let data = format!("SecretData={}", "x".repeat(SMALL_SECRET));
    let (action, query) = match operation {
        Encrypt(_) => ("Encrypt", format!("KeyId={aes}&Plaintext={input}")),
        Decrypt(_) => ("Decrypt", format!("CiphertextBlob={}", sealed().await?)),
        Rewrap => {
            ("ReEncrypt", format!("CiphertextBlob={}&DestinationKeyId={aes}", sealed().await?))
        }
        DataKey => ("GenerateDataKey", format!("KeyId={aes}")),
        Mac(_) => {
            let key = id(KeySpec::Hmac256)?;
            ("GenerateMac", format!("Algorithm=HMAC_SHA_256&KeyId={key}&Message={input}"))
        }
        Sign(pair) => ("AsymmetricSign", signing(pair)?),
        Verify(pair) => {
            let value = query_base64(&signature(site, pair).await?);
            ("AsymmetricVerify", format!("{}&Value={value}", signing(pair)?))
        }
        ReadSecret(bytes) => ("GetSecretValue", format!("SecretName={}", site::secret_of(bytes))),
        ReadKey(_) => ("DescribeKey", format!("KeyId={aes}")),
        ListKeys => ("ListKeys", "PageSize=100".to_owned()),
        CreateSecret => ("CreateSecret", data),
        UpdateSecret => ("PutSecretValue", data),
        CreateKey => ("CreateKey", "KeySpec=Aliyun_AES_256".to_owned()),
        _ => bail!("the Alibaba API has no {operation:?}"),
    };
    let (address, access_key) = (site.https.address, site.access_key.clone());
    let heads: Arc<dyn Heads> = match operation {
        CreateSecret | UpdateSecret => Arc::new(Numbered(move |number| {
            let name = site::written_secret(operation, number).replace('/', "%2F");
            let query = format!("{query}&SecretName={name}&VersionId=write-{number}");
            Signer::new(address, &access_key, action, &query)?.next()
        })),
        _ => Arc::new(Signer::new(address, &access_key, action, &query)?),
    };
    let mut call = Call { heads: Some(heads), ..Call::same("/", Bytes::new()) };
    if let Verify(_) = operation {
        call.refusal = Some(|response| unless_found(response, r#""Value":true"#));
    }
    Ok(call)
}
