//! The CLI's contexts: a cluster, a credential and an instance under a name.
//! [`Builder::from_context`] loads one, and the CLI uses this module too.
//!
//! The first of these sources that exists is used:
//!
//! 1. the given file or `$TWINKEEP_CONFIG`, with the given context or `$TWINKEEP_CONTEXT`, or else
//!    the file's current context;
//! 2. the given context or `$TWINKEEP_CONTEXT` in `~/.config/twinkeep/config.toml` (or under
//!    `$XDG_CONFIG_HOME`), where `dev` is the development cluster;
//! 3. the development cluster in `$TWINKEEP_HOME`;
//! 4. the context selected with `twinkeep context use`;
//! 5. the development cluster in `.dev`;
//! 6. the only cluster of a file without named contexts.
//!
//! `$TWINKEEP_TOKEN_FILE` replaces the credential, unless a context with a credential was named.

mod dev;
mod file;

use std::env;
use std::error::Error;
use std::path::{Path, PathBuf};

use twinkeep_files::text::plain;

#[doc(hidden)]
pub use self::dev::DEV_INSTANCE_FILE;
pub use self::file::{Config, Endpoint};
#[doc(hidden)]
pub use self::file::{DEFAULT, DEV, File, check_name, parse_instance};
use crate::builder::Builder;
#[doc(hidden)]
pub use crate::credentials::{SIGN_IN_EXTENSION, is_sign_in};

/// Why a context cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ContextError {
    message: String,
    #[source]
    source: Option<Box<dyn Error + Send + Sync>>,
}

impl ContextError {
    fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), source: None }
    }

    fn of_file(action: &str, path: &Path, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { message: format!("cannot {action} {}", shown(path)), source: Some(cause.into()) }
    }
}

/// Selects a context. The environment supplies what is not set here.
#[derive(Debug, Clone, Default)]
pub struct Selector {
    /// The configuration file, as in `twinkeep --config`.
    pub config: Option<PathBuf>,
    /// The context's name, as in `twinkeep --context`.
    pub context: Option<String>,
}

/// Where a context is defined.
#[doc(hidden)]
#[derive(Debug)]
pub enum Source {
    /// In the file, under this name.
    Named(String),
    /// By the development cluster in this directory.
    Dev(PathBuf),
}

impl Builder {
    /// Returns a builder with the cluster, credential and instance of a
    /// [CLI context](crate::contexts): the named one, or else the one that the CLI would use.
    ///
    /// # Errors
    /// [`ContextError`] if there is no such context, or its file is invalid.
    pub fn from_context(name: Option<&str>) -> Result<Self, ContextError> {
        Ok(Selector { config: None, context: name.map(str::to_owned) }.load()?.builder())
    }
}

impl Selector {
    /// Loads the context. [`Config::builder`] turns it into a client.
    ///
    /// # Errors
    /// [`ContextError`] if there is no such context, or its file is invalid.
    pub fn load(self) -> Result<Config, ContextError> {
        let this = self.with_environment();
        let source = this.selected()?.ok_or_else(|| {
            ContextError::new(
                "no cluster is configured: run `twinkeep dev up` or `twinkeep context set`",
            )
        })?;
        Ok(this.with_environment_token(this.read(&source)?))
    }
}

/// The steps of [`Selector::load`], between which the CLI applies its flags. Not a stable API.
#[doc(hidden)]
impl Selector {
    /// Takes the file and the name from the environment, unless they are set.
    #[must_use]
    pub fn with_environment(self) -> Self {
        let named = || Some(variable("TWINKEEP_CONTEXT")?.to_string_lossy().into_owned());
        Self {
            config: self.config.or_else(|| variable("TWINKEEP_CONFIG")),
            context: self.context.or_else(named),
        }
    }

    /// Selects the source in the order that the module comment lists.
    pub fn selected(&self) -> Result<Option<Source>, ContextError> {
        if let Some(name) = &self.context {
            return self.named(name).map(Some);
        }
        if let Some(path) = &self.config {
            return File::read(path)?.current.map(Source::Named).map(Some).ok_or_else(|| {
                let path = shown(path);
                ContextError::new(format!(
                    "{path} has no current context; select one with `--context`"
                ))
            });
        }
        let file = if self.file_path().is_ok() { self.file()? } else { File::default() };
        let chosen = file.current.as_ref().filter(|_| !file.unnamed);
        let home = Some(Self::dev_home()).filter(|home| dev::exists(home));
        match (home, chosen) {
            (Some(home), _) if env::var_os("TWINKEEP_HOME").is_some() => {
                Ok(Some(Source::Dev(home)))
            }
            (_, Some(name)) => self.named(name).map(Some),
            (Some(home), None) => Ok(Some(Source::Dev(home))),
            (None, None) => Ok(file.current.map(Source::Named)),
        }
    }

    /// Returns the source of the context with this name.
    pub fn named(&self, name: &str) -> Result<Source, ContextError> {
        let home = Self::dev_home();
        if name != DEV || self.config.is_some() {
            Ok(Source::Named(name.to_owned()))
        } else if dev::exists(&home) {
            Ok(Source::Dev(home))
        } else {
            Err(ContextError::new(format!(
                "there is no development cluster in {}; create one with `twinkeep dev up`",
                shown(&home)
            )))
        }
    }

    /// Reads the settings of a source.
    pub fn read(&self, source: &Source) -> Result<Config, ContextError> {
        match source {
            Source::Named(name) => self.file()?.take(name, &self.file_path()?),
            Source::Dev(home) => dev::read(home),
        }
    }

    /// Replaces the credential with `$TWINKEEP_TOKEN_FILE`, and drops a certificate beside a token.
    #[must_use]
    pub fn with_environment_token(&self, mut config: Config) -> Config {
        // The environment's token may be for another cluster than a context that is named.
        let has_credential = config.certificate.is_some() || config.token_file.is_some();
        if self.context.is_none() || !has_credential {
            config.token_file = variable("TWINKEEP_TOKEN_FILE").or(config.token_file);
        }
        if config.token_file.is_some() {
            (config.certificate, config.private_key) = (None, None);
        }
        config
    }

    /// Returns the file with the contexts: the one that was named, or else the user's own.
    pub fn file_path(&self) -> Result<PathBuf, ContextError> {
        let folder = variable("XDG_CONFIG_HOME").filter(|path| path.is_absolute());
        let folder = folder.or_else(|| Some(variable("HOME")?.join(".config")));
        let own = folder.map(|folder| folder.join("twinkeep/config.toml"));
        let problem = "$HOME is not set; pass a file with `--config`";
        self.config.clone().or(own).ok_or_else(|| ContextError::new(problem))
    }

    /// Reads that file.
    pub fn file(&self) -> Result<File, ContextError> {
        match &self.config {
            Some(path) => File::read(path),
            None => File::read_if_there(&self.file_path()?),
        }
    }

    /// Returns the directory of the development cluster, which may not exist.
    #[must_use]
    pub fn dev_home() -> PathBuf {
        env::var_os("TWINKEEP_HOME").map_or_else(|| ".dev".into(), PathBuf::from)
    }
}

fn variable(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn shown(path: &Path) -> String {
    plain(&path.to_string_lossy())
}
