//! Trying a key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use twinkeep_client::v1::{self, ErrorReason};

use super::load;
use crate::problem::Result;
use crate::request::{Reply, Request};
use crate::view::{Block, Card, Field, Form, Kind};

const CONTEXT: &str = "encryption_context";

fn context() -> Field {
    Field::new(Kind::Area, CONTEXT, t!("keys-encryption-context")).hint(t!("keys-context-hint"))
}

pub(crate) async fn encrypt(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, .. }, back) = load(r).await?;
    let action = async {
        let (plaintext, encryption_context) =
            (r.form.raw("plaintext").to_owned().into(), r.form.context(CONTEXT));
        let encrypted = r
            .client
            .encrypt(v1::EncryptRequest {
                key_id,
                plaintext,
                encryption_context,
                ..Default::default()
            })
            .await?;
        Ok(Card::new(
            t!("keys-result"),
            [Block::Code(t!("keys-ciphertext-in-base64"), STANDARD.encode(encrypted.ciphertext))],
        )
        .into())
    };
    let plaintext = Field::new(Kind::Area, "plaintext", t!("keys-plaintext"))
        .hint(t!("keys-plaintext-hint"))
        .required();
    Form::new(t!("keys-encrypt"), "", &back).with([plaintext, context()]).run(r, action).await
}

pub(crate) async fn decrypt(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, .. }, back) = load(r).await?;
    let action = async {
        let (ciphertext, encryption_context) =
            (r.form.bytes("ciphertext")?.into(), r.form.context(CONTEXT));
        let decrypted = r
            .client
            .decrypt(v1::DecryptRequest {
                key_id,
                ciphertext,
                encryption_context,
                ..Default::default()
            })
            .await?;
        Ok(Card::new(t!("keys-result"), [Block::revealed(&decrypted.plaintext)]).into())
    };
    let ciphertext = Field::new(Kind::Area, "ciphertext", t!("keys-ciphertext"))
        .hint(t!("keys-ciphertext-hint"))
        .required()
        .reasons(&[ErrorReason::InvalidCiphertext, ErrorReason::KeyVersionLost]);
    Form::new(t!("keys-decrypt"), "", &back).with([ciphertext, context()]).run(r, action).await
}
