//! Secrets as the commands show them.

use std::collections::BTreeMap;
use std::io::{self, Write};

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::v1;

use super::rotation::RotationView;
use super::settings::SettingsView;
use crate::service::{caller_names, instance_names};
use crate::ui::effect::{Effect, durable};
use crate::ui::names::Named as _;
use crate::ui::output::{Show, columns, plain, time};

pub(super) const NO_SECRET: &str = "the response has no secret";

#[derive(Serialize)]
pub(super) struct View {
    name: String,
    instance_id: String,
    key_id: String,
    description: String,
    tags: BTreeMap<String, String>,
    current_version_id: String,
    created_by: String,
    created: String,
    updated: String,
    deletion: Option<String>,
    revision: u64,
    has_policy: bool,
    settings: SettingsView,
    custom_metadata: BTreeMap<String, String>,
    rotation: Option<RotationView>,
}

impl View {
    fn of(secret: v1::Secret) -> Self {
        Self {
            name: secret.name,
            instance_id: secret.instance_id,
            key_id: secret.key_id,
            description: secret.description,
            tags: secret.tags.into_iter().map(|tag| (tag.key, tag.value)).collect(),
            current_version_id: secret.current_version_id,
            created_by: secret.created_by,
            created: time(secret.created_unix_ms),
            updated: time(secret.updated_unix_ms),
            deletion: (secret.deletion_unix_ms != 0).then(|| time(secret.deletion_unix_ms)),
            revision: secret.revision,
            has_policy: secret.has_policy,
            rotation: secret.rotation.map(RotationView::of),
            settings: SettingsView::of(secret.settings),
            custom_metadata: secret
                .custom_metadata
                .into_iter()
                .map(|one| (one.key, one.value))
                .collect(),
        }
    }

    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let lines = [
            ("secret", self.name.clone()),
            ("instance", instance_names::label(&self.instance_id)),
            ("key", self.key_id.clone()),
            ("description", self.description.clone()),
            ("current", self.current_version_id.clone()),
            ("versions", self.settings.text()),
            ("revision", self.revision.to_string()),
            ("created", format!("{} by {}", self.created, caller_names::label(&self.created_by))),
            ("updated", self.updated.clone()),
            ("deletion", self.deletion.clone().unwrap_or_default()),
            ("policy", if self.has_policy { "yes" } else { "" }.to_owned()),
        ];
        let tags = self.tags.iter().map(|(name, value)| ("tag", format!("{name}={value}")));
        lines
            .into_iter()
            .chain(tags)
            .chain(
                self.custom_metadata
                    .iter()
                    .map(|(key, value)| ("metadata", format!("{key}={value}"))),
            )
            .chain(self.rotation.iter().flat_map(RotationView::lines))
            .filter(|(_, text)| !text.is_empty())
            .try_for_each(|(label, text)| writeln!(out, "{label:12} {}", plain(&text)))
    }
}

#[derive(Serialize)]
pub(super) struct Version {
    version_id: String,
    stages: Vec<String>,
    key_id: String,
    binary: bool,
    created_by: String,
    created: String,
    number: u64,
    state: &'static str,
    deletion: Option<String>,
}

impl Version {
    pub(super) fn of(version: v1::SecretVersion) -> Self {
        Self {
            state: match version.state {
                0 => v1::SecretVersionState::Active.short(),
                state => v1::SecretVersionState::name(state),
            },
            version_id: version.version_id,
            number: version.number,
            stages: version.stages,
            key_id: version.key_id,
            binary: version.binary,
            created_by: version.created_by,
            created: time(version.created_unix_ms),
            deletion: (version.deletion_unix_ms != 0).then(|| time(version.deletion_unix_ms)),
        }
    }

    fn state_text(&self) -> String {
        match (self.state, &self.deletion) {
            ("ACTIVE", Some(time)) => format!("ACTIVE until {time}"),
            (state, _) => state.to_owned(),
        }
    }
}

#[derive(Serialize)]
pub(super) struct Changed {
    pub(super) secret: View,
    /// The version that was added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version_id: Option<String>,
    /// The versions that were not re-encrypted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) lost_version_ids: Vec<String>,
    /// The versions that were deleted, undeleted or destroyed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) versions: Vec<Version>,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    pub(super) effect: Option<Effect>,
    pub(super) durability: &'static str,
}

impl Changed {
    pub(super) fn of(secret: Option<v1::Secret>, durability: i32) -> anyhow::Result<Self> {
        Ok(Self {
            secret: View::of(secret.context(NO_SECRET)?),
            version_id: None,
            lost_version_ids: Vec::new(),
            versions: Vec::new(),
            effect: None,
            durability: v1::Durability::name(durability),
        })
    }
}

impl Show for Changed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        self.secret.table(out)?;
        self.version_id.iter().try_for_each(|id| writeln!(out, "new version  {id}"))?;
        for id in &self.lost_version_ids {
            writeln!(out, "lost version {}: its key was destroyed", plain(id))?;
        }
        for version in &self.versions {
            writeln!(
                out,
                "version      {} is {}",
                plain(&version.version_id),
                version.state_text()
            )?;
        }
        self.effect.iter().try_for_each(|effect| effect.table(out))?;
        durable(out, Some(self.durability))
    }
}

#[derive(Serialize)]
pub(super) struct Described {
    secret: View,
    #[serde(flatten)]
    versions: Versions,
}

impl Described {
    pub(super) fn of(secret: v1::Secret, versions: Vec<v1::SecretVersion>) -> Self {
        Self { secret: View::of(secret), versions: Versions::of(versions) }
    }
}

impl Show for Described {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        self.secret.table(out)?;
        writeln!(out)?;
        self.versions.table(out)
    }
}

#[derive(Serialize)]
pub(super) struct Versions {
    versions: Vec<Version>,
}

impl Versions {
    pub(super) fn of(versions: Vec<v1::SecretVersion>) -> Self {
        Self { versions: versions.into_iter().map(Version::of).collect() }
    }
}

impl Show for Versions {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |version: &Version| {
            [
                &version.version_id,
                &version.stages.join(","),
                &version.created,
                &caller_names::label(&version.created_by),
                &version.key_id,
                &version.state_text(),
            ]
            .map(String::clone)
        };
        columns(
            out,
            ["VERSION", "STAGES", "CREATED", "BY", "KEY", "STATE"],
            &self.versions.iter().map(row).collect::<Vec<_>>(),
        )
    }
}

#[derive(Serialize)]
pub(super) struct Listed {
    secrets: Vec<View>,
}

impl Listed {
    pub(super) fn of(secrets: Vec<v1::Secret>) -> Self {
        Self { secrets: secrets.into_iter().map(View::of).collect() }
    }
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |secret: &View| {
            [
                &secret.name,
                &secret.current_version_id,
                &secret.updated,
                secret.deletion.as_deref().unwrap_or("-"),
                &secret.description,
            ]
            .map(str::to_owned)
        };
        columns(
            out,
            ["NAME", "CURRENT", "UPDATED", "DELETION", "DESCRIPTION"],
            &self.secrets.iter().map(row).collect::<Vec<_>>(),
        )
    }
}

#[derive(Serialize)]
pub(super) struct Password {
    pub(super) password: String,
}

impl Show for Password {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.password)
    }
}
