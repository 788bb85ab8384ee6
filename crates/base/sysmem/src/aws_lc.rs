//! Post-quantum operations that aws-lc implements and `aws-lc-rs` does not wrap (ADR 70).
//!
//! Each function takes and returns bytes, so no pointer outlives a call. aws-lc wipes what it
//! frees. The tests are the published vectors in `twinkeep-crypto`.

#![expect(unsafe_code, reason = "calls aws-lc's C API")]

use std::ptr::{self, NonNull};

use aws_lc_sys as sys;
use zeroize::Zeroizing;

/// Length of ML-DSA's message representative μ, in bytes.
pub const MU_BYTES: usize = 64;
/// The longest output: an expanded ML-DSA-87 private key.
const OUTPUT_BYTES_MAX: usize = 4896;

/// Signs μ with an ML-DSA private key in PKCS#8. Returns `None` if the library fails.
#[must_use]
pub fn sign_mu(pkcs8: &[u8], mu: &[u8; MU_BYTES]) -> Option<Vec<u8>> {
    let context = Key::private(pkcs8)?.context()?;
    let (mut signature, mut len) = (vec![0; OUTPUT_BYTES_MAX], OUTPUT_BYTES_MAX);
    let (raw, out) = (context.0.as_ptr(), signature.as_mut_ptr());
    // SAFETY: `context` is live and not shared. The library reads `MU_BYTES` from `mu`, and writes
    // at most `len` bytes to `out`.
    let signed = unsafe {
        sys::EVP_PKEY_sign_init(raw) == 1
            && sys::EVP_PKEY_sign(raw, out, &raw mut len, mu.as_ptr(), MU_BYTES) == 1
    };
    signature.truncate(len);
    signed.then_some(signature)
}

/// Tells whether a signature of μ is valid for an ML-DSA `SubjectPublicKeyInfo`. Returns `None` if
/// the key cannot be loaded.
#[must_use]
pub fn verify_mu(spki: &[u8], mu: &[u8; MU_BYTES], signature: &[u8]) -> Option<bool> {
    let context = Key::public(spki)?.context()?;
    let (raw, len) = (context.0.as_ptr(), signature.len());
    // SAFETY: `context` is live and not shared, and each buffer is passed with its own length.
    unsafe {
        (sys::EVP_PKEY_verify_init(raw) == 1)
            .then(|| sys::EVP_PKEY_verify(raw, signature.as_ptr(), len, mu.as_ptr(), MU_BYTES) == 1)
    }
}

/// Expands an ML-DSA or ML-KEM seed in PKCS#8 to the private key encoding of FIPS 204 or FIPS 203.
#[must_use]
pub fn expand_seed(pkcs8: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let key = Key::private(pkcs8)?;
    let (mut expanded, mut len) = (Zeroizing::new(vec![0; OUTPUT_BYTES_MAX]), OUTPUT_BYTES_MAX);
    // SAFETY: `key` is live, and the library writes at most `len` bytes.
    let status = unsafe {
        sys::EVP_PKEY_get_raw_private_key(key.0.as_ptr(), expanded.as_mut_ptr(), &raw mut len)
    };
    expanded.truncate(len);
    (status == 1).then_some(expanded)
}

/// Owns one reference to a key.
struct Key(NonNull<sys::EVP_PKEY>);

/// Owns the state of one operation.
struct Context(NonNull<sys::EVP_PKEY_CTX>);

impl Key {
    fn private(der: &[u8]) -> Option<Self> {
        sys::init();
        let mut input = sys::CBS { data: der.as_ptr(), len: der.len() };
        // SAFETY: `input` describes `der`, and the new key does not borrow from it.
        NonNull::new(unsafe { sys::EVP_parse_private_key(&raw mut input) }).map(Self)
    }

    fn public(der: &[u8]) -> Option<Self> {
        sys::init();
        let mut input = sys::CBS { data: der.as_ptr(), len: der.len() };
        // SAFETY: `input` describes `der`, and the new key does not borrow from it.
        NonNull::new(unsafe { sys::EVP_parse_public_key(&raw mut input) }).map(Self)
    }

    fn context(&self) -> Option<Context> {
        // SAFETY: the key is live, and the context takes its own reference to it.
        NonNull::new(unsafe { sys::EVP_PKEY_CTX_new(self.0.as_ptr(), ptr::null_mut()) })
            .map(Context)
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        // SAFETY: this value owns the reference, and releases it once.
        unsafe { sys::EVP_PKEY_free(self.0.as_ptr()) }
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: this value owns the context, and frees it once.
        unsafe { sys::EVP_PKEY_CTX_free(self.0.as_ptr()) }
    }
}
