//! Shared secrets: ECDH and ML-KEM.

use twinkeep_core::key::{Algorithm, KeyUsage};

use super::{Subject, soon};
use crate::backend::{Error, InvalidInput};

/// The backend agrees with an independent party, also when the secret starts with a zero byte.
pub async fn ecdh_agrees_with_the_peer_and_keeps_leading_zeros(subject: &Subject) {
    for (key, _) in subject.pairs(KeyUsage::KeyAgreement) {
        let own = key.as_peer();
        for starts_with_zero in [false, true] {
            let (peer, expected) = std::iter::repeat_with(|| own.challenge().expect("a new key"))
                .find(|(_, secret)| (secret[0] == 0) == starts_with_zero)
                .expect("an endless iterator");
            let derived =
                subject.backend.derive_shared_secret(soon(), &key.handle, Algorithm::Ecdh, &peer);
            assert_eq!(derived.await.expect("an ECDH key"), expected, "{}", key.template().spec);
        }
    }
}

/// A peer on another curve is refused, and so is a key of another usage on the same curve.
pub async fn ecdh_needs_an_agreement_key_on_the_curve_of_the_peer(subject: &Subject) {
    for (other, _) in subject.pairs(KeyUsage::KeyAgreement) {
        let peer = other.as_peer();
        for key in &subject.keys {
            let derived = subject
                .backend
                .derive_shared_secret(soon(), &key.handle, key.algorithms()[0], &peer)
                .await;
            if key.template().usage != KeyUsage::KeyAgreement {
                assert!(matches!(derived, Err(Error::Unsupported { .. })));
            } else if key.template().spec != other.template().spec {
                assert!(matches!(derived, Err(Error::InvalidInput(_))));
            }
        }
    }
}

/// Another key gives an unrelated secret. Only a wrong length is an error.
pub async fn decapsulation_rejects_implicitly(subject: &Subject) {
    let (backend, algorithm) = (&subject.backend, Algorithm::MlKem);
    for (key, other) in subject.pairs(KeyUsage::EncapsulateDecapsulate) {
        let sent = backend.encapsulate(soon(), &key.handle, algorithm).await.expect("a KEM key");
        let unrelated = backend.decapsulate(soon(), &other.handle, algorithm, &sent.ciphertext);
        assert_ne!(unrelated.await.expect("the right length"), sent.shared_secret);
        let short =
            backend.decapsulate(soon(), &key.handle, algorithm, &sent.ciphertext[1..]).await;
        assert!(matches!(short, Err(Error::InvalidInput(InvalidInput::WrongLength { .. }))));
    }
}
