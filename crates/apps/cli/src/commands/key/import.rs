//! `twinkeep key import`.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use twinkeep_client::{Client, v1};
use twinkeep_console::formats::key_material::{FILE_BYTES_MAX, check, is_text, wrap_into};
use twinkeep_core::key::KeySpec;
use twinkeep_crypto::import::Checked;
use twinkeep_envelope::SecretBytes;

use super::Properties;
use crate::context::Context;
use crate::service::deadline::slow_client;
use crate::service::lookup::{self, NO_KEY};
use crate::ui::exit::Usage;
use crate::ui::names::Named as _;
use crate::ui::output::shown;
use crate::ui::parse::expiry_ms;

/// Import your own key material. It is encrypted here, and decrypted only by the node or inside the
/// HSM.
#[derive(Debug, clap::Args)]
pub(crate) struct Import {
    /// The file: raw bytes for AES and HMAC; a private key in PEM or DER, as PKCS#8, PKCS#1 or
    /// SEC 1.
    material: PathBuf,
    /// The kind of key. By default that of the private key in the file, otherwise AES_256.
    #[arg(long, value_parser = v1::KeySpec::parse)]
    spec: Option<v1::KeySpec>,
    #[command(flatten)]
    properties: Properties,
    /// When the material expires, such as `90d` or `2030-01-31T00:00:00Z`, or `never`. Software
    /// instances only. Default: never, or with --into the material's present expiry time.
    #[arg(long, value_name = "WHEN", value_parser = expiry_ms)]
    expires: Option<u64>,
    /// Import into this existing key: its first material, or material that it had before, to
    /// restore it or to replace its expiry time.
    #[arg(
        long,
        value_name = "KEY",
        conflicts_with_all = ["spec", "usage", "instance", "description", "WhenStale"]
    )]
    into: Option<String>,
    /// With --into: rotate an imported AES_256 key to this new material. Earlier versions keep
    /// decrypting.
    #[arg(long, requires = "into")]
    rotate: bool,
    /// Take the file's exact bytes as the key, such as a long HMAC secret that is text.
    #[arg(long)]
    raw: bool,
}

impl Import {
    pub(super) async fn run(
        self,
        context: &Context,
        client: &Client,
    ) -> anyhow::Result<v1::ImportKeyResponse> {
        let (mut request, material) = match &self.into {
            Some(key) => {
                let key = lookup::describe_key(client, key).await?.key.context(NO_KEY)?;
                let (_, material) = read(&self.material, Some(key.spec()), self.raw)?;
                // Of several versions, only the service knows which one the material belongs to.
                let is_single = key.imported_materials.is_empty() && !self.rotate;
                (
                    v1::ImportKeyRequest {
                        instance_id: key.instance_id,
                        key_id: key.key_id,
                        material_expires_unix_ms: if is_single {
                            key.material_expires_unix_ms
                        } else {
                            0
                        },
                        keep_expiry: self.expires.is_none(),
                        new_version: self.rotate,
                        ..Default::default()
                    },
                    material,
                )
            }
            None => {
                let (spec, material) = read(&self.material, self.spec, self.raw)?;
                let v1::CreateKeyRequest {
                    instance_id, spec, usage, description, when_stale, ..
                } = self.properties.request(client, spec).await?;
                (
                    v1::ImportKeyRequest {
                        instance_id,
                        spec,
                        usage,
                        description,
                        when_stale,
                        ..Default::default()
                    },
                    material,
                )
            }
        };
        eprintln!("twinkeep: the service is generating a wrapping key");
        let client = slow_client(context, client);
        let begun = client
            .begin_import(v1::BeginImportRequest {
                instance_id: request.instance_id.clone(),
                key_id: request.key_id.clone(),
                ..Default::default()
            })
            .await?;
        request.material_expires_unix_ms = self.expires.unwrap_or(request.material_expires_unix_ms);
        wrap_into(&mut request, material, begun).map_err(anyhow::Error::msg)?;
        let imported = client.import_key(request).await?;
        if !self.rotate {
            return Ok(imported);
        }
        // At this revision, the pending material is the one just imported.
        let v1::Key { key_id, revision: expected_revision, .. } = imported.key.context(NO_KEY)?;
        let rotate = v1::RotateKeyRequest { key_id, expected_revision, ..Default::default() };
        let v1::RotateKeyResponse { key, durability, .. } =
            client.rotate_key(rotate).await.context(
                "the material was imported, but the rotation failed; `twinkeep key rotate` \
                 completes it",
            )?;
        Ok(v1::ImportKeyResponse { key, durability, ..Default::default() })
    }
}

fn read(
    file: &Path,
    spec: Option<v1::KeySpec>,
    is_raw: bool,
) -> anyhow::Result<(v1::KeySpec, Checked)> {
    // Allocated once: a buffer that grows leaves copies.
    let mut bytes = Vec::with_capacity(FILE_BYTES_MAX + 2);
    let read = File::open(file)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    let bytes = SecretBytes::from_vec(bytes);
    read.with_context(|| format!("cannot read {}", shown(file)))?;
    let is_text = is_text(&bytes);
    let spec = spec.map(|spec| spec.short().parse()).transpose()?;
    let checked = if is_raw {
        let spec = spec.unwrap_or(KeySpec::Aes256);
        Checked::new(spec, bytes)
            .map(|material| (spec, material))
            .map_err(|error| error.to_string())
    } else {
        check(bytes, spec, "--spec")
    };
    let (spec, material) =
        checked.map_err(|problem| Usage(format!("{}: {problem}", shown(file))))?;
    if is_text && !is_raw && !spec.is_asymmetric() {
        return Err(Usage(format!(
            "{} looks like text. If it is hex or base64, decode it first (`xxd -r -p`, `base64 \
             -d`). If its characters are the key, add --raw",
            shown(file)
        ))
        .into());
    }
    Ok((v1::KeySpec::parse(spec.as_str()).map_err(anyhow::Error::msg)?, material))
}
