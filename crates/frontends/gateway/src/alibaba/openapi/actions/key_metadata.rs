//! A key in Alibaba's terms.

use serde_json::{Value, json};
use twinkeep_proto::v1::{self, KeySpec, KeyState, KeyUsage, Origin};

use super::values::time;
use super::{Code, Error, Property, Session};

pub(super) const DAY_S: u64 = 86_400;
pub(super) const SPECS: &[(&str, KeySpec)] = &[
    ("Aliyun_AES_256", KeySpec::Aes256),
    ("Aliyun_AES_192", KeySpec::Aes192),
    ("Aliyun_AES_128", KeySpec::Aes128),
    ("RSA_2048", KeySpec::Rsa2048),
    ("RSA_3072", KeySpec::Rsa3072),
    ("RSA_4096", KeySpec::Rsa4096),
    ("EC_P256", KeySpec::EcP256),
    ("EC_P256K", KeySpec::EcP256k1),
    ("HMAC_224", KeySpec::Hmac224),
    ("HMAC_256", KeySpec::Hmac256),
    ("HMAC_384", KeySpec::Hmac384),
    ("HMAC_512", KeySpec::Hmac512),
];
pub(super) const USAGES: &[(&str, KeyUsage)] = &[
    ("ENCRYPT/DECRYPT", KeyUsage::EncryptDecrypt),
    ("SIGN/VERIFY", KeyUsage::SignVerify),
    ("GENERATE/VERIFY_MAC", KeyUsage::GenerateVerifyMac),
];
pub(super) const FILTERS: &[Property<v1::Key>] = &[
    ("KeyId", |key, value| key.key_id == value),
    ("KeyState", |key, value| state(key) == value),
    ("KeySpec", |key, value| spec(key) == value),
    ("KeyUsage", |key, value| usage(key) == value),
    ("CreatorType", |_, value| value == "User"),
    ("DKMSInstanceId", |key, value| key.instance_id == value),
    ("AliasName", |key, value| key.aliases.iter().any(|alias| alias == value)),
    ("TagKey", |key, value| key.tags.iter().any(|tag| tag.key == value)),
    ("TagValue", |key, value| key.tags.iter().any(|tag| tag.value == value)),
];

/// Specs that Alibaba lacks keep their own names.
fn spec(key: &v1::Key) -> &'static str {
    let known = SPECS.iter().find(|(_, spec)| *spec == key.spec());
    known.map_or(key.spec().as_str_name().trim_start_matches("KEY_SPEC_"), |(name, _)| name)
}

/// Usages that Alibaba lacks keep their own names.
fn usage(key: &v1::Key) -> &'static str {
    let known = USAGES.iter().find(|(_, usage)| *usage == key.usage());
    known.map_or(key.usage().as_str_name().trim_start_matches("KEY_USAGE_"), |(name, _)| name)
}

fn state(key: &v1::Key) -> &'static str {
    match key.state() {
        KeyState::Enabled => "Enabled",
        KeyState::PendingDeletion => "PendingDeletion",
        KeyState::PendingImport => "PendingImport",
        KeyState::Disabled | KeyState::Destroyed | KeyState::Unspecified => "Disabled",
    }
}

/// Returns a key and its versions. At Alibaba, a destroyed key does not exist.
pub(super) async fn load(
    session: &Session<'_>,
    key_id: String,
) -> Result<(v1::Key, Vec<v1::KeyVersion>), Error> {
    let out = rpc!(session, DescribeKeyRequest { key_id })?;
    let key = out.key.filter(|key| key.state() != KeyState::Destroyed);
    Ok((key.ok_or_else(|| Code::NO_KEY.with("the key is destroyed"))?, out.versions))
}

pub(super) async fn protection_level(
    session: &Session<'_>,
    instance_id: String,
) -> Result<&'static str, Error> {
    let instance =
        rpc!(session, DescribeInstanceRequest { instance_id })?.instance.unwrap_or_default();
    Ok(if instance.r#type() == v1::InstanceType::Hardware { "HSM" } else { "SOFTWARE" })
}

pub(super) async fn show(session: &Session<'_>, key: &v1::Key) -> Value {
    let primary = key.primary_version.clone().unwrap_or_default();
    let (origin, level) = match primary.origin() {
        Origin::Software | Origin::Unspecified => ("Aliyun_KMS", "SOFTWARE"),
        Origin::Hsm => ("Aliyun_KMS", "HSM"),
        Origin::KeyManager => ("EXTERNAL", "SOFTWARE"),
        // The level stays empty for a caller that may not describe the instance.
        Origin::External => (
            "EXTERNAL",
            protection_level(session, key.instance_id.clone()).await.unwrap_or_default(),
        ),
    };
    let (rotation, interval) = match (u64::from(key.rotation_period_days) * DAY_S, key.state()) {
        (0, _) => ("Disabled", String::new()),
        (seconds, KeyState::Enabled) => ("Enabled", format!("{seconds}s")),
        (seconds, _) => ("Suspended", format!("{seconds}s")),
    };
    json!({ "KeyMetadata": {
        "KeyId": key.key_id,
        "Arn": session.arn(&key.instance_id, "key", &key.key_id),
        "DKMSInstanceId": key.instance_id,
        "KeySpec": spec(key),
        "KeyUsage": usage(key),
        "KeyState": state(key),
        "Description": key.description,
        "Origin": origin,
        "ProtectionLevel": level,
        "PrimaryKeyVersion": primary.version_id,
        "CreationDate": time(key.created_unix_ms),
        "DeleteDate": time(key.deletion_unix_ms),
        "DeletionProtection": if key.deletion_protection { "Enabled" } else { "Disabled" },
        "MaterialExpireTime": time(key.material_expires_unix_ms),
        "AutomaticRotation": rotation,
        "RotationInterval": interval,
        "LastRotationDate": time(primary.created_unix_ms),
        "NextRotationDate": time(key.next_rotation_unix_ms),
    }})
}

pub(super) fn show_version(key_id: &str, version: &v1::KeyVersion) -> Value {
    let created = time(version.created_unix_ms);
    json!({ "KeyId": key_id, "KeyVersionId": version.version_id, "CreationDate": created })
}
