//! Generates a key's next version.

use std::time::Instant;

use twinkeep_core::id::KeyVersionId;
use twinkeep_core::key::KeyState;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{InstanceKind, KeyRecord, KeyVersionRecord, Origin};
use twinkeep_core::recovery::next_key_version;
use twinkeep_crypto::{Call, KeyTemplate};
use twinkeep_pipeline::Actor;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::KEY_VERSIONS_MAX;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pipeline::state::open_keys::template;
use twinkeep_pipeline::state::records::Records;
use twinkeep_state::command::Command;

use crate::maintenance::material::{generate_software, random_id, seal_generated};
use crate::maintenance::objects::{ObjectFactory, Pending, next_version};

const EXTERNAL: &str = "only its external key manager can rotate its material";

/// Generates a key's next version. Returns the command that adds it and, for a hardware key, its
/// HSM object.
pub async fn prepare_rotation(
    ports: &Ports,
    records: &Records,
    key: &KeyRecord,
    actor: Actor,
    deadline: Instant,
) -> Result<(Command, Option<Pending>), CallError> {
    check_rotatable(key, &*records.primary(key)?)?;
    let (next, instance) = (next_template(records, key)?, records.instance_of(key)?);
    match instance.kind {
        InstanceKind::Software => {
            let transit = key.lifecycle.transit;
            let generated = generate_software(ports, Call::until(deadline), &next, transit).await?;
            let sealed = Box::new(seal_generated(ports, &instance, &next, generated.material)?);
            Ok((
                Command::RotateKey {
                    key: key.id,
                    version: next.version_id,
                    sealed,
                    expected: key.revision,
                    public_key: generated.public_key.map(|key| key.as_der().to_vec()),
                },
                None,
            ))
        }
        InstanceKind::External => Err(CallError::NotRotatable { key: key.id, why: EXTERNAL }),
        InstanceKind::Hardware => {
            let factory = ObjectFactory::new(ports, &instance, actor, deadline).await?;
            let (change, pending) =
                next_version(ports, factory, &instance, key, next, deadline).await?;
            Ok((change.into(), Some(pending)))
        }
    }
}

/// Fails for the kinds of keys whose next version cannot be generated.
pub(crate) fn check_rotatable(
    key: &KeyRecord,
    primary: &KeyVersionRecord,
) -> Result<(), CallError> {
    let refused = |why| Err(CallError::NotRotatable { key: key.id, why });
    if key.lifecycle.transit.is_some() {
        return Ok(());
    }
    if !key.spec.makes_envelopes() {
        return refused(
            "only AES_256, AES_192 and AES_128 ciphertexts identify their key version, and it is \
             not a transit key",
        );
    }
    if primary.origin == Some(Origin::KeyManager) {
        return refused(EXTERNAL);
    }
    if primary.origin == Some(Origin::External) {
        return refused(
            "its material was imported, so the service cannot generate its next version",
        );
    }
    Ok(())
}

/// Describes the version that follows the primary one, if the key can be rotated now.
pub(crate) fn next_template(records: &Records, key: &KeyRecord) -> Result<KeyTemplate, CallError> {
    let primary = records.primary(key)?;
    if key.state != KeyState::Enabled {
        return Err(CallError::KeyUnusable { key: key.id, state: key.state });
    }
    // A restore skips numbers, so a key may have far fewer versions than its primary's number.
    let is_full = key.primary.get() >= KEY_VERSIONS_MAX
        && records.versions(key.id)?.len() >= KEY_VERSIONS_MAX as usize;
    let version = next_key_version(&records.cluster()?, &primary).filter(|_| !is_full);
    let version = version.ok_or_else(|| Refusal::LimitReached {
        what: "versions of a key".to_owned(),
        max: KEY_VERSIONS_MAX.into(),
    })?;
    Ok(KeyTemplate {
        version,
        version_id: KeyVersionId::from_random(random_id()?),
        ..template(key, &primary)
    })
}
