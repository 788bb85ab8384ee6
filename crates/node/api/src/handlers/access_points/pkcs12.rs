//! Writes the PKCS#12 file of a client key.

use std::error::Error;

use p12_keystore::{
    Certificate, EncryptionAlgorithm, KeyStore, KeyStoreEntry, MacAlgorithm, PrivateKey,
    PrivateKeyChain,
};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use time::OffsetDateTime;

/// Iterations of the key derivation from the password.
const ITERATIONS: u32 = 10_000;

/// Packs a PKCS#8 key with a self-signed certificate that is valid between two Unix times in
/// seconds.
///
/// The file uses Triple DES and HMAC-SHA-1, with the certificate first: Alibaba Cloud's Go SDK
/// reads no other form.
///
/// # Errors
/// When the key is not valid PKCS#8, or a time is out of range.
pub(super) fn pack(
    name: &str,
    pkcs8: &[u8],
    [not_before_s, not_after_s]: [u64; 2],
    password: &str,
) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = OffsetDateTime::from_unix_timestamp(not_before_s.try_into()?)?;
    params.not_after = OffsetDateTime::from_unix_timestamp(not_after_s.try_into()?)?;
    let certificate = Certificate::from_der(params.self_signed(&KeyPair::try_from(pkcs8)?)?.der())?;
    let chain = PrivateKeyChain::new(name, PrivateKey::from_der(pkcs8)?, [certificate]);
    let mut store = KeyStore::new();
    store.add_entry(name, KeyStoreEntry::PrivateKeyChain(chain));
    Ok(store
        .writer(password)
        .encryption_algorithm(EncryptionAlgorithm::PbeWithShaAnd3KeyTripleDesCbc)
        .encryption_iterations(ITERATIONS)
        .mac_algorithm(MacAlgorithm::HmacSha1)
        .mac_iterations(ITERATIONS)
        .write()?)
}
