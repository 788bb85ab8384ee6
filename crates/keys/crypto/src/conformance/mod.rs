//! The tests that every backend has to pass, written once against [`KeyBackend`].
//!
//! A backend's crate makes one [`Subject`] and names its maker:
//!
//! ```text
//! async fn subject() -> &'static Subject { … }
//! twinkeep_crypto::conformance_tests!(subject);
//! ```
//!
//! Each case claims one line of the contract in [`crate::backend`]. What a backend does not offer
//! is left out; what it offers is tried for every spec, usage and algorithm of its
//! [`Capabilities`].
//!
//! [`Capabilities`]: crate::Capabilities

mod contract;
mod encryption;
mod macs;
mod material;
mod shared_secrets;
mod signatures;

use std::time::Duration;

use twinkeep_core::id::{KeyId, KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};

pub use self::contract::*;
pub use self::encryption::*;
pub use self::macs::*;
pub use self::material::*;
pub use self::shared_secrets::*;
pub use self::signatures::*;
use crate::backend::{Call, KeyBackend, KeyHandle, KeyTemplate, PublicKey};
use crate::{Peer, random};

/// A backend under test, with two keys of every kind that it offers.
pub struct Subject {
    backend: Box<dyn KeyBackend>,
    keys: Vec<TestKey>,
}

/// A key made for the test.
pub struct TestKey {
    handle: KeyHandle,
    public: Option<PublicKey>,
}

impl TestKey {
    fn template(&self) -> &KeyTemplate {
        self.handle.template()
    }

    fn as_peer(&self) -> Peer {
        Peer::parse(self.public.as_ref().expect("a key pair").as_der()).expect("a NIST curve")
    }

    fn algorithms(&self) -> &'static [Algorithm] {
        self.template().spec.algorithms(self.template().usage)
    }
}

impl Subject {
    /// Makes the keys, which takes seconds where there is RSA.
    pub async fn new(backend: impl KeyBackend + 'static) -> Self {
        let mut subject = Self { backend: Box::new(backend), keys: Vec::new() };
        for kind in subject.backend.capabilities().keys.clone() {
            for _ in 0..2 {
                let key = subject.make(&template(kind.spec, kind.usage)).await;
                subject.keys.push(key);
            }
        }
        assert!(
            !subject.keys.is_empty(),
            "a backend that offers no key at all has nothing to test"
        );
        subject
    }

    async fn make(&self, template: &KeyTemplate) -> TestKey {
        let generated = self.backend.generate(soon(), template).await.expect("a key it offers");
        let handle = self.backend.open(soon(), template, generated.material).await;
        TestKey { handle: handle.expect("its own material"), public: generated.public_key }
    }

    /// Two different keys of each kind for which there is a usage like this. CBC and ECB are left
    /// out: they promise neither to notice damage nor to take a context.
    fn pairs(&self, usage: KeyUsage) -> impl Iterator<Item = (&TestKey, &TestKey)> {
        let pairs = self.keys.as_chunks().0.iter().map(|[one, other]| (one, other));
        pairs.filter(move |(key, _)| {
            key.template().usage == usage && !key.algorithms().contains(&Algorithm::AesEcb)
        })
    }
}

/// A template of a key that nobody has.
fn template(spec: KeySpec, usage: KeyUsage) -> KeyTemplate {
    let mut id = [0; 32];
    random::fill(&mut id).expect("the operating system gives random bytes");
    let (key, version) = id.split_at(16);
    KeyTemplate {
        key_id: KeyId::from_bytes(key.try_into().expect("half of 32 bytes")),
        version: KeyVersionNumber::FIRST,
        version_id: KeyVersionId::from_random(version.try_into().expect("half of 32 bytes")),
        spec,
        usage,
    }
}

/// Long enough for the slowest generation on a busy machine.
fn soon() -> Call {
    Call::within(Duration::from_secs(120))
}

/// Makes a test that runs every case for a function `async fn() -> &'static Subject`.
///
/// nextest starts a process for each test, so separate tests would each generate all RSA keys
/// again.
#[macro_export]
macro_rules! conformance_tests {
    ($subject:path) => {
        $crate::conformance_tests! { $subject:
            probe_does_an_operation
            spent_deadline_is_refused_before_any_work
            algorithm_of_another_key_is_unsupported
            usage_that_a_spec_does_not_have_is_unsupported
            handle_of_another_backend_is_refused
            one_handle_serves_many_calls_at_once
            destroying_twice_is_no_error
            ciphertext_decrypts_to_its_plaintext
            equal_plaintexts_have_different_ciphertexts
            ciphertext_that_does_not_fit_gives_one_error
            plaintext_at_the_limit_passes_and_one_byte_more_names_the_hint
            asymmetric_keys_take_no_context
            data_key_decrypts_to_itself
            signature_verifies_raw_and_as_digest
            signature_that_does_not_fit_is_invalid_and_no_error
            message_at_the_limit_passes_and_one_byte_more_names_the_hint
            digest_of_wrong_length_is_refused_by_name
            ed25519_takes_no_digest
            only_ml_dsa_takes_external_mu
            ecdh_agrees_with_the_peer_and_keeps_leading_zeros
            ecdh_needs_an_agreement_key_on_the_curve_of_the_peer
            decapsulation_rejects_implicitly
            mac_verifies_and_has_full_length
            mac_that_does_not_fit_is_invalid_and_no_error
            material_serves_again_after_it_was_stored
            public_key_is_the_same_every_time_asked
            symmetric_key_has_no_public_key
            material_of_wrong_kind_is_refused
        }
    };
    ($subject:path: $($case:ident)+) => {
        #[tokio::test]
        async fn backend_passes_every_conformance_case() {
            let subject = $subject().await;
            $(
                println!("case {}", stringify!($case));
                Box::pin($crate::conformance::$case(subject)).await;
            )+
        }
    };
}
