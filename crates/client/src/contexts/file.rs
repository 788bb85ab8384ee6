//! The configuration file: one cluster, or several with a name each.
//!
//! One cluster:
//!
//! ```toml
//! endpoints = [{ zone = "zone-a", address = "10.0.1.11:7100" }, { address = "10.0.2.11:7100" }]
//! zone = "zone-a"                  # the zone that this machine is in
//! root = "endpoint-root.pem"       # paths are relative to this file
//! certificate = "app.pem"
//! private-key = "app.key"
//! ```
//!
//! Several, as `twinkeep context set` writes them:
//!
//! ```toml
//! current-context = "prod"
//!
//! [contexts.prod]
//! endpoints = [{ zone = "zone-a", address = "10.0.1.11:7100" }]
//! root = "prod/endpoint-root.pem"
//! certificate = "prod/app.pem"
//! private-key = "prod/app.key"
//! ```
//!
//! A file of the first form counts as one context, called `default`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::InstanceName;
use twinkeep_files::input;
use twinkeep_files::text::from_toml;

use super::{ContextError, shown};
use crate::builder::Builder;

/// The context name of a file that has no named contexts.
pub const DEFAULT: &str = "default";
/// The context name of the development cluster, which a file must not use.
pub const DEV: &str = "dev";
/// Longest name of a context, in bytes.
const NAME_LEN_MAX: usize = 64;

/// The settings of a context.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    /// The nodes to call.
    #[serde(default)]
    pub endpoints: Vec<Endpoint>,
    /// The zone that this machine is in.
    pub zone: Option<String>,
    /// The file with the root certificates.
    pub root: Option<PathBuf>,
    /// The caller's certificate file.
    pub certificate: Option<PathBuf>,
    /// The file with that certificate's private key.
    pub private_key: Option<PathBuf>,
    /// A file with a bearer token or JWT, which is used instead of the certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// The name or id of the instance for calls that name none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
}

/// A node to call.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Endpoint {
    /// Its zone, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Its `address:port`.
    pub address: String,
}

/// All contexts of a file.
#[derive(Debug, Default)]
pub struct File {
    /// The one that is used unless another is named.
    pub current: Option<String>,
    /// Whether the file has the form without names.
    pub unnamed: bool,
    /// The contexts by name.
    pub contexts: BTreeMap<String, Config>,
}

/// The contents of a file, in either form.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Text {
    current_context: Option<String>,
    #[serde(default)]
    contexts: BTreeMap<String, Config>,
    endpoints: Option<Vec<Endpoint>>,
    zone: Option<String>,
    root: Option<PathBuf>,
    certificate: Option<PathBuf>,
    private_key: Option<PathBuf>,
    token_file: Option<PathBuf>,
    instance: Option<String>,
}

impl File {
    /// Reads a file. Its paths are relative to its directory.
    pub fn read(path: &Path) -> Result<Self, ContextError> {
        let text = input::text(path).map_err(|error| ContextError::of_file("read", path, error))?;
        let file = Self::parse(&text).map_err(|why| ContextError::of_file("parse", path, why))?;
        let folder = path.parent().unwrap_or(Path::new(""));
        let contexts =
            file.contexts.into_iter().map(|(name, config)| (name, config.beside(folder)));
        Ok(Self { contexts: contexts.collect(), ..file })
    }

    /// Reads a file that may be missing: then it has no contexts.
    pub fn read_if_there(path: &Path) -> Result<Self, ContextError> {
        if path.exists() { Self::read(path) } else { Ok(Self::default()) }
    }

    /// Parses the text of a file, and leaves its paths as they are.
    pub fn parse(text: &str) -> Result<Self, ContextError> {
        let Text {
            current_context,
            contexts,
            endpoints,
            zone,
            root,
            certificate,
            private_key,
            token_file,
            instance,
        } = from_toml(text).map_err(|error| ContextError::new(error.to_string()))?;
        for name in contexts.values().flat_map(|config| &config.instance).chain(&instance) {
            parse_instance(name)
                .map_err(|remedy| ContextError::new(format!("`instance` is invalid: {remedy}")))?;
        }
        for name in contexts.keys() {
            check_name(name)?;
        }
        let others = zone.is_some() || root.is_some() || certificate.is_some();
        let Some(endpoints) = endpoints else {
            if others || private_key.is_some() || token_file.is_some() || instance.is_some() {
                return Err(ContextError::new(
                    "`endpoints` is required with `root` and the other top-level settings",
                ));
            }
            return Ok(Self { current: current_context, unnamed: false, contexts });
        };
        if !contexts.is_empty() || current_context.is_some() {
            return Err(ContextError::new(format!(
                "move the top-level cluster settings into `[contexts.{DEFAULT}]`"
            )));
        }
        let config =
            Config { endpoints, zone, root, certificate, private_key, token_file, instance };
        let contexts = BTreeMap::from([(DEFAULT.to_owned(), config)]);
        Ok(Self { current: Some(DEFAULT.to_owned()), unnamed: true, contexts })
    }

    /// Takes a context out by its name.
    pub(super) fn take(mut self, name: &str, path: &Path) -> Result<Config, ContextError> {
        let names = self.contexts.keys().cloned().collect::<Vec<_>>().join(", ");
        self.contexts.remove(name).ok_or_else(|| {
            let there = if names.is_empty() { "none".to_owned() } else { names };
            ContextError::new(format!(
                "there is no context `{name}` in {}; available: {there}. See `twinkeep context \
                 list`",
                shown(path)
            ))
        })
    }
}

