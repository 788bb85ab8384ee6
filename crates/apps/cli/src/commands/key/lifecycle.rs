//! Commands for automatic rotation, deletion, tags and certificates.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use twinkeep_client::{Client, v1};
use twinkeep_files::input;
use twinkeep_pki::pem;

use super::view::{Described, Secrets, last_used};
use super::{Which, describe_with_secrets};
use crate::service::lookup::NO_KEY;
use crate::ui::duration;
use crate::ui::effect::effect;
use crate::ui::exit::Usage;
use crate::ui::output::plain;
use crate::ui::parse::tag;
use crate::ui::prompt::confirm_on_terminal;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Lifecycle {
    /// Turn automatic rotation on or off.
    #[command(group = clap::ArgGroup::new("policy").required(true))]
    SetRotation {
        /// The key's id, alias or ARN.
        key: String,
        /// Time between rotations, 1d to 2560d, counted from the creation of the primary version.
        #[arg(long = "interval", value_name = "DURATION")]
        #[arg(group = "policy", value_parser = duration::days(1..=2560))]
        days: Option<u32>,
        /// Turn automatic rotation off.
        #[arg(long, group = "policy")]
        off: bool,
    },
    /// Set for how long a node without leader contact may use a key.
    SetGrace {
        /// The key's id, alias or ARN.
        key: String,
        #[command(flatten)]
        period: crate::ui::stale::NewPeriod,
    },
    /// Set the oldest usable versions of a transit key. Lowering a minimum restores access.
    #[command(group = clap::ArgGroup::new("minimum").required(true).multiple(true))]
    SetMinVersions {
        /// The key's id, alias or ARN.
        key: String,
        /// Older versions refuse every use; 0 allows all.
        #[arg(long, group = "minimum", value_name = "NUMBER")]
        decryption: Option<u32>,
        /// Older versions only decrypt and verify; 0 removes this minimum.
        #[arg(long, group = "minimum", value_name = "NUMBER")]
        encryption: Option<u32>,
    },
    /// Stop all use of a key now, and destroy it after a waiting period. Data encrypted under it is
    /// then lost.
    ///
    /// If secrets use the key, the command fails and names them.
    ScheduleDeletion {
        /// The key's id, alias or ARN.
        key: String,
        /// The waiting period, 7d to 366d.
        #[arg(long = "after", value_name = "DURATION")]
        #[arg(default_value = "30d", value_parser = duration::days(7..=366))]
        days: u32,
        /// Destroy the key even if secrets use it, which loses their versions under it. Also ends
        /// the hold of an earlier deletion.
        #[arg(long)]
        ignore_secrets: bool,
        /// With --ignore-secrets, do not ask on a terminal.
        #[arg(long)]
        yes: bool,
    },
    /// Cancel a scheduled deletion. The key returns to its earlier state.
    CancelDeletion {
        #[command(flatten)]
        which: Which,
        /// Leave the key disabled.
        #[arg(long)]
        disable: bool,
    },
    /// Turn deletion protection on.
    Protect(Which),
    /// Turn deletion protection off.
    Unprotect(Which),
    /// Destroy imported material now. `key import --into` restores it from your copy.
    DeleteMaterial {
        /// The key's id, alias or ARN.
        key: String,
        /// Destroy only the material of the version with this id, which `key describe` shows.
        /// Default: all versions.
        #[arg(
            long,
            value_name = "ID",
            value_parser = clap::builder::NonEmptyStringValueParser::new()
        )]
        version_id: Option<String>,
        /// Confirm that you have a copy, or that the data may be lost.
        #[arg(long)]
        yes: bool,
    },
    /// Store an X.509 certificate with a key, for programs that use the PKCS#11 module.
    #[command(group = clap::ArgGroup::new("change").required(true))]
    SetCertificate {
        /// The key's id, alias or ARN.
        key: String,
        /// A PEM file with the key's certificate, optionally followed by its issuers.
        #[arg(long, group = "change", value_name = "FILE")]
        file: Option<PathBuf>,
        /// Delete the stored certificate.
        #[arg(long, group = "change")]
        delete: bool,
    },
    /// Add tags to a key, or replace their values.
    Tag {
        /// The key's id, alias or ARN.
        key: String,
        /// The tags.
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = tag)]
        tags: Vec<v1::Tag>,
    },
    /// Remove tags from a key.
    Untag {
        /// The key's id, alias or ARN.
        key: String,
        /// The keys of the tags.
        #[arg(required = true, value_name = "TAG_KEY")]
        tag_keys: Vec<String>,
    },
}

/// Returns only the certificates of a file, which may also contain a private key.
fn read_chain(path: &Path) -> anyhow::Result<String> {
    let text = input::pem(path, input::TEXT_BYTES_MAX)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let chain =
        pem::read_certificates(&text).map_err(|why| Usage(format!("{}: {why}", path.display())))?;
    Ok(pem::certificates(&chain))
}

