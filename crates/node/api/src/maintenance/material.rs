//! Ids and sealed records for new key material.

use twinkeep_core::arn::KeyUuid;
use twinkeep_core::id::{KeyId, KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::{KeySpec, KeyUsage};
use twinkeep_core::record::{InstanceKind, InstanceRecord, SealedRecord};
use twinkeep_core::transit::Transit;
use twinkeep_crypto::{Call, Generated, KeyTemplate, Material, random, transit};
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::Ports;

/// Describes the first version of a key with new random ids.
pub(crate) fn new_template(spec: KeySpec, usage: KeyUsage) -> Result<KeyTemplate, CallError> {
    // With the bits of a UUID, so that the key is found by its ARN without a scan.
    let key_id = KeyUuid::of(KeyId::from_bytes(random_id()?)).to_key_id();
    let version_id = KeyVersionId::from_random(random_id()?);
    Ok(KeyTemplate { key_id, version: KeyVersionNumber::FIRST, version_id, spec, usage })
}

/// Generates the material of a software key's version.
pub(crate) async fn generate_software(
    ports: &Ports,
    call: Call,
    template: &KeyTemplate,
    settings: Option<Transit>,
) -> Result<Generated, CallError> {
    let backend = &*ports.backends.software;
    Ok(if let Some(settings) = settings {
        transit::generate(backend, call, template, settings).await?
    } else {
        backend.generate(call, template).await?
    })
}

/// Seals the stored form of a key version. The identification of an HSM key is not secret, and is
/// sealed for integrity.
pub(crate) fn seal_generated(
    ports: &Ports,
    instance: &InstanceRecord,
    template: &KeyTemplate,
    material: Material,
) -> Result<SealedRecord, CallError> {
    let bytes = match (instance.kind, material) {
        (InstanceKind::Software | InstanceKind::External, Material::Sealable(secret)) => secret,
        (InstanceKind::Hardware, Material::Kept(check_value)) => SecretBytes::from_vec(check_value),
        _ => return Err(CallError::Missing(format!("the material of {}", template.key_id))),
    };
    let place = (&template.key_id, template.version);
    Ok(ports.custody.seal_material(&*ports.control.view(), instance, place, &bytes)?)
}

/// Generates the random bytes of an id.
pub fn random_id() -> Result<[u8; 16], CallError> {
    let mut bytes = [0; 16];
    random::fill(&mut bytes)?;
    Ok(bytes)
}
