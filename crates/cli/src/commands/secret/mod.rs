//! `twinkeep secret`.

mod exec;
mod rotation;
mod settings;
mod value;
mod view;

use anyhow::Context as _;
use twinkeep_client::{Client, v1};

use self::settings::{Settings, check_applied};
use self::value::{Password, Source};
use self::view::{Changed, Described, Listed, NO_SECRET, Version, Versions};
use crate::context::Context;
use crate::service::lookup;
use crate::ui::effect::{Effect, effect};
use crate::ui::listing::Listing;
use crate::ui::output::{Sink, show};
use crate::ui::parse::{not_empty, tag};

/// Stores and reads secrets.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Secret {
    /// Create a secret from standard input, a file or a random password.
    Create {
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
    },
    /// Add a version to a secret.
    Put {
        #[command(flatten)]
        which: Which,
        #[command(flatten)]
        source: Source,
        /// Give the version this stage instead of ACSCurrent. Can be repeated.
        #[arg(long = "stage", value_name = "STAGE")]
        stages: Vec<String>,
        #[command(flatten)]
        only_if: OnlyIf,
    },
    /// Print a secret's value, byte for byte.
    Get {
        #[command(flatten)]
        which: Which,
        /// Read this version.
        #[arg(long, value_name = "ID", value_parser = not_empty, conflicts_with = "stage")]
        version_id: Option<String>,
        /// Read the version with this stage. Default: ACSCurrent.
        #[arg(long, value_parser = not_empty)]
        stage: Option<String>,
        #[command(flatten)]
        sink: Sink,
    },
    /// List secrets, without their values.
    List {
        /// The instance, by id or name; needed if you have access to several.
        #[arg(long, value_parser = not_empty)]
        instance: Option<String>,
        /// Only secrets whose name starts with this.
        #[arg(long, default_value = "", hide_default_value = true)]
        prefix: String,
        /// Only secrets with this tag. Can be repeated.
        #[arg(long = "tag", value_name = "KEY[=VALUE]", value_parser = tag)]
        tags: Vec<v1::Tag>,
        /// Only secrets that use this key, by id or alias, for any version.
        #[arg(long, value_parser = not_empty)]
        key: Option<String>,
        #[command(flatten)]
        listing: Listing,
    },
    /// Show a secret's metadata.
    Describe(Which),
    /// List a secret's versions and their stages.
    Versions(Which),
    /// Change a secret's description, key, tags, settings or custom metadata.
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args(settings::ARGS))]
    Update {
        #[command(flatten)]
        which: Which,
        /// A new description.
        #[arg(long, group = "change")]
        description: Option<String>,
        /// The key for later versions, by id or alias. `secret re-encrypt` also moves the existing ones.
        #[arg(long, group = "change", value_parser = not_empty)]
        key: Option<String>,
        /// Add a tag, or replace its value. Can be repeated.
        #[arg(long = "tag", group = "change", value_name = "KEY=VALUE", value_parser = tag)]
        tags: Vec<v1::Tag>,
        /// Remove a tag. Can be repeated.
        #[arg(long, group = "change", value_name = "KEY")]
        untag: Vec<String>,
        /// Set a note for its readers; an empty value removes it. Can be repeated.
        #[arg(long, group = "change", value_name = "KEY=VALUE", value_parser = tag)]
        metadata: Vec<v1::Tag>,
        #[command(flatten)]
        settings: Settings,
    },
    /// Set up, change or remove the rotation of a secret's database password.
    SetRotation(rotation::SetRotation),
    /// Rotate a secret's database password now, and wait for the new version.
    Rotate(rotation::Rotate),
    /// Show or change the default settings of an instance's secrets.
    Defaults(settings::Defaults),
    /// Re-encrypt all versions of a secret under another key. The values do not leave the server.
    ReEncrypt {
        #[command(flatten)]
        which: Which,
        /// The new key, by id or alias. Default: the instance's default key.
        #[arg(long, value_parser = not_empty)]
        key: Option<String>,
    },
    /// Move a stage to a version, or remove it. Moving ACSCurrent rolls a secret back or forward.
    #[command(group = clap::ArgGroup::new("move").required(true))]
    Stage {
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
    },
    /// Stop reads of versions, and keep their values.
    DeleteVersions(WhichVersions),
    /// Make deleted versions readable again.
    UndeleteVersions(WhichVersions),
    /// Erase the values of versions. They cannot be restored.
    DestroyVersions(WhichVersions),
    /// Stop all reads of a secret now, and delete it after a recovery window.
    Delete {
        #[command(flatten)]
        which: Which,
        /// The recovery window, 7 to 30. Default: 30.
        #[arg(long, value_parser = clap::value_parser!(u32).range(7..=30), conflicts_with = "force")]
        days: Option<u32>,
        /// Delete it at once. It cannot be restored.
        #[arg(long)]
        force: bool,
    },
    /// Cancel a secret's deletion.
    Restore(Which),
    /// Print a random password without storing it.
    RandomPassword(Password),
    /// Run a command with secrets in its environment.
    Exec(exec::Exec),
}

/// Which secret.
#[derive(Debug, clap::Args)]
pub(crate) struct Which {
    /// The secret's name: 1 to 192 letters, digits and `_ / + = . @ -`.
    name: String,
    /// Its instance, by id or name; needed if that is ambiguous.
    #[arg(long, value_parser = not_empty)]
    instance: Option<String>,
}

