//! The settings of a secret, and `secret defaults`.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use serde::Serialize;
use twinkeep_client::{Client, v1};

use crate::ui::output::{Show, columns};
use crate::ui::parse::{duration_ms, not_empty};

/// The ids of the arguments of [`Settings`].
pub(super) const ARGS: [&str; 3] = ["max_versions", "cas_required", "delete_versions_after"];

/// How versions are kept.
#[derive(Debug, clap::Args)]
pub(crate) struct Settings {
    /// How many versions to keep, at most 256; 0 for the default of 10.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(..=256))]
    max_versions: Option<u32>,
    /// Whether `secret put` needs --if-version or --if-revision.
    #[arg(long, value_name = "BOOL")]
    cas_required: Option<bool>,
    /// Delete new versions after this time, such as 90d, or `never`. They can be undeleted.
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    delete_versions_after: Option<u32>,
}

fn seconds(text: &str) -> Result<u32, &'static str> {
    if text == "never" {
        return Ok(0);
    }
    duration_ms(text)
        .and_then(|ms| u32::try_from(ms / 1000).ok())
        .filter(|seconds| *seconds > 0)
        .ok_or("give a duration of 1 second to 136 years, such as 12h or 90d, or `never`")
}

impl Settings {
    /// Returns `None` if no setting was given.
    pub(super) fn given(&self) -> Option<v1::SecretSettings> {
        let settings = v1::SecretSettings {
            max_versions: self.max_versions,
            cas_required: self.cas_required,
            delete_versions_after_seconds: self.delete_versions_after,
        };
        Some(settings).filter(|settings| *settings != v1::SecretSettings::default())
    }
}

#[derive(Serialize)]
pub(super) struct SettingsView {
    max_versions: Option<u32>,
    cas_required: bool,
    delete_versions_after_seconds: Option<u32>,
}

impl SettingsView {
    pub(super) fn of(settings: Option<v1::SecretSettings>) -> Self {
        let settings = settings.unwrap_or_default();
        Self {
            max_versions: settings.max_versions,
            cas_required: settings.cas_required(),
            delete_versions_after_seconds: settings.delete_versions_after_seconds,
        }
    }

    /// Returns the settings that differ from the default, in words.
    pub(super) fn text(&self) -> String {
        let period = self.delete_versions_after_seconds.map(|s| Duration::from_secs(s.into()));
        let parts = [
            self.max_versions.map(|max| format!("keep {max}")),
            self.cas_required.then(|| "require compare-and-set".to_owned()),
            period.map(|period| format!("delete after {}", humantime::format_duration(period))),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

/// Shows or changes default settings.
#[derive(Debug, clap::Args)]
pub(crate) struct Defaults {
    /// The instance, by id or name.
    #[arg(value_parser = not_empty)]
    instance: String,
    /// The KV mount to change. `secret` covers all secrets whose name does not start with `@`.
    #[arg(long, default_value = "secret")]
    mount: String,
    #[command(flatten)]
    settings: Settings,
}

impl Defaults {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<DefaultsView> {
        let (instance_id, settings) = (self.instance, self.settings.given());
        let instance = if settings.is_some() {
            let secret_defaults = Some(v1::SecretDefaults { mount: self.mount, settings });
            let request =
                v1::UpdateInstanceRequest { instance_id, secret_defaults, ..Default::default() };
            client.update_instance(request).await?.instance
        } else {
            let request = v1::DescribeInstanceRequest { instance_id, ..Default::default() };
            client.describe_instance(request).await?.instance
        };
        let all = instance.unwrap_or_default().secret_defaults.into_iter();
        Ok(DefaultsView {
            mounts: all.map(|one| (one.mount, SettingsView::of(one.settings))).collect(),
        })
    }
}

#[derive(Serialize)]
pub(super) struct DefaultsView {
    mounts: BTreeMap<String, SettingsView>,
}

impl Show for DefaultsView {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.mounts.is_empty() {
            return writeln!(out, "no defaults are set: secrets keep 10 versions");
        }
        let rows = self.mounts.iter().map(|(mount, settings)| [mount.clone(), settings.text()]);
        columns(out, ["MOUNT", "VERSIONS"], &rows.collect::<Vec<_>>())
    }
}
