//! Signing and decryption. `usage` is `CKF_SIGN` or `CKF_DECRYPT`.
//!
//! An error ends the operation. A query for the output's length, or a buffer that is too small,
//! leaves it as it was (PKCS#11 2.40, 5.2).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cryptoki_sys::*;
use ring::digest::Context;
use serde::Deserialize;
use serde_json::json;
use zeroize::Zeroizing;

use crate::agent::Agent;
use crate::mechanism::{Mechanism, Scheme};
use crate::object::Key;
use crate::{Result, der, ensure, explain, login, state};

/// The limit of Sign, for input that the module does not hash.
const MESSAGE_BYTES_MAX: usize = 64 << 10;

pub(crate) struct Operation {
    key: Key,
    mechanism: Mechanism,
    hasher: Option<Context>,
    message: Vec<u8>,
}

pub(crate) enum Output {
    /// The caller needs a buffer of this length.
    Needs(usize),
    Bytes(Zeroizing<Vec<u8>>),
}

#[derive(Deserialize)]
struct Response {
    #[serde(rename = "signature", alias = "plaintext", deserialize_with = "crate::agent::base64")]
    bytes: Vec<u8>,
}

pub(crate) fn begin(
    session: CK_SESSION_HANDLE,
    usage: CK_FLAGS,
    mechanism: Mechanism,
    key: CK_OBJECT_HANDLE,
) -> Result<()> {
    state::with_session(session, |session, slot| {
        ensure(!session.operations.contains_key(&usage), CKR_OPERATION_ACTIVE)?;
        ensure(mechanism.scheme.usage() == usage, CKR_MECHANISM_INVALID)?;
        ensure(slot.has_credential(), CKR_USER_NOT_LOGGED_IN)?;
        let object = slot.object(key).ok_or(CKR_KEY_HANDLE_INVALID)?;
        let key = object.private_key.clone().ok_or(CKR_KEY_FUNCTION_NOT_PERMITTED)?;
        ensure(key.kind.key_type == mechanism.scheme.key_type(), CKR_KEY_TYPE_INCONSISTENT)?;
        ensure(key.kind.usage == usage, CKR_KEY_FUNCTION_NOT_PERMITTED)?;
        let hasher = mechanism.input_hash.map(|hash| Context::new(hash.algorithm));
        session.operations.insert(usage, Operation { key, mechanism, hasher, message: Vec::new() });
        Ok(())
    })
}

/// Removes the operation from its session, so that it runs without the lock.
pub(crate) fn take(session: CK_SESSION_HANDLE, usage: CK_FLAGS) -> Result<Operation> {
    state::with_session(session, |session, _| {
        session.operations.remove(&usage).ok_or(CKR_OPERATION_NOT_INITIALIZED)
    })
}

impl Operation {
    pub(crate) fn update(mut self, session: CK_SESSION_HANDLE, part: &[u8]) -> Result<()> {
        self.absorb(part)?;
        self.put_back(session)
    }

    /// `room` is the length of the caller's buffer, if there is one.
    pub(crate) fn finish(
        self,
        session: CK_SESSION_HANDLE,
        input: &[u8],
        room: Option<usize>,
    ) -> Result<Output> {
        let needed = match room {
            Some(room) if self.key.kind.usage == CKF_DECRYPT => {
                let plaintext = self.decrypt(&login::agent(session)?, input)?;
                if plaintext.len() <= room {
                    return Ok(Output::Bytes(plaintext));
                }
                plaintext.len()
            }
            Some(room) if room >= self.key.kind.output_bytes => {
                return Ok(Output::Bytes(self.sign(&login::agent(session)?, input)?.into()));
            }
            _ => self.key.kind.output_bytes,
        };
        self.put_back(session)?;
        Ok(Output::Needs(needed))
    }

    fn put_back(self, session: CK_SESSION_HANDLE) -> Result<()> {
        state::with_session(session, |session, _| {
            session.operations.insert(self.key.kind.usage, self);
            Ok(())
        })
    }

    fn absorb(&mut self, part: &[u8]) -> Result<()> {
        match &mut self.hasher {
            Some(hasher) => hasher.update(part),
            None if self.message.len() + part.len() <= MESSAGE_BYTES_MAX => {
                self.message.extend(part)
            }
            None => {
                return Err(explain(CKR_DATA_LEN_RANGE, "the message is over the limit of 64 KiB"));
            }
        }
        Ok(())
    }

    fn sign(mut self, agent: &Agent, last_part: &[u8]) -> Result<Vec<u8>> {
        self.absorb(last_part)?;
        let Self { key: Key { id, version, kind }, mechanism, hasher, message } = self;
        let input = hasher.map_or(message, |hasher| hasher.finish().as_ref().to_vec());
        let (algorithm, message) = mechanism.translate(kind, &input)?;
        let is_raw = mechanism.scheme == Scheme::Eddsa;
        let request = json!({
            "keyId": id,
            "keyVersion": version,
            "algorithm": algorithm,
            "message": STANDARD.encode(message),
            "messageType": if is_raw { "MESSAGE_TYPE_RAW" } else { "MESSAGE_TYPE_DIGEST" },
        });
        let Response { bytes } = agent.call("Sign", &id, &request)?;
        let signature = match mechanism.scheme {
            Scheme::Ecdsa => der::ecdsa_signature(&bytes, kind.output_bytes / 2),
            _ => Some(bytes).filter(|bytes| bytes.len() == kind.output_bytes),
        };
        signature
            .ok_or_else(|| explain(CKR_DEVICE_ERROR, format!("Sign {id}: malformed signature")))
    }

    fn decrypt(&self, agent: &Agent, ciphertext: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        let Key { id, version, kind } = &self.key;
        ensure(ciphertext.len() == kind.output_bytes, CKR_ENCRYPTED_DATA_LEN_RANGE)?;
        let (algorithm, ciphertext) = self.mechanism.translate(*kind, ciphertext)?;
        let request = json!({
            "keyId": id,
            "keyVersion": version,
            "algorithm": algorithm,
            "ciphertext": STANDARD.encode(ciphertext),
        });
        Ok(agent.call::<Response>("Decrypt", id, &request)?.bytes.into())
    }
}
