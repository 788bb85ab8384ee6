//! Encrypt, Decrypt, ReEncrypt.

use bytes::Bytes;
use twinkeep_core::id::KeyVersionNumber;
use twinkeep_core::key::{Algorithm, KeyUsage};
use twinkeep_core::record::{KeyRecord, Origin};
use twinkeep_crypto::{Error as BackendError, Failure, Reply, transit};
use twinkeep_envelope::ciphertext::Header;
use twinkeep_envelope::{Context, text};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{PLAINTEXT_BYTES_MAX, Work};
use twinkeep_pipeline::parse::field::ContextFields;
use twinkeep_pipeline::parse::reference::KeyRef;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::parse::{checksum, field};
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized, EncryptMode, Handle, operation as op};
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::{Crypto, KeyRequest, PreparedKey, Target, Version, sizes};

/// A ciphertext and the other inputs of a decryption.
pub(super) struct Sealed<'a> {
    /// The field that names the key, for errors.
    pub(super) field: &'static str,
    /// May be empty where the ciphertext names its key.
    pub(super) key_id: &'a str,
    /// May be empty.
    pub(super) version_id: &'a str,
    /// May be 0.
    pub(super) version: u32,
    pub(super) derivation_context: &'a [u8],
    pub(super) ciphertext: &'a [u8],
    pub(super) context: Context<'a>,
    pub(super) algorithm: i32,
}

impl<'a> Sealed<'a> {
    fn key(&self) -> Result<KeyRef, CallError> {
        Ok(match self.key_id {
            "" => match header(self.ciphertext) {
                Ok(header) => header.key().into(),
                Err(invalid) => {
                    sizes::check_ciphertext(self.ciphertext)?;
                    return Err(invalid.into());
                }
            },
            named => field::key(self.field, named)?,
        })
    }

    /// Returns the ciphertext's version, and whether it must be in Vault's symmetric format.
    fn version_of(&self, key: &KeyRecord) -> Result<(Version<'a>, bool), CallError> {
        let named = KeyVersionNumber::new(self.version).ok();
        if !key.spec.makes_envelopes() {
            return Ok((named.map_or(Version::Id(self.version_id), Version::OfCiphertext), false));
        }
        match (header(self.ciphertext), named) {
            // Vault's random bytes can start like an envelope, but do not contain the key's id.
            (Ok(header), _) if header.key() == key.id => {
                let number =
                    header.version().ok().filter(|own| named.is_none_or(|named| named == *own));
                Ok((Version::OfCiphertext(number.ok_or(CallError::InvalidCiphertext)?), false))
            }
            (_, Some(number)) if key.lifecycle.transit.is_some() => {
                Ok((Version::OfCiphertext(number), true))
            }
            (Ok(_), _) => Err(CallError::InvalidCiphertext),
            (Err(invalid), _) => Err(invalid.into()),
        }
    }
}

