//! Signatures and MACs.

use ring::digest::digest;
use subtle::ConstantTimeEq as _;
use twinkeep_core::key::{Algorithm, KeyUsage};
use twinkeep_crypto::{
    Call, Error, Failure, InvalidInput, KeyBackend as _, KeyHandle, Message, Verdict, limits,
};
use zeroize::Zeroizing;

use super::{Pkcs11Backend, invalid};
use crate::der::Hash;
use crate::wire::Operation;

impl Pkcs11Backend {
    pub(super) async fn signature(
        &self,
        call: Call,
        key: &KeyHandle,
        usage: KeyUsage,
        algorithm: Algorithm,
        message: Message<'_>,
    ) -> Result<Vec<u8>, Error> {
        self.admit(call, key, usage, algorithm)?;
        let made = self
            .operate(call, key, Operation::Sign(algorithm), self.input(algorithm, message)?)
            .await?;
        // An HMAC is as long as its key. A token that gives less must not make short ones valid.
        if key.template().spec.secret_bytes().is_some_and(|len| len != made.len()) {
            return Err(Failure::Library { operation: "HMAC" }.into());
        }
        Ok(made)
    }

    /// Compares here and not by `C_Verify`, of which nobody knows whether it takes constant time.
    pub(super) async fn compare_mac(
        &self,
        call: Call,
        key: &KeyHandle,
        algorithm: Algorithm,
        message: &[u8],
        mac: &[u8],
    ) -> Result<Verdict, Error> {
        let right = Zeroizing::new(self.mac(call, key, algorithm, message).await?);
        Ok(Verdict::of(right.ct_eq(mac).into()))
    }

    /// Returns what the HSM is given: the digest, where the algorithm signs one.
    fn input(&self, algorithm: Algorithm, message: Message<'_>) -> Result<Vec<u8>, Error> {
        match (message, Hash::of(algorithm).map(Hash::function)) {
            (Message::Raw(raw), hash) => {
                limits::check_message_within(
                    algorithm,
                    raw.len(),
                    self.capabilities.message_bytes_max,
                )?;
                Ok(hash.map_or_else(|| raw.to_vec(), |hash| digest(hash, raw).as_ref().to_vec()))
            }
            (Message::Digest(given), Some(hash)) if given.len() == hash.output_len() => {
                Ok(given.to_vec())
            }
            (Message::Digest(given), Some(hash)) => {
                let (len, algorithm, expected) =
                    (given.len(), algorithm.as_str(), hash.output_len());
                Err(InvalidInput::WrongLength { field: "digest", len, algorithm, expected }.into())
            }
            (Message::ExternalMu(_), _) => Err(Error::mu_needs_ml_dsa()),
            (Message::Digest(_), None) => Err(invalid(
                "message type",
                "DIGEST cannot be used with Ed25519; send the message itself",
            )),
        }
    }
}