/// Which versions of a secret.
#[derive(Debug, clap::Args)]
pub(crate) struct WhichVersions {
    #[command(flatten)]
    which: Which,
    /// The versions, such as v1 v2.
    #[arg(value_name = "VERSION_ID", required = true)]
    version_ids: Vec<String>,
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

/// Makes a request about one secret.
macro_rules! about {
    ($which:expr, $request:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        v1::$request { name: $which.name, instance_id: $which.instance.unwrap_or_default(), $($field $(: $value)?,)* ..Default::default() }
    };
}

/// Makes the output of a call that changed the state of versions.
macro_rules! changed_versions {
    ($response:expr) => {{
        let response = $response;
        Changed {
            versions: response.versions.into_iter().map(Version::of).collect(),
            effect: effect!(response),
            ..Changed::of(response.secret, response.durability)?
        }
    }};
}

impl Secret {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, format) = (context.client()?, context.format());
        let changed = match self {
            Self::Create {
                which,
                source,
                key,
                description,
                tags,
                no_value,
                metadata,
                settings,
            } => {
                let has_metadata = settings.given().is_some() || !metadata.is_empty();
                let (value, binary, version_id) =
                    if no_value { Default::default() } else { source.read(&client).await? };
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
                check_applied(has_metadata, response.secret.as_ref())?;
                Changed::of(response.secret, response.durability)?
            }
            Self::Put { which, source, stages, only_if } => {
                let (value, binary, version_id) = source.read(&client).await?;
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
                Changed {
                    version_id: Some(response.version_id),
                    effect: effect!(response),
                    ..Changed::of(response.secret, response.durability)?
                }
            }
            Self::Get { which, version_id, stage, sink } => {
                sink.check_folder()?;
                let request = about!(
                    which,
                    GetSecretValueRequest {
                        version_id: version_id.unwrap_or_default(),
                        stage: stage.unwrap_or_default(),
                    }
                );
                return value::deliver(format, &sink, client.get_secret_value(request).await?);
            }
            Self::List { instance, prefix, tags, key, listing } => {
                let key_id = lookup::key_id(&client, &key.unwrap_or_default()).await?;
                let request = v1::ListSecretsRequest {
                    instance_id: instance.unwrap_or_default(),
                    name_prefix: prefix,
                    order: listing.order(),
                    key_id,
                    tags,
                    page_size: 1000,
                    ..Default::default()
                };
                return show(format, &Listed::of(all(&client, request, listing).await?));
            }
            Self::Describe(which) => {
                let response =
                    client.describe_secret(about!(which, DescribeSecretRequest {})).await?;
                return show(
                    format,
                    &Described::of(response.secret.context(NO_SECRET)?, response.versions),
                );
            }
            Self::Versions(which) => {
                return show(
                    format,
                    &Versions::of(
                        client
                            .describe_secret(about!(which, DescribeSecretRequest {}))
                            .await?
                            .versions,
                    ),
                );
            }
            Self::Update { which, description, key, tags, untag, metadata, settings } => {
                let has_metadata = settings.given().is_some() || !metadata.is_empty();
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
                check_applied(has_metadata, response.secret.as_ref())?;
                Changed {
                    effect: effect!(response),
                    ..Changed::of(response.secret, response.durability)?
                }
            }
            Self::ReEncrypt { which, key } => {
                let request =
                    about!(which, ReEncryptSecretRequest { key_id: key.unwrap_or_default() });
                let response = client.re_encrypt_secret(request).await?;
                Changed {
                    lost_version_ids: response.lost_version_ids,
                    effect: effect!(response),
                    ..Changed::of(response.secret, response.durability)?
                }
            }
            Self::Stage { which, stage, version_id, remove, only_if } => {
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
                Changed {
                    effect: effect!(response),
                    ..Changed::of(response.secret, response.durability)?
                }
            }
            Self::SetRotation(change) => change.run(&client).await?,
            Self::Rotate(rotate) => return rotate.run(&client, format).await,
            Self::Defaults(defaults) => return show(format, &defaults.run(&client).await?),
            Self::DeleteVersions(WhichVersions { which, version_ids }) => {
                let request = about!(which, DeleteSecretVersionsRequest { version_ids });
                changed_versions!(client.delete_secret_versions(request).await?)
            }
            Self::UndeleteVersions(WhichVersions { which, version_ids }) => {
                let request = about!(which, UndeleteSecretVersionsRequest { version_ids });
                changed_versions!(client.undelete_secret_versions(request).await?)
            }
            Self::DestroyVersions(WhichVersions { which, version_ids }) => {
                let request = about!(which, DestroySecretVersionsRequest { version_ids });
                changed_versions!(client.destroy_secret_versions(request).await?)
            }
            Self::Delete { which, days, force } => {
                let response = client
                    .delete_secret(about!(
                        which,
                        DeleteSecretRequest { recovery_window_days: days.unwrap_or(0), force }
                    ))
                    .await?;
                Changed {
                    effect: Some(Effect::of(response.effective_everywhere, response.pending_in)),
                    ..Changed::of(response.secret, response.durability)?
                }
            }
            Self::Restore(which) => {
                let response =
                    client.restore_secret(about!(which, RestoreSecretRequest {})).await?;
                Changed {
                    effect: effect!(response),
                    ..Changed::of(response.secret, response.durability)?
                }
            }
            Self::RandomPassword(password) => {
                return show(
                    format,
                    &view::Password { password: password.generate(&client).await? },
                );
            }
            Self::Exec(exec) => return exec.run(&client).await,
        };
        show(format, &changed)
    }
}

async fn all(
    client: &Client,
    mut request: v1::ListSecretsRequest,
    listing: Listing,
) -> anyhow::Result<Vec<v1::Secret>> {
    let mut secrets = Vec::new();
    loop {
        let page = client.list_secrets(request.clone()).await?;
        secrets.extend(page.secrets);
        if listing.is_full(&mut secrets, page.sorted.as_ref())? || page.next_page_token.is_empty() {
            return Ok(secrets);
        }
        request.page_token = page.next_page_token;
    }
}
