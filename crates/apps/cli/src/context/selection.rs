//! The contexts that the console switches between.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::system::console_socket;
use twinkeep_client::Builder;
use twinkeep_dev::CONSOLE_SOCKET;

use super::file::{Config, DEFAULT, DEV, builder};
use super::{Context, Source};

/// The contexts as they were at the start: a later `twinkeep context use` must not redirect an open
/// page.
pub(crate) struct Selection {
    /// The current one first.
    pub(crate) names: Vec<String>,
    configs: Vec<Config>,
}

impl Selection {
    pub(crate) fn client_of(&self, name: &str) -> anyhow::Result<Builder> {
        let found = self.names.iter().zip(&self.configs).find(|(known, _)| *known == name);
        Ok(builder(found.context("there is no such context")?.1.clone()))
    }
}

impl Context {
    /// Options of the command line apply to the current context only.
    pub(crate) fn selection(&self) -> anyhow::Result<Selection> {
        let (source, config) = self.load(self.context.as_deref())?;
        let config = self.overlaid(config);
        ensure!(
            !config.endpoints.is_empty() && config.root.is_some(),
            "no cluster is configured; add one with `twinkeep context set`, or pass --endpoint \
             and --root"
        );
        let current = match source {
            Some(Source::Named(name)) => name,
            Some(Source::Dev(_)) => DEV.to_owned(),
            None => DEFAULT.to_owned(),
        };
        let mut others =
            if self.file_path().is_ok() { self.file()?.contexts } else { Default::default() };
        if self.config.is_none()
            && let Some(layout) = self.dev_layout()?
        {
            others.extend(self.dev(&layout).ok().map(|config| (DEV.to_owned(), config)));
        }
        others.remove(&current);
        let (names, configs) = [(current, config)].into_iter().chain(others).unzip();
        Ok(Selection { names, configs })
    }

    /// Returns the default control socket of the current context's console.
    pub(crate) fn console_socket(&self) -> anyhow::Result<PathBuf> {
        let name = match self.selected()? {
            Some(Source::Dev(layout)) => return Ok(layout.path(CONSOLE_SOCKET)),
            Some(Source::Named(name)) => name,
            None => DEFAULT.to_owned(),
        };
        console_socket::of_context(&name)
    }
}
