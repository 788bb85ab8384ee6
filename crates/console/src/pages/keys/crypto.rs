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
    Field::new(Kind::Area, CONTEXT, "Encryption context").hint("Optional: one key=value on each line. Decryption needs the same pairs, and the audit log shows them.")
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
            "Result",
            [Block::Code("Ciphertext in Base64", STANDARD.encode(encrypted.ciphertext))],
        )
        .into())
    };
    let plaintext = Field::new(Kind::Area, "plaintext", "Plaintext")
        .hint("At most 64 KiB; less for RSA keys.")
        .required();
    Form::new("Encrypt", "", &back).with([plaintext, context()]).run(r, action).await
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
        Ok(Card::new("Result", [Block::revealed(&decrypted.plaintext)]).into())
    };
    let ciphertext = Field::new(Kind::Area, "ciphertext", "Ciphertext")
        .hint("In Base64.")
        .required()
        .reasons(&[ErrorReason::InvalidCiphertext, ErrorReason::KeyVersionLost]);
    Form::new("Decrypt", "", &back).with([ciphertext, context()]).run(r, action).await
}