/// Refuses what could not be typed as a name or is taken.
pub fn check_name(name: &str) -> Result<(), ContextError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || name.len() > NAME_LEN_MAX || !name.chars().all(allowed) {
        return Err(ContextError::new(format!(
            "`{name}` is not a valid context name: use 1 to {NAME_LEN_MAX} characters from a-z, \
             0-9, `-`, `_`, `.`"
        )));
    }
    if name == DEV {
        return Err(ContextError::new(format!(
            "`{DEV}` is reserved for the development cluster; choose another name"
        )));
    }
    Ok(())
}

/// Reads an instance's name or id, or returns a remedy.
pub fn parse_instance(text: &str) -> Result<String, &'static str> {
    if text == "alias" {
        // `alias/alias/NAME` would be read as an alias without an instance.
        return Err("give this instance's id instead of its name");
    }
    let is_valid = text.parse::<InstanceId>().is_ok() || text.parse::<InstanceName>().is_ok();
    is_valid.then(|| text.to_owned()).ok_or("give a name or id from `twinkeep instance list`")
}

impl Config {
    /// Takes paths as relative to a folder.
    fn beside(self, folder: &Path) -> Self {
        let absolute = |path: Option<PathBuf>| path.map(|path| folder.join(path));
        Self {
            root: absolute(self.root),
            certificate: absolute(self.certificate),
            private_key: absolute(self.private_key),
            token_file: absolute(self.token_file),
            ..self
        }
    }

    /// Returns a builder for a client with these settings.
    #[must_use]
    pub fn builder(self) -> Builder {
        let mut builder = Builder::default();
        for Endpoint { zone, address } in self.endpoints {
            builder = match zone {
                Some(zone) => builder.endpoint_in(zone, address),
                None => builder.endpoint(address),
            };
        }
        if let Some(zone) = self.zone {
            builder = builder.zone(zone);
        }
        if let Some(instance) = self.instance {
            builder = builder.instance(instance);
        }
        if let Some(root) = self.root {
            builder = builder.root_file(root);
        }
        if let Some(path) = self.token_file {
            if super::is_sign_in(&path) {
                // The first call may have to wait for the identity provider.
                builder = builder.crypto_deadline(crate::call::CONTROL_LIMIT);
            }
            builder = builder.token_file(path);
        }
        if let (Some(certificate), Some(key)) = (self.certificate, self.private_key) {
            builder = builder.identity_files(certificate, key);
        }
        builder
    }
}

impl Endpoint {
    /// Reads `ADDRESS:PORT` or `ZONE=ADDRESS:PORT`.
    ///
    /// # Errors
    /// A text that names those forms.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (zone, address) = match text.split_once('=') {
            Some((zone, address)) => (Some(zone.to_owned()), address),
            None => (None, text),
        };
        if zone.as_deref() == Some("") || !address.contains(':') {
            return Err("expected ADDRESS:PORT or ZONE=ADDRESS:PORT".to_owned());
        }
        Ok(Self { zone, address: address.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns an example of the manual above.
    fn manual(number: usize) -> String {
        let text = include_str!("file.rs").split("```").nth(2 * number + 1).unwrap();
        let lines =
            text.lines().skip(1).map(|line| line.trim_start_matches("//!").to_owned() + "\n");
        lines.collect()
    }

    fn read(text: &str) -> (tempfile::TempDir, Result<File, ContextError>) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config.toml");
        fs::write(&path, text).unwrap();
        let file = File::read(&path);
        (folder, file)
    }

    #[test]
    fn documented_examples_parse_and_paths_are_relative_to_the_file() {
        let (folder, file) = read(&manual(0));
        let file = file.unwrap();
        assert!(file.unnamed && file.current.as_deref() == Some(DEFAULT));
        let config = &file.contexts[DEFAULT];
        assert_eq!(config.endpoints.len(), 2);
        assert_eq!(*config.root.as_ref().unwrap(), folder.path().join("endpoint-root.pem"));

        let (folder, file) = read(&manual(1));
        let file = file.unwrap();
        assert!(!file.unnamed && file.current.as_deref() == Some("prod"));
        let key = file.contexts["prod"].private_key.as_ref().unwrap();
        assert_eq!(*key, folder.path().join("prod/app.key"));
    }

    #[test]
    fn invalid_file_is_refused_by_name() {
        for text in [
            "endpoints = []\npassword = \"x\"\n",
            "endpoints = []\ncurrent-context = \"prod\"\n",
            "root = \"x\"\n",
            "endpoints = []\ninstance = \"a/b\"\n",
            "[contexts.dev]\nendpoints = []\n",
            "[contexts.\"a b\"]\nendpoints = []\n",
            "[contexts.prod]\nendpoint = []\n",
        ] {
            let error = read(text).1.unwrap_err().to_string();
            assert!(error.contains("config.toml"), "{text}: {error}");
        }
    }

    #[test]
    fn unknown_context_error_lists_the_existing_contexts() {
        let file = read(&manual(1)).1.unwrap();
        let error = file.take("test", Path::new("config.toml")).unwrap_err().to_string();
        assert!(error.contains("available: prod") && error.contains("context list"), "{error}");
    }

    #[test]
    fn endpoint_may_name_its_zone() {
        let endpoint = |zone: Option<&str>| Endpoint {
            zone: zone.map(str::to_owned),
            address: "10.0.1.11:7100".to_owned(),
        };
        assert_eq!(Endpoint::parse("10.0.1.11:7100"), Ok(endpoint(None)));
        assert_eq!(Endpoint::parse("a=10.0.1.11:7100"), Ok(endpoint(Some("a"))));
        assert!(Endpoint::parse("=10.0.1.11:7100").is_err());
        assert!(Endpoint::parse("10.0.1.11").is_err());
    }
}
