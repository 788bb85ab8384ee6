//! Selects the cluster and the caller.
//!
//! [`twinkeep_client::contexts`] selects and reads the context, as it does for applications.
//!
//! Flags override individual values of the source. A single `--endpoint` pins every call to that
//! node.

pub(crate) mod file;
pub(crate) mod instance;
pub(crate) mod selection;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use twinkeep_client::Client;
use twinkeep_client::contexts::{self, Selector};
use twinkeep_dev::Layout;
pub(crate) use twinkeep_ops::caller_files::CallerFiles;
use twinkeep_ops::caller_files::not_built;
use twinkeep_ops::user::announce_approval_wait;

use crate::ui::duration;
use crate::ui::exit::IS_DEVELOPMENT;
use crate::ui::output::Format;
pub(crate) use crate::ui::output::shell_word;
pub(crate) use file::Endpoint;
use file::{Config, DEV, File};

/// The default caller in a development cluster; `--as` overrides it.
const DEV_CALLER: &str = "app";

/// The global options: the cluster, the caller and the output format.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Cluster and output")]
pub(crate) struct Context {
    /// Configuration file to use instead of the development cluster or
    /// ~/.config/twinkeep/config.toml. Default: $TWINKEEP_CONFIG.
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Context to use instead of the current one; see `twinkeep context list`. Default:
    /// $TWINKEEP_CONTEXT.
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// Node to call instead of the configured endpoints. Can be repeated; if given once, no other
    /// node is called.
    #[arg(
        long = "endpoint",
        global = true,
        value_name = "[ZONE=]ADDRESS:PORT",
        value_parser = Endpoint::parse
    )]
    endpoints: Vec<Endpoint>,
    /// Root certificates for verifying endpoints, in PEM.
    #[arg(long, global = true, value_name = "FILE")]
    root: Option<PathBuf>,
    /// The caller's certificate, PEM.
    #[arg(long, global = true, value_name = "FILE", requires = "private_key")]
    certificate: Option<PathBuf>,
    /// The caller's private key, PEM.
    #[arg(long, global = true, value_name = "FILE", requires = "certificate")]
    private_key: Option<PathBuf>,
    /// File with a bearer token or JWT to call with, instead of a certificate. Default:
    /// $TWINKEEP_TOKEN_FILE.
    #[arg(long, global = true, value_name = "FILE", conflicts_with_all = ["certificate", "as"])]
    token_file: Option<PathBuf>,
    /// Caller identity in a development cluster: `app` or `admin`.
    #[arg(long = "as", id = "as", global = true, value_name = "CALLER")]
    caller: Option<String>,
    /// Call timeout, including retries, from 1s to 1d.
    #[arg(
        long,
        global = true,
        value_name = "DURATION",
        value_parser = duration::seconds(1..=86_400_u64)
    )]
    timeout: Option<u64>,
    /// If a change needs approval, wait for the approvers instead of failing.
    #[arg(long, global = true)]
    pub(crate) wait_for_approval: bool,
    /// If a change needs approval, tell the approvers why you want it.
    #[arg(long, global = true, value_name = "TEXT")]
    #[arg(value_parser = crate::ui::parse::approval_reason)]
    approval_reason: Option<String>,
    /// Output format.
    #[arg(long, global = true, value_enum, default_value_t)]
    output: Format,
}

/// The source of a configuration.
#[derive(Debug)]
pub(crate) enum Source {
    /// A context of the file.
    Named(String),
    /// A development cluster.
    Dev(Box<Layout>),
}

impl Source {
    fn open(source: contexts::Source) -> anyhow::Result<Self> {
        Ok(match source {
            contexts::Source::Named(name) => Self::Named(name),
            contexts::Source::Dev(home) => Self::Dev(Box::new(Layout::open(&home)?)),
        })
    }
}

impl Context {
    /// Takes from the environment what the command line does not say. clap would do so too, and
    /// then show `--config` in each example of usage as if it had to be given.
    pub(crate) fn with_environment(self) -> Self {
        let Selector { config, context } = self.selector().with_environment();
        Self { config, context, ..self }
    }

    pub(crate) fn selector(&self) -> Selector {
        Selector { config: self.config.clone(), context: self.context.clone() }
    }

    /// Returns how to print.
    pub(crate) fn format(&self) -> Format {
        self.output
    }

    /// Returns the options that chose the cluster and the caller, each behind a space: a command
    /// that is printed to be typed next needs them too.
    pub(crate) fn options(&self) -> String {
        let file = |option: &str, path: &Option<PathBuf>| {
            path.as_ref().map(|path| format!(" --{option} {}", shell_word(&path.to_string_lossy())))
        };
        let name = |option: &str, name: &Option<String>| {
            name.as_ref().map(|name| format!(" --{option} {name}"))
        };
        let endpoints = self.endpoints.iter().map(|endpoint| match &endpoint.zone {
            Some(zone) => format!(" --endpoint {zone}={}", endpoint.address),
            None => format!(" --endpoint {}", endpoint.address),
        });
        let chosen = [
            file("config", &self.config),
            name("context", &self.context),
            file("root", &self.root),
            file("certificate", &self.certificate),
            file("private-key", &self.private_key),
            file("token-file", &self.token_file),
            name("as", &self.caller),
        ];
        chosen.into_iter().flatten().chain(endpoints).collect()
    }

