//! Encrypt, Decrypt, ReEncrypt.

use twinkeep_core::id::{KeyId, KeyVersionNumber};
use twinkeep_core::key::{Algorithm, KeyUsage};
use twinkeep_core::record::{KeyRecord, Origin};
use twinkeep_crypto::{Error as BackendError, Failure, Reply, transit};
use twinkeep_envelope::ciphertext::Header;
use twinkeep_envelope::{Context, text};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{PLAINTEXT_BYTES_MAX, Work};
use twinkeep_pipeline::message::wiped;
use twinkeep_pipeline::parse::field::ContextFields;
use twinkeep_pipeline::parse::reference::KeyRef;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::parse::{checksum, field};
use twinkeep_pipeline::{AdmittedCall, EncryptMode, Handle, operation as op};
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::single_key::{KeyName, Operands, SingleKey};
use super::{AuthorizedKey, Crypto, KeyRequest, PreparedKey, Target, Version, sizes};

/// A ciphertext, and the fields that select its key.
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
    pub(super) algorithm: i32,
}

impl<'a> Sealed<'a> {
    fn of(request: &'a v1::DecryptRequest) -> Self {
        Self {
            field: "key_id",
            key_id: &request.key_id,
            version_id: &request.key_version_id,
            version: request.key_version,
            derivation_context: &request.derivation_context,
            ciphertext: &request.ciphertext,
            algorithm: request.algorithm,
        }
    }

    fn key_request(&self, key: &KeyRecord) -> Result<KeyRequest<'a>, CallError> {
        let (usage, (version, _)) = (KeyUsage::EncryptDecrypt, self.version_of(key)?);
        Ok(KeyRequest { usage, version, algorithm: self.algorithm, work: Work::Private })
    }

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

impl SingleKey for op::Encrypt {
    const HAS_FIXED_PLAINTEXT: bool = true;

