//! `twinkeep secret create`, `put`, `patch`, `update`, `stage` and `delete`.

use std::path::PathBuf;

use bytes::Bytes;
use twinkeep_client::{Client, v1};

use super::Which;
use super::settings::Settings;
use super::value::{Source, read_input};
use super::view::Changed;
use crate::ui::duration;
use crate::ui::effect::{Effect, effect};
use crate::ui::exit::Usage;
use crate::ui::parse::{not_empty, tag};

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    source: Source,
    /// The AES key that encrypts it, by id or alias. Default: the instance's default key.
    #[arg(long, value_parser = not_empty)]
    key: Option<String>,
    /// What it is for.
    #[arg(long, default_value = "", hide_default_value = true)]
    description: String,
    /// A tag. Can be repeated.
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = tag)]
    tags: Vec<v1::Tag>,
    /// Create it without a version, and read no value.
    #[arg(long, conflicts_with_all = ["file", "random", "version_id"])]
    no_value: bool,
    /// A note for its readers, which policies ignore. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = tag)]
    metadata: Vec<v1::Tag>,
    #[command(flatten)]
    settings: Settings,
}

impl Create {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<Changed> {
        let Self { which, source, key, description, tags, no_value, metadata, settings } = self;
        let (value, binary, version_id) =
            if no_value { Default::default() } else { source.read(client).await? };
        let response = client
            .create_secret(about!(
                which,
                CreateSecretRequest {
                    value,
                    binary,
                    version_id,
                    key_id: key.unwrap_or_default(),
                    description,
                    tags,
                    without_value: no_value,
                    custom_metadata: metadata,
                    settings: settings.given(),
                }
            ))
            .await?;
        Changed::of(response.secret, response.durability)
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Put {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    source: Source,
    /// Give the version this stage instead of ACSCurrent. Can be repeated.
    #[arg(long = "stage", value_name = "STAGE")]
    stages: Vec<String>,
    #[command(flatten)]
    only_if: OnlyIf,
}

impl Put {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<Changed> {
        let Self { which, source, stages, only_if } = self;
        let (value, binary, version_id) = source.read(client).await?;
        let (expected_version_id, expected_revision) =
            (only_if.if_version.unwrap_or_default(), only_if.if_revision.unwrap_or(0));
        let response = client
            .put_secret_value(about!(
                which,
                PutSecretValueRequest {
                    value,
                    binary,
                    version_id,
                    stages,
                    expected_version_id,
                    expected_revision,
                }
            ))
            .await?;
        Ok(Changed {
            version_id: Some(response.version_id),
            effect: Some(effect!(response)),
            ..Changed::of(response.secret, response.durability)?
        })
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Patch {
    #[command(flatten)]
    which: Which,
    /// Read the JSON merge patch from this file instead of standard input.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    only_if: OnlyIf,
}

impl Patch {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<Changed> {
        let Self { which, file, only_if } = self;
        let patch = twinkeep_files::input::secret_from(&read_input(file.as_deref())?[..])
            .map_err(|error| Usage(format!("cannot read the patch: {error}")))?;
        let request = about!(
            which,
            PatchSecretValueRequest {
                patch: Bytes::from_owner(patch),
                expected_version_id: only_if.if_version.unwrap_or_default(),
                expected_revision: only_if.if_revision.unwrap_or(0)
            }
        );
        let response = client.patch_secret_value(request).await?;
        Ok(Changed {
            version_id: response.version.map(|version| version.version_id),
            effect: Some(effect!(response)),
            ..Changed::of(response.secret, response.durability)?
        })
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Update {
    #[command(flatten)]
    which: Which,
    /// A new description.
    #[arg(long, group = "change")]
    description: Option<String>,
    /// The key for later versions, by id or alias. `secret re-encrypt` also moves the existing
    /// ones.
    #[arg(long, group = "change", value_parser = not_empty)]
    key: Option<String>,
    /// Add a tag, or replace its value. Can be repeated.
    #[arg(long = "tag", group = "change", value_name = "KEY=VALUE", value_parser = tag)]
    tags: Vec<v1::Tag>,
    /// Remove a tag. Can be repeated.
    #[arg(long, group = "change", value_name = "TAG_KEY")]
    untag: Vec<String>,
    /// Set a note for its readers; an empty value removes it. Can be repeated.
    #[arg(long, group = "change", value_name = "KEY=VALUE", value_parser = tag)]
    metadata: Vec<v1::Tag>,
    #[command(flatten)]
    settings: Settings,
}

impl Update {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<Changed> {
        let Self { which, description, key, tags, untag, metadata, settings } = self;
        let response = client
            .update_secret(about!(
                which,
                UpdateSecretRequest {
                    description,
                    key_id: key.unwrap_or_default(),
                    tags,
                    remove_tag_keys: untag,
                    custom_metadata: metadata,
                    settings: settings.given(),
                }
            ))
            .await?;
        Ok(Changed {
            effect: Some(effect!(response)),
            ..Changed::of(response.secret, response.durability)?
        })
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Stage {
    #[command(flatten)]
    which: Which,
    /// ACSCurrent, ACSPrevious, or a name of your own.
    stage: String,
    /// The version that gets the stage.
    #[arg(long, group = "move", value_name = "ID")]
    version_id: Option<String>,
    /// Remove the stage.
    #[arg(long, group = "move")]
    remove: bool,
    #[command(flatten)]
    only_if: OnlyIf,
}

impl Stage {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<Changed> {
        let Self { which, stage, version_id, remove, only_if } = self;
        let (expected_version_id, expected_revision) =
            (only_if.if_version.unwrap_or_default(), only_if.if_revision.unwrap_or(0));
        let request = about!(
            which,
            UpdateSecretVersionStageRequest {
                stage,
                version_id: version_id.unwrap_or_default(),
                remove,
                expected_version_id,
                expected_revision,
            }
        );
        let response = client.update_secret_version_stage(request).await?;
        Ok(Changed {
            effect: Some(effect!(response)),
            ..Changed::of(response.secret, response.durability)?
        })
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    which: Which,
    /// The recovery window, 7d to 30d. Default: 30d.
    #[arg(long = "after", value_name = "DURATION")]
    #[arg(conflicts_with = "force", value_parser = duration::days(7..=30))]
    days: Option<u32>,
    /// Delete it at once. It cannot be restored.
    #[arg(long)]
    force: bool,
}

impl Delete {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<Changed> {
        let Self { which, days, force } = self;
        let response = client
            .delete_secret(about!(
                which,
                DeleteSecretRequest { recovery_window_days: days.unwrap_or(0), force }
            ))
            .await?;
        Ok(Changed {
            effect: Some(Effect::of(response.effective_everywhere, response.pending_in)),
            ..Changed::of(response.secret, response.durability)?
        })
    }
}

/// Compare-and-set.
#[derive(Debug, clap::Args)]
pub(crate) struct OnlyIf {
    /// Fail unless this version is the current one.
    #[arg(long, value_name = "ID", value_parser = not_empty)]
    if_version: Option<String>,
    /// Fail unless the secret has this revision.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    if_revision: Option<u64>,
}
