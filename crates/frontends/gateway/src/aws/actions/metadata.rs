//! Reads a key, and writes it as `KeyMetadata`.

use serde_json::{Value, json};
use twinkeep_core::arn::{Account, KeyUuid};
use twinkeep_proto::v1::{self, KeySpec, KeyState, KeyUsage, Origin};

use super::values::{self, LEGACY_SPECS, SPECS, USAGES, material_id, name_of, time};
use super::{Code, Error, Session};

/// Describes a key. As at AWS, a destroyed key does not exist.
pub(super) async fn load(
    session: &Session<'_>,
    key_id: String,
) -> Result<(v1::Key, v1::DescribeKeyResponse), Error> {
    let mut out = rpc!(session, DescribeKeyRequest { key_id })?;
    let key = out.key.take().filter(|key| key.state() != KeyState::Destroyed);
    Ok((key.ok_or_else(|| Code::NOT_FOUND.with("the key was deleted"))?, out))
}

/// For changes that the RPC accepts in this state, and AWS does not.
pub(super) fn refuse_pending_deletion(key: &v1::Key) -> Result<(), Error> {
    match key.state() {
        KeyState::PendingDeletion => Err(Code::STATE.with(Error::PENDING_DELETION)),
        _ => Ok(()),
    }
}

pub(super) fn uuid(key_id: &str) -> String {
    key_id.parse().map(|id| KeyUuid::of(id).to_string()).unwrap_or_default()
}

pub(super) fn account(instance_id: &str) -> Account {
    Account::of(instance_id.parse().expect("responses have valid ids"))
}

pub(super) fn origin(key: &v1::Key) -> Origin {
    key.primary_version.as_ref().map_or(Origin::Unspecified, v1::KeyVersion::origin)
}

fn origin_name(key: &v1::Key) -> &'static str {
    match origin(key) {
        Origin::External => "EXTERNAL",
        Origin::KeyManager => "EXTERNAL_KEY_STORE",
        _ => "AWS_KMS",
    }
}

/// Tells whether AWS would call the spec `SYMMETRIC_DEFAULT`.
pub(super) fn is_symmetric(spec: KeySpec) -> bool {
    matches!(spec, KeySpec::Aes128 | KeySpec::Aes192 | KeySpec::Aes256)
}

/// Tells whether AWS would rotate the key, and give its versions material ids.
pub(super) fn has_rotations(key: &v1::Key) -> bool {
    is_symmetric(key.spec()) && origin(key) != Origin::KeyManager
}

/// Returns the material of each version of an imported key.
pub(super) fn imported_materials(key: &v1::Key) -> Vec<v1::ImportedMaterial> {
    let only = key.primary_version.iter().filter(|version| {
        version.origin() == Origin::External && key.imported_materials.is_empty()
    });
    let only = only.map(|version| v1::ImportedMaterial {
        version_id: version.version_id.clone(),
        number: version.number,
        expires_unix_ms: key.material_expires_unix_ms,
        deleted: key.state() == KeyState::PendingImport,
    });
    only.chain(key.imported_materials.iter().cloned()).collect()
}

/// As at AWS, the id exists from the first import on, also while its material is deleted.
fn current_material(session: &Session<'_>, key: &v1::Key) -> Option<String> {
    let version = key.primary_version.as_ref().filter(|_| has_rotations(key))?;
    // This node may not have applied the creation of a new key yet.
    let is_empty = session.operations().directory().awaits_first_import(&key.key_id);
    let is_empty = is_empty.unwrap_or(key.state() == KeyState::PendingImport);
    (!is_empty).then(|| material_id(&version.version_id))
}

pub(super) fn expiration_model(expires_unix_ms: u64) -> &'static str {
    if expires_unix_ms == 0 { "KEY_MATERIAL_DOES_NOT_EXPIRE" } else { "KEY_MATERIAL_EXPIRES" }
}

/// Adds a key's spec, usage and algorithms, as far as AWS has names for them.
pub(super) fn with_capabilities(
    mut reply: Value,
    spec: KeySpec,
    usage: KeyUsage,
    algorithms: &[i32],
) -> Value {
    let spec = i32::from(if is_symmetric(spec) { KeySpec::Aes256 } else { spec });
    reply["KeySpec"] = name_of(SPECS, spec).into();
    reply["CustomerMasterKeySpec"] = name_of(LEGACY_SPECS, spec).into();
    reply["KeyUsage"] = name_of(USAGES, usage.into()).into();
    let (member, names) = match usage {
        KeyUsage::SignVerify => ("SigningAlgorithms", values::SIGNING),
        KeyUsage::GenerateVerifyMac => ("MacAlgorithms", values::MAC),
        KeyUsage::KeyAgreement => ("KeyAgreementAlgorithms", values::AGREEMENT),
        KeyUsage::EncapsulateDecapsulate => ("EncapsulationAlgorithms", values::ENCAPSULATION),
        _ => ("EncryptionAlgorithms", values::ENCRYPTION),
    };
    let offered = names.iter().filter(|(_, algorithm)| algorithms.contains(&i32::from(*algorithm)));
    reply[member] = offered.map(|(name, _)| *name).collect();
    reply
}

pub(super) fn key_metadata(session: &Session<'_>, key: &v1::Key) -> Value {
    let state = match key.state() {
        KeyState::Enabled => "Enabled",
        KeyState::Disabled => "Disabled",
        KeyState::PendingDeletion => "PendingDeletion",
        KeyState::PendingImport => "PendingImport",
        KeyState::Destroyed | KeyState::Unspecified => "Unavailable",
    };
    let external = (!key.external_key_id.is_empty()).then(|| json!({"Id": key.external_key_id}));
    let expires_ms = (origin(key) == Origin::External && key.state() != KeyState::PendingImport)
        .then_some(key.material_expires_unix_ms);
    let metadata = json!({
        "AWSAccountId": account(&key.instance_id).to_string(),
        "KeyId": uuid(&key.key_id),
        "Arn": key.aws_arn,
        "CreationDate": time(key.created_unix_ms),
        "Enabled": key.state() == KeyState::Enabled,
        "Description": key.description,
        "KeyState": state,
        "DeletionDate": time(key.deletion_unix_ms),
        "ValidTo": expires_ms.and_then(time),
        "Origin": origin_name(key),
        "ExpirationModel": expires_ms.map(expiration_model),
        "KeyManager": "CUSTOMER",
        "MultiRegion": false,
        "XksKeyConfiguration": external,
        "CurrentKeyMaterialId": current_material(session, key),
    });
    json!({"KeyMetadata": with_capabilities(metadata, key.spec(), key.usage(), &key.algorithms)})
}