    fn validate(request: &v1::EncryptRequest) -> Result<Context<'_>, CallError> {
        let context =
            field::long_context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        checksum::verify("plaintext", &request.plaintext, request.plaintext_crc32c)?;
        checksum::verify("aad", &request.aad, request.aad_crc32c)?;
        Ok(context)
    }

    fn key_name(request: &v1::EncryptRequest) -> KeyName<'_> {
        KeyName::new(&request.key_id, &request.derivation_context)
    }

    fn key_request<'a>(
        request: &'a v1::EncryptRequest,
        key: &AuthorizedKey<'_>,
    ) -> Result<KeyRequest<'a>, CallError> {
        sizes::check_encryption(
            key,
            ContextFields::PLAIN,
            &request.plaintext,
            &request.aad,
            &request.derivation_context,
        )?;
        Ok(KeyRequest::for_encryption(request.key_version, request.algorithm))
    }

    async fn compute(
        request: &v1::EncryptRequest,
        operands: Operands<'_>,
    ) -> Result<v1::EncryptResponse, CallError> {
        let Operands { key, ready, context, .. } = operands;
        let mode = key.call().encrypt_mode();
        let ciphertext = encrypt(operands, &request.plaintext, mode == EncryptMode::Text).await?;
        let ciphertext_crc32c = checksum::of(&ciphertext);
        if mode == EncryptMode::TrialDecryption {
            check_decrypts(ready, &ciphertext, context, &request.plaintext).await?;
        }
        Ok(v1::EncryptResponse {
            ciphertext_crc32c,
            ciphertext: ciphertext.into(),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            key_version: ready.version.number.get(),
            algorithm: ready.algorithm.to_wire(),
            verified_plaintext_crc32c: request.plaintext_crc32c.is_some(),
            verified_aad_crc32c: request.aad_crc32c.is_some(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

impl SingleKey for op::Decrypt {
    const DECRYPTS: bool = true;

    fn validate(request: &v1::DecryptRequest) -> Result<Context<'_>, CallError> {
        require_ciphertext(&request.ciphertext)?;
        let context =
            field::long_context(ContextFields::PLAIN, &request.encryption_context, &request.aad)?;
        checksum::verify("ciphertext", &request.ciphertext, request.ciphertext_crc32c)?;
        checksum::verify("aad", &request.aad, request.aad_crc32c)?;
        Ok(context)
    }

    fn key_name(request: &v1::DecryptRequest) -> KeyName<'_> {
        let in_header = Header::parse(&request.ciphertext).ok().map(|header| header.key());
        let name = KeyName::new(&request.key_id, &request.derivation_context);
        KeyName { in_header, accepts_former: request.accept_former_key, ..name }
    }

    fn key(call: &AdmittedCall, request: &v1::DecryptRequest) -> Result<KeyRef, CallError> {
        match (Sealed::of(request).key()?, former_key(request)) {
            (KeyRef::Alias(alias), Some(key)) if call.had_alias(key, &alias)? => Ok(key.into()),
            (named, _) => Ok(named),
        }
    }

    fn key_request<'a>(
        request: &'a v1::DecryptRequest,
        key: &AuthorizedKey<'_>,
    ) -> Result<KeyRequest<'a>, CallError> {
        sizes::check_decryption(
            key.resource(),
            ContextFields::PLAIN,
            &request.ciphertext,
            &request.aad,
        )?;
        Sealed::of(request).key_request(key.resource()).map_err(|error| {
            let other = former_key(request).filter(|other| *other != key.resource().id);
            other.map_or(error, CallError::NotFormerKey)
        })
    }

    async fn compute(
        request: &v1::DecryptRequest,
        operands: Operands<'_>,
    ) -> Result<v1::DecryptResponse, CallError> {
        let Operands { key, ready, context, .. } = operands;
        let mut plaintext =
            open_sealed(key.resource(), ready, &Sealed::of(request), context).await?;
        Ok(v1::DecryptResponse {
            plaintext_crc32c: checksum::of(&plaintext),
            plaintext: wiped(std::mem::take(&mut *plaintext)),
            key_id: ready.key_id(),
            key_version_id: ready.version_id(),
            algorithm: ready.algorithm.to_wire(),
            verified_ciphertext_crc32c: request.ciphertext_crc32c.is_some(),
            verified_aad_crc32c: request.aad_crc32c.is_some(),
            state_age_ms: 0,
            state_index: 0,
        })
    }
}

/// Returns the key in a ciphertext's header, if the request accepts an alias's former keys.
fn former_key(request: &v1::DecryptRequest) -> Option<KeyId> {
    if !request.accept_former_key {
        return None;
    }
    Header::parse(&request.ciphertext).ok().map(|header| header.key())
}

