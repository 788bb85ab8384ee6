//! `twinkeep key import`.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::Context as _;
use twinkeep_client::{Client, v1};
use twinkeep_crypto::PublicKey;
use twinkeep_crypto::import::{Checked, WrappingKey};
use twinkeep_crypto::limits::IMPORT_BYTES_MAX;
use twinkeep_envelope::SecretBytes;

use super::patient;
use crate::context::Context;
use crate::exit::Usage;
use crate::names::Named as _;

/// Makes the key that `like` describes of the material in a file.
pub(crate) async fn import(
    context: &Context,
    client: &Client,
    file: &Path,
    like: v1::CreateKeyRequest,
) -> anyhow::Result<v1::ImportKeyResponse> {
    let v1::CreateKeyRequest { instance_id, spec, usage, description, when_stale, .. } = like;
    let material = read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let material = Checked::new(v1::KeySpec::name(spec).parse()?, material)
        .map_err(|error| Usage(format!("{}: {error}", file.display())))?;
    eprintln!("twinkeep: the HSM makes a key to wrap the material to");
    let client = patient(context, client);
    let begun = client
        .begin_import(v1::BeginImportRequest {
            instance_id: instance_id.clone(),
            ..Default::default()
        })
        .await?;
    let wrapped = material.wrap(&WrappingKey {
        public_key: PublicKey::from_der(&begun.wrapping_key_der[..]),
        sha1: begun.oaep_sha1,
    })?;
    let request = v1::ImportKeyRequest {
        instance_id,
        import_id: begun.import_id,
        spec,
        usage,
        description,
        when_stale,
        wrapped_transport_key: wrapped.transport_key.into(),
        wrapped_material: wrapped.material.into(),
        public_key_der: wrapped
            .public_key
            .map(|key| key.as_der().to_vec().into())
            .unwrap_or_default(),
        min_state_index: 0,
    };
    Ok(client.import_key(request).await?)
}

fn read(file: &Path) -> std::io::Result<SecretBytes> {
    // With all its room from the start: a buffer that grows leaves copies.
    let mut bytes = Vec::with_capacity(IMPORT_BYTES_MAX + 1);
    File::open(file)?.take(IMPORT_BYTES_MAX as u64).read_to_end(&mut bytes)?;
    Ok(SecretBytes::from_vec(bytes))
}