    /// Returns ` --config FILE` if a file was chosen, for a command that is printed.
    pub(crate) fn config_option(&self) -> String {
        let option = |path: &PathBuf| format!(" --config {}", shell_word(&path.to_string_lossy()));
        self.config.as_ref().map(option).unwrap_or_default()
    }

    /// Returns the name of the context in use.
    pub(crate) fn name(&self) -> Option<String> {
        Some(match self.selected().ok()?? {
            Source::Named(name) => name,
            Source::Dev(_) => DEV.to_owned(),
        })
    }

    /// Returns the default instance. [`Self::client`] reports an unreadable context.
    pub(crate) fn instance(&self) -> Option<String> {
        self.load(None).ok()?.1.instance
    }

    /// Creates the client.
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(self.connect()?.0)
    }

    /// Creates a client for a saved context, whichever is current.
    pub(crate) fn client_for(&self, name: &str) -> anyhow::Result<Client> {
        Ok(self.build(self.load(Some(name))?.1, None)?.0)
    }

    /// Creates the client, and returns the configured addresses.
    pub(crate) fn connect(&self) -> anyhow::Result<(Client, Vec<String>)> {
        self.connect_with(None)
    }

    /// As [`Self::connect`]. `node_keys` replace the root certificates.
    pub(crate) fn connect_with(
        &self,
        node_keys: Option<Vec<[u8; 32]>>,
    ) -> anyhow::Result<(Client, Vec<String>)> {
        self.build(self.effective()?, node_keys)
    }

    /// Creates a client without the configured credential, which may be missing or have expired.
    pub(crate) fn anonymous_client(&self) -> anyhow::Result<Client> {
        let config = self.effective()?;
        Ok(self.build(Config { certificate: None, token_file: None, ..config }, None)?.0)
    }

    fn build(
        &self,
        config: Config,
        node_keys: Option<Vec<[u8; 32]>>,
    ) -> anyhow::Result<(Client, Vec<String>)> {
        if config.endpoints.is_empty() {
            bail!(
                "no cluster is configured: start one with `twinkeep setup` (production) or \
                 `twinkeep dev up`, add one with `twinkeep context set`, pass a file with \
                 `--config`, or pass `--endpoint`, `--root`, `--certificate` and `--private-key`"
            );
        }
        let addresses: Vec<_> = config.endpoints.iter().map(|node| node.address.clone()).collect();
        let certificate = config.certificate.clone().unwrap_or_default();
        let builder = file::builder(config).request_ids(true);
        let built = match node_keys {
            Some(keys) => builder.node_keys(keys).build(),
            None => builder.build(),
        };
        let mut client = built.map_err(|error| not_built(error, &certificate))?;
        if let Some(address) = self.pinned() {
            // A client of one node learns of the leader and would call it too.
            client = client
                .at(address)
                .with_context(|| format!("`{address}` is not a valid address"))?;
        }
        if let Some(seconds) = self.timeout {
            client = client.with_deadline(Duration::from_secs(seconds));
        }
        Ok((self.with_approval_wait(client), addresses))
    }

    /// Applies `--wait-for-approval` and `--approval-reason` to a client.
    pub(crate) fn with_approval_wait(&self, mut client: Client) -> Client {
        if let Some(reason) = &self.approval_reason {
            client = client.with_approval_reason(reason);
        }
        if self.wait_for_approval {
            client.waiting_for_approval(announce_approval_wait)
        } else {
            client
        }
    }

    /// Returns the configuration that commands use, with the flags applied.
    pub(crate) fn effective(&self) -> anyhow::Result<Config> {
        Ok(self.overlaid(self.load(self.context.as_deref())?.1))
    }

    /// Tells whether the time for a call was chosen.
    pub(crate) fn has_timeout(&self) -> bool {
        self.timeout.is_some()
    }

    /// Returns the file of the caller's certificate, if one is configured.
    pub(crate) fn certificate_file(&self) -> anyhow::Result<Option<PathBuf>> {
        Ok(self.effective()?.certificate)
    }

    /// Returns the files of the caller's certificate and key, unless it calls with a token.
    pub(crate) fn identity_files(&self) -> anyhow::Result<Option<(PathBuf, PathBuf)>> {
        let config = self.effective()?;
        Ok(config.certificate.zip(config.private_key))
    }

    /// Returns the development cluster of this machine that commands use, or the one in `home`;
    /// refuses any other cluster. `to_do` is what is asked for, as it is typed.
    pub(crate) fn development(
        &self,
        home: Option<&Path>,
        to_do: &'static str,
    ) -> anyhow::Result<Layout> {
        let given = self.given();
        let files = [&given.root, &given.certificate, &given.private_key];
        if !given.endpoints.is_empty() || files.into_iter().any(Option::is_some) {
            return Err(not_development("`--endpoint`, `--root` or `--certificate`", to_do));
        }
        let is_dev = self.config.is_none() && self.context.as_deref() == Some(DEV);
        let is_named = self.config.is_some() || self.context.is_some();
        if !is_dev
            && (is_named || home.is_none())
            && let Some(Source::Named(name)) = self.selected()?
        {
            return Err(not_development(&format!("the context `{name}`"), to_do));
        }
        let home = home.map_or_else(Selector::dev_home, Path::to_path_buf);
        // Processes are identified by the paths on their command lines, which must not depend on
        // the working directory.
        Layout::open(&std::path::absolute(home)?)
    }

    /// Returns the one node that calls are bound to.
    pub(crate) fn pinned(&self) -> Option<&str> {
        match &self.endpoints[..] {
            [one] => Some(&one.address),
            _ => None,
        }
    }

    /// Returns the configuration of a context, or of the one that commands use, and where it comes
    /// from.
    pub(crate) fn load(&self, name: Option<&str>) -> anyhow::Result<(Option<Source>, Config)> {
        let source = match name {
            Some(name) => Some(Source::open(self.selector().named(name)?)?),
            None => self.selected()?,
        };
        let config = match &source {
            Some(Source::Named(name)) => {
                self.selector().read(&contexts::Source::Named(name.clone()))?
            }
            Some(Source::Dev(layout)) => self.dev(layout)?,
            None => Config::default(),
        };
        if self.caller.is_some() && !matches!(source, Some(Source::Dev(_))) {
            bail!(
                "`--as` applies only to a development cluster; use another context for another \
                 caller"
            );
        }
        Ok((source, config))
    }

    /// Selects the source of the context that commands use.
    pub(crate) fn selected(&self) -> anyhow::Result<Option<Source>> {
        self.selector().selected()?.map(Source::open).transpose()
    }

    /// Returns the file with the contexts: the one that was named, else the user's own.
    pub(crate) fn file_path(&self) -> anyhow::Result<PathBuf> {
        Ok(self.selector().file_path()?)
    }

    /// Reads that file.
    pub(crate) fn file(&self) -> anyhow::Result<File> {
        Ok(self.selector().file()?)
    }

    pub(crate) fn dev_layout(&self) -> anyhow::Result<Option<Layout>> {
        Layout::load(&Selector::dev_home())
    }

    /// Returns the context of a development cluster, with the caller of `--as`.
    pub(crate) fn dev(&self, layout: &Layout) -> anyhow::Result<Config> {
        let caller = self.caller.as_deref().unwrap_or(DEV_CALLER);
        IS_DEVELOPMENT.store(true, std::sync::atomic::Ordering::Relaxed);
        let callers = layout.path("callers");
        let certificate = callers.join(format!("{caller}.pem"));
        if self.certificate.is_none() && !certificate.exists() {
            bail!(
                "the development cluster has no caller `{caller}`: {} is missing",
                certificate.display()
            );
        }
        Ok(Config {
            private_key: Some(callers.join(format!("{caller}.key"))),
            certificate: Some(certificate),
            ..self.selector().read(&contexts::Source::Dev(layout.path("")))?
        })
    }

    /// The connection settings from the command line.
    pub(crate) fn given(&self) -> Config {
        Config {
            endpoints: self.endpoints.clone(),
            zone: None,
            root: self.root.clone(),
            certificate: self.certificate.clone(),
            private_key: self.private_key.clone(),
            token_file: self.token_file.clone(),
            instance: None,
        }
    }

    fn overlaid(&self, config: Config) -> Config {
        let given = self.given();
        let config = match self.caller {
            Some(_) => config,
            None => self.selector().with_environment_token(config),
        };
        let default = config.token_file.filter(|_| given.certificate.is_none());
        let token_file = given.token_file.or(default);
        Config {
            endpoints: match given.endpoints.is_empty() {
                true => config.endpoints,
                false => given.endpoints,
            },
            zone: config.zone,
            instance: config.instance,
            root: given.root.or(config.root),
            certificate: given.certificate.or(config.certificate).filter(|_| token_file.is_none()),
            private_key: given.private_key.or(config.private_key).filter(|_| token_file.is_none()),
            token_file,
        }
    }
}

/// Returns the error for a cluster that `twinkeep dev up` did not start here.
fn not_development(named_by: &str, to_do: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "this command stops processes and works only on a local development cluster, not on the \
         cluster selected by {named_by}; start one with `twinkeep dev up`, then run `twinkeep \
         --context dev {to_do}`"
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    #[test]
    fn next_command_is_printed_with_the_options_that_chose_cluster_and_caller() {
        let options = |line: &str| {
            let arguments = crate::Arguments::try_parse_from(line.split(' ')).unwrap();
            arguments.context.options()
        };
        assert_eq!(options("twinkeep access list"), "");
        assert_eq!(options("twinkeep access list --as admin --output json"), " --as admin");
        assert_eq!(
            options("twinkeep --context prod access list --config a.toml"),
            " --config a.toml --context prod"
        );
        assert_eq!(
            options("twinkeep access list --endpoint a=127.0.0.1:1 --root r.pem"),
            " --root r.pem --endpoint a=127.0.0.1:1"
        );
    }
}