/// Returns the derivation contexts of the source and the destination. The CLI sends one context for
/// both keys. If only one of them is derived, the context is meant for that key.
fn derivation_contexts<'a>(
    request: &'a v1::ReEncryptRequest,
    from: &AuthorizedKey<'_>,
    to: &AuthorizedKey<'_>,
) -> (&'a [u8], &'a [u8]) {
    let is_derived =
        |key: &AuthorizedKey<'_>| key.resource().lifecycle.transit.is_some_and(|it| it.derived);
    let source = &request.source_derivation_context[..];
    let destination = &request.destination_derivation_context[..];
    match (source == destination, is_derived(from), is_derived(to)) {
        (true, true, false) => (source, &[]),
        (true, false, true) => (&[], destination),
        _ => (source, destination),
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
            algorithm: request.source_algorithm,
        };
        // An older version may have been replaced because its material is known.
        let is_not_older = request.destination_key_version == 0
            || (1..=request.destination_key_version).contains(&request.source_key_version);
        let keeps_parameters = is_not_older
            && request.source_algorithm == request.destination_algorithm
            && request.source_derivation_context == request.destination_derivation_context;
        let [from, to] = call.on_re_encryption(
            (sealed.key(), &context),
            (destination, &new_context),
            keeps_parameters,
        )?;
        sizes::check_decryption(
            from.resource(),
            ContextFields::SOURCE,
            sealed.ciphertext,
            &request.source_aad,
        )?;
        let (source_derivation, destination_derivation) = derivation_contexts(request, &from, &to);
        let sealed = Sealed { derivation_context: source_derivation, ..sealed };
        let (plaintext, source) = self.open_with(&from, sealed, &context).await?;
        let target = Target::new(
            &request.destination_key_id,
            request.destination_key_version,
            destination_derivation,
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
        key: &AuthorizedKey<'_>,
        target: Target<'_>,
        algorithm: i32,
        plaintext: &[u8],
        context: &Context<'_>,
        is_text: bool,
    ) -> Result<(Vec<u8>, PreparedKey<'_>), CallError> {
        let usage = KeyUsage::EncryptDecrypt;
        let key_request = KeyRequest::for_encryption(target.version, algorithm);
        let ready =
            self.ready(key, key_request).await?.select(key, usage, target.derivation_context)?;
        let operands = Operands { crypto: self, key, ready: &ready, context, randomness: None };
        let ciphertext = encrypt(operands, plaintext, is_text).await?;
        Ok((ciphertext, ready))
    }

    pub(super) async fn open(
        &self,
        call: &AdmittedCall,
        sealed: Sealed<'_>,
        context: &Context<'_>,
    ) -> Result<(Zeroizing<Vec<u8>>, PreparedKey<'_>), CallError> {
        let key = call.on_key_with(sealed.key()?, context, true)?;
        self.open_with(&key, sealed, context).await
    }

    async fn open_with(
        &self,
        key: &AuthorizedKey<'_>,
        sealed: Sealed<'_>,
        context: &Context<'_>,
    ) -> Result<(Zeroizing<Vec<u8>>, PreparedKey<'_>), CallError> {
        let key_request = sealed.key_request(key.resource())?;
        let ready = self.ready(key, key_request).await?;
        let ready = ready.select(key, key_request.usage, sealed.derivation_context)?;
        let plaintext = open_sealed(key.resource(), &ready, &sealed, context).await?;
        Ok((plaintext, ready))
    }
}

async fn encrypt(
    operands: Operands<'_>,
    plaintext: &[u8],
    is_text: bool,
) -> Result<Vec<u8>, CallError> {
    let Operands { crypto, key, ready, context, randomness } = operands;
    let text_context =
        (is_text && ready.algorithm == Algorithm::SymmetricDefault).then(|| context.for_text());
    let context = text_context.as_ref().unwrap_or(context);
    let (backend, handle, algorithm) = (&ready.backend, ready.handle(), ready.algorithm);
    let sealing = match randomness.or_else(|| key.call().take_randomness()) {
        _ if plaintext.len() > PLAINTEXT_BYTES_MAX && sizes::takes_long_inputs(key.resource()) => {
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
    crypto.count(ready)?;
    Ok(ciphertext)
}

async fn open_sealed(
    key: &KeyRecord,
    ready: &PreparedKey<'_>,
    sealed: &Sealed<'_>,
    context: &Context<'_>,
) -> Result<Zeroizing<Vec<u8>>, CallError> {
    let (_, is_vaults) = sealed.version_of(key)?;
    if !sealed.version_id.is_empty() && sealed.version_id != ready.version_id() {
        return Err(CallError::InvalidCiphertext);
    }
    let (handle, algorithm) = (ready.handle(), ready.algorithm);
    if is_vaults {
        handle.template().check(algorithm)?;
        let is_imported = ready.version.origin == Some(Origin::External);
        let transit =
            ready.transit.as_ref().filter(|_| is_imported).ok_or(CallError::InvalidCiphertext)?;
        return Ok(transit.decrypt_imported(
            sealed.ciphertext,
            context,
            sealed.derivation_context,
        )?);
    }
    let unflagged = match algorithm {
        Algorithm::SymmetricDefault => text::without_flag(sealed.ciphertext),
        _ => None,
    };
    let text_context = unflagged.is_some().then(|| context.for_text());
    let ciphertext = unflagged.as_deref().unwrap_or(sealed.ciphertext);
    let plaintext = decrypt(ready, ciphertext, text_context.as_ref().unwrap_or(context)).await?;
    Ok(plaintext)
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
