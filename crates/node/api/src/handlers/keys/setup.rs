//! The `setup` of CreateKey and ImportKey.

use twinkeep_core::access::Permission;
use twinkeep_core::key::{KeySpec, KeyUsage};
use twinkeep_core::lifecycle::ROTATION_DAYS;
use twinkeep_core::record::{InstanceKind, InstanceRecord};
use twinkeep_core::transit::{Cipher, SPECS, Transit};
use twinkeep_crypto::transit::{MAC_KEY_BYTES, default_algorithm};
use twinkeep_pipeline::Authorized;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::wire::Wire as _;
use twinkeep_pipeline::state::records::Cached;
use twinkeep_proto::v1;
use twinkeep_state::command::KeySetup;

use super::{Keys, NewKey};

impl Keys {
    /// Checks a setup against the instance and the source of its material, before any material
    /// exists. `is_plain_import` is for imported material other than the versions of a transit key.
    pub(crate) fn check_setup(
        &self,
        instance: &Authorized<'_, Cached<InstanceRecord>>,
        NewKey { setup, template, .. }: &NewKey,
        is_plain_import: bool,
    ) -> Result<(), CallError> {
        if *setup == KeySetup::default() {
            return Ok(());
        }
        let (call, kind) = (instance.call(), instance.resource().kind);
        if let Some(alias) = &setup.alias {
            if call.permission() == Permission::ImportKey || kind == InstanceKind::External {
                call.may_name_known_material(instance.resource().id, alias, None)?;
            } else if is_plain_import {
                // Its material comes later.
                call.may_reuse_alias(instance.resource().id, alias, None)?;
            }
        }
        let rotates =
            template.spec.makes_envelopes() && !is_plain_import && kind != InstanceKind::External;
        match setup.transit {
            Some(_) if kind != InstanceKind::Software => Err(CallError::TransitNeedsSoftware),
            Some(_) if is_plain_import => {
                Err(invalid("setup.transit", "import a transit key with ImportKey and `history`"))
            }
            None if setup.rotation_days.is_some() && !rotates => Err(invalid(
                "setup.rotation_period_days",
                "only transit keys and generated AES keys can be rotated",
            )),
            _ => Ok(()),
        }
    }
}

pub(super) fn parse(spec: KeySpec, setup: &v1::KeySetup) -> Result<KeySetup, CallError> {
    let rotation_days = Some(setup.rotation_period_days).filter(|days| *days != 0);
    if rotation_days.is_some_and(|days| !ROTATION_DAYS.contains(&days)) {
        let problem = format!("give 1 to {}, or 0 for no automatic rotation", ROTATION_DAYS.end());
        return Err(invalid("setup.rotation_period_days", problem));
    }
    let alias = Some(&setup.alias).filter(|alias| !alias.is_empty());
    Ok(KeySetup {
        alias: alias.map(|alias| field::parse("setup.alias", alias)).transpose()?,
        protected: setup.deletion_protection,
        rotation_days,
        transit: setup.transit.map(|settings| transit(spec, settings)).transpose()?,
        history: None,
    })
}

/// Returns the usage that a transit key's metadata shows, as on the wire.
pub(super) fn transit_usage(spec: KeySpec, usage: i32) -> Result<i32, CallError> {
    let usage = KeyUsage::optional("usage", usage)?.unwrap_or(spec.usages()[0]);
    match default_algorithm(spec, usage) {
        Some(_) => Ok(usage.to_wire()),
        None => Err(invalid("usage", format!("a {spec} transit key cannot have {usage}; omit it"))),
    }
}

fn transit(spec: KeySpec, settings: v1::Transit) -> Result<Transit, CallError> {
    if !SPECS.contains(&spec) {
        let specs = SPECS.map(KeySpec::as_str).join(", ");
        return Err(invalid("spec", format!("a transit key needs one of {specs}")));
    }
    if settings.derived && !matches!(spec, KeySpec::Aes256 | KeySpec::Ed25519) {
        return Err(invalid(
            "setup.transit.derived",
            "only AES_256 and ED25519 keys can be derived",
        ));
    }
    let (field, number) = ("setup.transit.cipher", settings.cipher);
    let cipher = match v1::TransitCipher::try_from(number) {
        Ok(v1::TransitCipher::Unspecified) => Cipher::Aes256Gcm,
        Ok(_) if spec != KeySpec::Aes256 => return Err(invalid(field, "applies to AES_256 only")),
        Ok(v1::TransitCipher::Aes128Gcm) => Cipher::Aes128Gcm,
        Ok(v1::TransitCipher::Chacha20Poly1305) => Cipher::ChaCha20Poly1305,
        Err(_) => return Err(Invalid::UnknownValue { field, number }.into()),
    };
    let hmac_key_bytes = match u16::try_from(settings.hmac_key_bytes) {
        Ok(0 | 32) => None,
        Ok(len) if spec == KeySpec::Hmac256 && MAC_KEY_BYTES.contains(&usize::from(len)) => {
            Some(len)
        }
        _ => {
            return Err(invalid(
                "setup.transit.hmac_key_bytes",
                "give 32 to 512, for HMAC_256 only",
            ));
        }
    };
    Ok(Transit { hmac_key_bytes, ..Transit::new(settings.derived, cipher) })
}

pub(super) fn invalid(field: &'static str, problem: impl Into<String>) -> CallError {
    Invalid::Text { field, problem: problem.into() }.into()
}
