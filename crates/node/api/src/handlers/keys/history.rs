//! ImportKey with `history`: creates a transit key with the versions that it had in Vault.

use tokio::task::coop::consume_budget;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::{KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::KeySpec;
use twinkeep_core::lifecycle::LifecycleRefusal;
use twinkeep_core::transit::{
    Cipher, IMPORTED_NUMBER_MAX, MinVersions, Transit, imported_versions_max,
};
use twinkeep_crypto::import::unwrap_padded;
use twinkeep_crypto::limits::IMPORT_BYTES_MAX;
use twinkeep_crypto::{Call, Error as BackendError, Generated, KeyTemplate, transit};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::ports::Reached;
use twinkeep_proto::v1;
use twinkeep_state::command::{ImportedVersion, KeyHistory};

use super::import::{Instance, not_unwrapped};
use super::setup::invalid;
use super::{Keys, NewKey, Source};
use crate::maintenance::material::{random_id, seal_generated};

const VERSIONS: &str = "history.versions";
/// Most wrapped bytes of all versions. With their records, they must fit into one command.
const WRAPPED_BYTES_MAX: usize = 620 << 10;
/// The same for symmetric keys, which have more records.
const SYMMETRIC_BYTES_MAX: usize = 256 << 10;

impl Keys {
    pub(crate) async fn import_history(
        &self,
        instance: &Instance<'_>,
        mut new_key: NewKey,
        request: &v1::ImportKeyRequest,
        history: &v1::ImportedVersions,
    ) -> Result<(v1::Key, Reached), CallError> {
        let hint = "only a transit key can be imported with its versions";
        let settings =
            new_key.setup.transit.ok_or(Invalid::Missing { field: "setup.transit", hint })?;
        check_no_single_material(request)?;
        let numbers = numbers(new_key.template.spec, history)?;
        let (first, primary) = (numbers[0], numbers[numbers.len() - 1]);
        let minimums = MinVersions {
            decryption: Some(history.min_decryption_version),
            encryption: Some(history.min_encryption_version),
        };
        let settings = Transit { first, ..settings }
            .with(minimums, primary)
            .ok_or(LifecycleRefusal::MinVersions(primary))?;

        let call = instance.call();
        let limit = Call::until(call.deadline()).of(call.share());
        let (transport, _) = self.claim_import(call, instance.resource(), request).await?;
        let transport = transport.ok_or_else(not_unwrapped)?;
        let (older, newest) = history.versions.split_at(numbers.len() - 1);
        let mut earlier = Vec::with_capacity(older.len());
        for (wrapped, number) in older.iter().zip(numbers) {
            let id = KeyVersionId::from_random(random_id()?);
            let template = KeyTemplate { version: number, version_id: id, ..new_key.template };
            let Generated { material, public_key } =
                self.unwrap_version(limit, &template, settings.cipher, &transport, wrapped).await?;
            earlier.push(ImportedVersion {
                number,
                id,
                created_ms: created_ms(wrapped),
                public_key: public_key.map(|key| key.as_der().to_vec()),
                sealed: seal_generated(&self.ports, instance.resource(), &template, material)?,
            });
            consume_budget().await;
        }
        new_key.template.version = primary;
        let template = &new_key.template;
        let generated = match newest.first() {
            Some(wrapped) => {
                self.unwrap_version(limit, template, settings.cipher, &transport, wrapped).await?
            }
            None => {
                transit::generate(&*self.ports.backends.software, limit, template, settings).await?
            }
        };
        let imported_primary_ms = newest.first().map(created_ms);
        new_key.setup.transit = Some(settings);
        new_key.setup.history = Some(KeyHistory { primary, imported_primary_ms, earlier });
        self.record(
            instance,
            self.changes.token(call, request)?,
            new_key,
            generated,
            Source::Software,
        )
        .await
    }

    async fn unwrap_version(
        &self,
        limit: Call,
        template: &KeyTemplate,
        cipher: Cipher,
        transport: &[u8],
        version: &v1::ImportedVersion,
    ) -> Result<Generated, CallError> {
        let unwrap = |wrapped: &[u8]| match wrapped {
            [] => Ok(None),
            _ => unwrap_padded(transport, wrapped).map(Some).ok_or_else(not_unwrapped),
        };
        let (main, mac_key) =
            (unwrap(&version.wrapped_material)?, unwrap(&version.wrapped_hmac_key)?);
        let backend = &*self.ports.backends.software;
        match transit::import(backend, limit, template, cipher, main, mac_key).await {
            Err(BackendError::InvalidInput(problem)) => {
                Err(invalid(VERSIONS, format!("version {}: {problem}", version.number)))
            }
            imported => Ok(imported?),
        }
    }
}

fn check_no_single_material(request: &v1::ImportKeyRequest) -> Result<(), Invalid> {
    if request.wrapped_material.is_empty()
        && request.public_key_der.is_empty()
        && request.material_expires_unix_ms == 0
    {
        return Ok(());
    }
    let other = "wrapped_material, public_key_der or material_expires_unix_ms";
    Err(Invalid::Both { one: "history", other, hint: "leave these fields empty" })
}

/// Checks the limits, and returns the numbers of all versions that the key will have: at least one.
fn numbers(
    spec: KeySpec,
    history: &v1::ImportedVersions,
) -> Result<Vec<KeyVersionNumber>, CallError> {
    let hint = "rewrap old data in Vault, then trim the key's oldest versions there";
    check(VERSIONS, history.versions.len(), imported_versions_max(spec), hint)?;
    let (mut numbers, mut bytes) = (Vec::new(), 0);
    for version in &history.versions {
        check(
            "wrapped_material",
            version.wrapped_material.len(),
            IMPORT_BYTES_MAX,
            "wrap one key",
        )?;
        bytes += version.wrapped_material.len() + version.wrapped_hmac_key.len();
        let number = KeyVersionNumber::new(version.number)
            .ok()
            .filter(|number| number.get() <= IMPORTED_NUMBER_MAX && Some(number) > numbers.last());
        numbers.push(number.ok_or_else(|| {
            let rule = format!("numbers must ascend from 1 to at most {IMPORTED_NUMBER_MAX}");
            invalid(VERSIONS, format!("version {}: {rule}", version.number))
        })?);
    }
    let max = if spec.is_asymmetric() { WRAPPED_BYTES_MAX } else { SYMMETRIC_BYTES_MAX };
    check("wrapped bytes of all versions", bytes, max, hint)?;
    let last: KeyVersionNumber =
        *numbers.last().ok_or(Invalid::Missing { field: VERSIONS, hint: "give at least one" })?;
    numbers.extend(last.next().filter(|_| history.rotate));
    Ok(numbers)
}

/// The state machine replaces a future time with its own.
fn created_ms(version: &v1::ImportedVersion) -> UnixMs {
    if version.created_unix_ms == 0 { UnixMs::MAX } else { version.created_unix_ms }
}