impl Handle<op::Encrypt> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::EncryptRequest,
    ) -> Result<v1::EncryptResponse, CallError> {
        let context =
            field::long_context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        let verified = checksum::verify("plaintext", &request.plaintext, request.plaintext_crc32c)?;
        let verified_aad = checksum::verify("aad", &request.aad, request.aad_crc32c)?;
        let is_text = call.encrypt_mode() == EncryptMode::Text;
        let target = Target::new(&request.key_id, request.key_version, &request.derivation_context);
        let key = call.on_key_with(field::key("key_id", target.key_id)?, &context, false)?;
        sizes::check_encryption(
            &key,
            ContextFields::PLAIN,
            &request.plaintext,
            &request.aad,
            target.derivation_context,
        )?;
        let (ciphertext, ready) = self
            .seal_with(&key, target, request.algorithm, &request.plaintext, &context, is_text)
            .await?;
        let ciphertext_crc32c = checksum::of(&ciphertext);
        if call.encrypt_mode() == EncryptMode::TrialDecryption {
            check_decrypts(&ready, &ciphertext, &context, &request.plaintext).await?;
        }
        Ok(v1::EncryptResponse {
            ciphertext_crc32c,
            ciphertext: ciphertext.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            key_version: ready.version.number.get(),
            algorithm: ready.algorithm.to_wire(),
            verified_plaintext_crc32c: verified,
            verified_aad_crc32c: verified_aad,
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Handle<op::Decrypt> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DecryptRequest,
    ) -> Result<v1::DecryptResponse, CallError> {
        require_ciphertext(&request.ciphertext)?;
        let context =
            field::long_context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        let verified =
            checksum::verify("ciphertext", &request.ciphertext, request.ciphertext_crc32c)?;
        let verified_aad = checksum::verify("aad", &request.aad, request.aad_crc32c)?;
        let sealed = Sealed {
            field: "key_id",
            key_id: &request.key_id,
            version_id: &request.key_version_id,
            version: request.key_version,
            derivation_context: &request.derivation_context,
            ciphertext: &request.ciphertext,
            context,
            algorithm: request.algorithm,
        };
        let key = call.on_key_with(sealed.key()?, &sealed.context, true)?;
        sizes::check_decryption(
            key.resource(),
            ContextFields::PLAIN,
            sealed.ciphertext,
            &request.aad,
        )?;
        let (plaintext, ready) = self.open_with(&key, sealed).await?;
        Ok(v1::DecryptResponse {
            plaintext_crc32c: checksum::of(&plaintext),
            // Wiped when the last handle to these bytes is dropped.
            plaintext: Bytes::from_owner(plaintext),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            algorithm: ready.algorithm.to_wire(),
            verified_ciphertext_crc32c: verified,
            verified_aad_crc32c: verified_aad,
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Handle<op::ReEncrypt> for Crypto {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ReEncryptRequest,
    ) -> Result<v1::ReEncryptResponse, CallError> {
        require_ciphertext(&request.ciphertext)?;
        let context = field::long_context(
            ContextFields::SOURCE,
            &request.source_encryption_context,
            &request.source_aad,
        )?;
        let new_context = field::long_context(
            ContextFields::DESTINATION,
            &request.destination_encryption_context,
            &request.destination_aad,
        )?;
        let verified =
            checksum::verify("ciphertext", &request.ciphertext, request.ciphertext_crc32c)?;
        let destination = field::key("destination_key_id", &request.destination_key_id)?;
        let sealed = Sealed {
            field: "source_key_id",
            key_id: &request.source_key_id,
            version_id: &request.source_key_version_id,
            version: request.source_key_version,
            derivation_context: &request.source_derivation_context,
            ciphertext: &request.ciphertext,
            context,
            algorithm: request.source_algorithm,
        };
        // An older version may have been replaced because its material is known.
        let is_not_older = request.destination_key_version == 0
            || (1..=request.destination_key_version).contains(&request.source_key_version);
        let keeps_parameters = is_not_older
            && request.source_algorithm == request.destination_algorithm
            && request.source_derivation_context == request.destination_derivation_context;
        let [from, to] = call.on_re_encryption(
            (sealed.key(), &sealed.context),
            (destination, &new_context),
            keeps_parameters,
        )?;
        sizes::check_decryption(
            from.resource(),
            ContextFields::SOURCE,
            sealed.ciphertext,
            &request.source_aad,
        )?;
        let (plaintext, source) = self.open_with(&from, sealed).await?;
        let target = Target::new(
            &request.destination_key_id,
            request.destination_key_version,
            &request.destination_derivation_context,
        );
        sizes::check_encryption(
            &to,
            ContextFields::DESTINATION,
            &plaintext,
            &request.destination_aad,
            target.derivation_context,
        )?;
        let algorithm = request.destination_algorithm;
        let is_text = source.algorithm == Algorithm::SymmetricDefault
            && text::has_flag(&request.ciphertext)
            && header(&request.ciphertext).is_ok_and(|header| header.key() == source.version.key);
        let (ciphertext, destination) =
            self.seal_with(&to, target, algorithm, &plaintext, &new_context, is_text).await?;
        Ok(v1::ReEncryptResponse {
            ciphertext_crc32c: checksum::of(&ciphertext),
            ciphertext: ciphertext.into(),
            source_key_id: source.key_id(),
            source_key_version_id: source.version_id(),
            destination_key_id: destination.key_id(),
            destination_key_version_id: destination.version_id(),
            destination_key_version: destination.version.number.get(),
            verified_ciphertext_crc32c: verified,
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl Crypto {
    /// Encrypts. With `is_text`, the ciphertext gets the text flag if it has a header.
    pub(super) async fn seal(
        &self,
        call: &AdmittedCall,
        target: Target<'_>,
        algorithm: i32,
        plaintext: &[u8],
        context: &Context<'_>,
        is_text: bool,
    ) -> Result<(Vec<u8>, PreparedKey<'_>), CallError> {
        let key = call.on_key_with(field::key("key_id", target.key_id)?, context, false)?;
        self.seal_with(&key, target, algorithm, plaintext, context, is_text).await
    }

    async fn seal_with(
        &self,
        key: &Authorized<'_, Cached<KeyRecord>>,
        target: Target<'_>,
        algorithm: i32,
        plaintext: &[u8],
        context: &Context<'_>,
        is_text: bool,
    ) -> Result<(Vec<u8>, PreparedKey<'_>), CallError> {
        let usage = KeyUsage::EncryptDecrypt;
        let key_request = KeyRequest {
            usage,
            version: Version::for_output(target.version),
            algorithm,
            work: Work::Light,
        };
        let ready = self.ready(key, key_request).await?.select(usage, target.derivation_context)?;
        let text_context =
            (is_text && ready.algorithm == Algorithm::SymmetricDefault).then(|| context.for_text());
        let context = text_context.as_ref().unwrap_or(context);
        let (backend, handle, algorithm) = (&ready.backend, ready.handle(), ready.algorithm);
        let sealing = match key.call().take_randomness() {
            _ if plaintext.len() > PLAINTEXT_BYTES_MAX
                && sizes::takes_long_inputs(key.resource()) =>
            {
                Reply::ready(transit::encrypt_long(handle, algorithm, plaintext, context))
            }
            Some(randomness) => {
                backend.encrypt_with(ready.call, handle, algorithm, plaintext, context, randomness)
            }
            None => backend.encrypt(ready.call, handle, algorithm, plaintext, context),
        };
        let mut ciphertext = sealing.await?;
        if text_context.is_some() {
            text::set_flag(&mut ciphertext);
        }
        self.count(&ready)?;
        Ok((ciphertext, ready))
    }

    pub(super) async fn open(
        &self,
        call: &AdmittedCall,
        sealed: Sealed<'_>,
    ) -> Result<(Zeroizing<Vec<u8>>, PreparedKey<'_>), CallError> {
        let key = call.on_key_with(sealed.key()?, &sealed.context, true)?;
        self.open_with(&key, sealed).await
    }

    async fn open_with(
        &self,
        key: &Authorized<'_, Cached<KeyRecord>>,
        sealed: Sealed<'_>,
    ) -> Result<(Zeroizing<Vec<u8>>, PreparedKey<'_>), CallError> {
        let (version, is_vaults) = sealed.version_of(key.resource())?;
        let usage = KeyUsage::EncryptDecrypt;
        let key_request =
            KeyRequest { usage, version, algorithm: sealed.algorithm, work: Work::Private };
        let ready = self.ready(key, key_request).await?.select(usage, sealed.derivation_context)?;
        if !sealed.version_id.is_empty() && sealed.version_id != ready.version_id() {
            return Err(CallError::InvalidCiphertext);
        }
        let (handle, algorithm) = (ready.handle(), ready.algorithm);
        if is_vaults {
            handle.template().check(algorithm)?;
            let is_imported = ready.version.origin == Some(Origin::External);
            let transit = ready
                .transit
                .as_ref()
                .filter(|_| is_imported)
                .ok_or(CallError::InvalidCiphertext)?;
            let Sealed { ciphertext, context, derivation_context, .. } = sealed;
            return Ok((
                transit.decrypt_imported(ciphertext, &context, derivation_context)?,
                ready,
            ));
        }
        let unflagged = match algorithm {
            Algorithm::SymmetricDefault => text::without_flag(sealed.ciphertext),
            _ => None,
        };
        let (ciphertext, context) = match &unflagged {
            Some(unflagged) => (unflagged.as_slice(), sealed.context.for_text()),
            None => (sealed.ciphertext, sealed.context),
        };
        let plaintext = decrypt(&ready, ciphertext, &context).await?;
        Ok((plaintext, ready))
    }
}

fn decrypt<'a>(
    ready: &'a PreparedKey<'_>,
    ciphertext: &'a [u8],
    context: &'a Context<'a>,
) -> Reply<'a, Zeroizing<Vec<u8>>> {
    let (handle, algorithm) = (ready.handle(), ready.algorithm);
    if ciphertext.len() > PLAINTEXT_BYTES_MAX
        && ready.transit.is_some()
        && algorithm == Algorithm::SymmetricDefault
    {
        return Reply::ready(transit::decrypt_long(handle, algorithm, ciphertext, context));
    }
    ready.backend.decrypt(ready.call, handle, algorithm, ciphertext, context)
}

/// Fails with an internal error unless a new ciphertext decrypts to its plaintext.
async fn check_decrypts(
    ready: &PreparedKey<'_>,
    ciphertext: &[u8],
    context: &Context<'_>,
    plaintext: &[u8],
) -> Result<(), BackendError> {
    match decrypt(ready, ciphertext, context).await {
        Ok(decrypted) if decrypted.as_slice() == plaintext => Ok(()),
        Ok(_) | Err(BackendError::InvalidCiphertext) => Err(Failure::TrialDecryption.into()),
        Err(error) => Err(error),
    }
}

fn header(ciphertext: &[u8]) -> Result<Header, Invalid> {
    Header::parse(ciphertext).map_err(|error| Invalid::Text {
        field: "ciphertext",
        problem: format!(
            "{error}; send the unmodified bytes that Encrypt returned, and key_id if the key is \
             not of spec AES_256"
        ),
    })
}

pub(super) fn require_ciphertext(ciphertext: &[u8]) -> Result<(), CallError> {
    if ciphertext.is_empty() {
        let hint = "send the bytes that Encrypt returned";
        return Err(Invalid::Missing { field: "ciphertext", hint }.into());
    }
    Ok(())
}
