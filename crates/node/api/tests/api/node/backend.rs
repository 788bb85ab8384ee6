//! The software backend, with a switch that corrupts its ciphertexts.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use twinkeep_core::key::{Algorithm, KeySpec};
use twinkeep_crypto::{
    Call, Capabilities, Encapsulated, Generated, Health, KeyBackend, KeyHandle, KeyTemplate,
    Material, Message, Peer, PublicKey, Reply, SharedSecret, SoftwareBackend, Verdict,
};
use twinkeep_envelope::{Context, SecretBytes};
use twinkeep_pipeline::deadline;
use zeroize::Zeroizing;

use crate::time::{ClockHold, is_paused};

pub(crate) struct TestBackend {
    software: SoftwareBackend,
    is_clock_paused: bool,
    /// While this is set, the last bit of each ciphertext is flipped.
    pub(crate) corrupts: AtomicBool,
    /// If set, each new RSA-2048 key is this PKCS#8 key, which saves the time to generate one.
    pub(crate) rsa_key: OnceLock<Vec<u8>>,
}

impl TestBackend {
    pub(super) fn new() -> Self {
        let software = SoftwareBackend::with_niceness(0).unwrap();
        Self {
            software,
            is_clock_paused: is_paused(),
            corrupts: AtomicBool::new(false),
            rsa_key: OnceLock::new(),
        }
    }

    /// Runs an operation of the software backend, which has its own threads and reads the real
    /// clock. On a paused clock, the operation takes no time.
    fn run<'a, T: Send + Unpin + 'a>(
        &self,
        call: Call,
        operation: impl FnOnce(Call) -> Reply<'a, T>,
    ) -> Reply<'a, T> {
        if !self.is_clock_paused {
            return operation(call);
        }
        let (paused_now, real_now) = (deadline::now(), Instant::now());
        let is_late = call.deadline() <= paused_now;
        let until = if is_late { real_now } else { real_now.max(paused_now) + Call::BUDGET_MAX };
        match operation(Call::until(until).of(call.caller())).now() {
            Ok(result) => Reply::ready(result),
            Err(reply) => Reply::later(async move {
                let _hold = ClockHold::new();
                reply.await
            }),
        }
    }
}

macro_rules! forward {
    (
        $lifetime:lifetime;
        $($method:ident($($name:ident: $type:ty),* $(,)?) -> $output:ty;)*
    ) => {$(
        fn $method<$lifetime>(
            &$lifetime self,
            call: Call,
            $($name: $type),*
        ) -> Reply<$lifetime, $output> {
            self.run(call, |call| self.software.$method(call, $($name),*))
        }
    )*};
}

impl KeyBackend for TestBackend {
    fn capabilities(&self) -> &Capabilities {
        self.software.capabilities()
    }

    fn probe(&self, call: Call) -> Reply<'_, Health> {
        self.run(call, |call| self.software.probe(call))
    }

    fn generate<'a>(&'a self, call: Call, template: &'a KeyTemplate) -> Reply<'a, Generated> {
        self.run(call, |call| {
            match self.rsa_key.get().filter(|_| template.spec == KeySpec::Rsa2048) {
                Some(key) => self.software.import(call, template, SecretBytes::copy_of(key)),
                None => self.software.generate(call, template),
            }
        })
    }

    fn encrypt<'a>(
        &'a self,
        call: Call,
        key: &'a KeyHandle,
        algorithm: Algorithm,
        plaintext: &'a [u8],
        context: &'a Context<'a>,
    ) -> Reply<'a, Vec<u8>> {
        let reply =
            self.run(call, |call| self.software.encrypt(call, key, algorithm, plaintext, context));
        if !self.corrupts.load(Ordering::Relaxed) {
            return reply;
        }
        Reply::later(async move {
            reply.await.map(|mut ciphertext| {
                *ciphertext.last_mut().unwrap() ^= 1;
                ciphertext
            })
        })
    }

    forward! {
        'a;
        import(template: &'a KeyTemplate, material: SecretBytes) -> Generated;
        open(template: &'a KeyTemplate, material: Material) -> KeyHandle;
        decrypt(
            key: &'a KeyHandle,
            algorithm: Algorithm,
            ciphertext: &'a [u8],
            context: &'a Context<'a>,
        ) -> Zeroizing<Vec<u8>>;
        sign(key: &'a KeyHandle, algorithm: Algorithm, message: Message<'a>) -> Vec<u8>;
        verify(
            key: &'a KeyHandle,
            algorithm: Algorithm,
            message: Message<'a>,
            signature: &'a [u8],
        ) -> Verdict;
        mac(key: &'a KeyHandle, algorithm: Algorithm, message: &'a [u8]) -> Vec<u8>;
        verify_mac(
            key: &'a KeyHandle,
            algorithm: Algorithm,
            message: &'a [u8],
            mac: &'a [u8],
        ) -> Verdict;
        derive_shared_secret(
            key: &'a KeyHandle,
            algorithm: Algorithm,
            peer: &'a Peer,
        ) -> SharedSecret;
        encapsulate(key: &'a KeyHandle, algorithm: Algorithm) -> Encapsulated;
        decapsulate(key: &'a KeyHandle, algorithm: Algorithm, ciphertext: &'a [u8]) -> SharedSecret;
        public_key(key: &'a KeyHandle) -> PublicKey;
        destroy(template: &'a KeyTemplate) -> ();
    }
}