impl Lifecycle {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<Described> {
        macro_rules! change {
            ($call:ident, $request:ident { $($fields:tt)* }) => {{
                let response =
                    client.$call(v1::$request { $($fields)*, ..Default::default() }).await?;
                Described::changed(response.key, response.durability)
            }};
        }
        match self {
            Self::SetRotation { key, days, .. } => {
                change!(
                    update_rotation_policy,
                    UpdateRotationPolicyRequest { key_id: key, period_days: days.unwrap_or(0) }
                )
            }
            Self::SetCertificate { key, file, delete } => {
                let certificate_pem =
                    file.as_deref().map(read_chain).transpose()?.unwrap_or_default();
                change!(
                    set_key_certificate,
                    SetKeyCertificateRequest { key_id: key, certificate_pem, delete }
                )
            }
            Self::SetGrace { key, period } => {
                let request = v1::SetKeyGracePeriodRequest {
                    key_id: key,
                    when_stale: period.chosen(),
                    ..Default::default()
                };
                let response = client.set_key_grace_period(request).await?;
                Ok(Described::changed(response.key, response.durability)?
                    .revoked(response.effective_everywhere, response.pending_in))
            }
            Self::SetMinVersions { key, decryption, encryption } => {
                let request = v1::SetMinKeyVersionsRequest {
                    key_id: key,
                    min_decryption_version: decryption,
                    min_encryption_version: encryption,
                    ..Default::default()
                };
                let response = client.set_min_key_versions(request).await?;
                Ok(Described::changed(response.key, response.durability)?
                    .revoked(response.effective_everywhere, response.pending_in))
            }
            Self::ScheduleDeletion { key, days, ignore_secrets, yes } => {
                let (key_id, has_secrets) = show_use(client, key).await?;
                let asks = has_secrets && ignore_secrets && !yes;
                if asks && !confirm_on_terminal("Schedule the deletion anyway?")? {
                    return Err(Usage("the deletion was not scheduled".to_owned()).into());
                }
                let request = v1::ScheduleKeyDeletionRequest {
                    key_id,
                    pending_window_days: days,
                    ignore_secrets,
                    ..Default::default()
                };
                let response = client.schedule_key_deletion(request).await?;
                let key = Described::changed(response.key, response.durability)?
                    .used_at(response.last_used_unix_ms)
                    .used_by(response.secrets);
                Ok(key.revoked(response.effective_everywhere, response.pending_in))
            }
            Self::CancelDeletion { which: Which { key }, disable } => {
                let request =
                    v1::CancelKeyDeletionRequest { key_id: key, disable, ..Default::default() };
                let response = client.cancel_key_deletion(request).await?;
                Described::changed(response.key, response.durability)
            }
            Self::Protect(Which { key }) => change!(
                set_deletion_protection,
                SetDeletionProtectionRequest { key_id: key, enabled: true }
            ),
            Self::Unprotect(Which { key }) => change!(
                set_deletion_protection,
                SetDeletionProtectionRequest { key_id: key, enabled: false }
            ),
            Self::DeleteMaterial { key, version_id, yes } => {
                let (key_id, _) = show_use(client, key).await?;
                if !yes {
                    return Err(Usage(
                        "only your own copy can restore the material; add --yes to delete it"
                            .to_owned(),
                    )
                    .into());
                }
                let response = client
                    .delete_key_material(v1::DeleteKeyMaterialRequest {
                        key_id,
                        key_version_id: version_id.unwrap_or_default(),
                        ..Default::default()
                    })
                    .await?;
                Ok(Described::changed(response.key, response.durability)?
                    .used_by(response.secrets)
                    .revoked(response.effective_everywhere, response.pending_in))
            }
            Self::Tag { key, tags } => {
                let request = v1::TagKeyRequest { key_id: key, tags, ..Default::default() };
                let response = client.tag_key(request).await?;
                Ok(Described::changed(response.key, response.durability)?
                    .with_effect(Some(effect!(response))))
            }
            Self::Untag { key, tag_keys } => {
                let request = v1::UntagKeyRequest { key_id: key, tag_keys, ..Default::default() };
                let response = client.untag_key(request).await?;
                Ok(Described::changed(response.key, response.durability)?
                    .with_effect(Some(effect!(response))))
            }
        }
    }
}

/// Says when a key was last used, and which secrets use it. Returns its id, so that the change
/// applies to this key even if its alias moves, and whether secrets use it.
async fn show_use(client: &Client, key: String) -> anyhow::Result<(String, bool)> {
    let described = describe_with_secrets(client, key).await?;
    let key_id = described.key.context(NO_KEY)?.key_id;
    eprintln!(
        "twinkeep: last use of {}: {}",
        plain(&key_id),
        last_used(described.last_used_unix_ms)
    );
    let secrets = Secrets::of(described.secrets);
    if let Some(secrets) = &secrets {
        eprintln!(
            "twinkeep: warning: secrets use this key and become unreadable: {}. `twinkeep secret \
             re-encrypt` moves a secret to another key",
            secrets.text()
        );
    }
    Ok((key_id, secrets.is_some()))
}
