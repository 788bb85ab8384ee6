//! What a procedure needs from the program that runs it.

use std::path::{Path, PathBuf};

use futures::future::LocalBoxFuture;
use twinkeep_cli_base::ui::output::Show;
pub(crate) use twinkeep_cli_base::ui::output::shell_word;
use twinkeep_client::contexts::Config;
pub(crate) use twinkeep_client::contexts::Endpoint;
use twinkeep_client::{Client, Error};

pub(crate) use crate::caller_files::{CallerFiles, Unmatched};
pub(crate) use crate::user::announce_approval_wait;

/// The result of calls to a cluster.
pub type Called<'a, T> = LocalBoxFuture<'a, Result<T, Error>>;

/// The cluster and the caller that the user has selected, and the place for results.
pub trait Context {
    /// Shows a procedure's result.
    fn show(&self, result: &impl Show) -> anyhow::Result<()>
    where
        Self: Sized;
    /// Returns the selected endpoints and credential.
    fn config(&self) -> anyhow::Result<Config>;
    /// Creates the client. With `node_keys`, it accepts only nodes that have one of them.
    fn client(&self, node_keys: Option<Vec<[u8; 32]>>) -> anyhow::Result<Client>;
    /// Tells whether all calls go to one node.
    fn is_pinned(&self) -> bool;
    /// Gives a client the deadline of a slow call.
    fn slow(&self, client: &Client) -> Client;
    /// Makes a client wait for approvers, if the user wants that.
    fn with_approval_wait(&self, client: Client) -> Client;
    /// Returns what keeps the cluster from being healthy.
    fn problem<'a>(&self, client: &'a Client) -> Called<'a, Option<String>>;
    /// Returns the id of each data node, and the address at which it responds.
    fn data_nodes<'a>(&self, client: &'a Client) -> Called<'a, Vec<(u64, Option<String>)>>;
    /// Returns the options, other than `--config`, that select a cluster or a caller.
    fn selecting_options(&self) -> String;
    /// Returns the file with the saved contexts.
    fn file_path(&self) -> anyhow::Result<PathBuf>;
    /// Creates a client for a saved context.
    fn client_for(&self, name: &str) -> anyhow::Result<Client>;
    /// Sets the given values of a context in that file.
    fn save(
        &self,
        file: &Path,
        name: &str,
        config: &Config,
        is_current: bool,
    ) -> anyhow::Result<()>;
}
