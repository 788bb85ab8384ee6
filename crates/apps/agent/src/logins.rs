//! The `[login.NAME]` sections. Each has one client, and so one token, however often it is named.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use twinkeep_client::{Client, Login};

use crate::config::Purpose;
use crate::metrics::Exposition;
use crate::module::Module;

/// Each login has its own connections to the nodes.
pub(crate) const LOGINS_MAX: usize = 128;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Config {
    role_id: Option<String>,
    role_id_file: Option<PathBuf>,
    secret_id: Option<String>,
    secret_id_file: Option<PathBuf>,
    role: Option<String>,
    jwt_file: Option<PathBuf>,
    #[serde(default)]
    mount: String,
    #[serde(default)]
    instance: String,
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").finish_non_exhaustive()
    }
}

impl Config {
    pub(crate) fn resolve(&mut self, dir: &Path) {
        let files = [&mut self.role_id_file, &mut self.secret_id_file, &mut self.jwt_file];
        files.into_iter().flatten().for_each(|path| *path = dir.join(&path));
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.role_id_file, &self.secret_id_file, &self.jwt_file].into_iter().flatten()
    }

    pub(crate) fn check(&self, name: &str) -> anyhow::Result<()> {
        let count = |text: &Option<String>, file: &Option<PathBuf>| {
            text.iter().count() + file.iter().count()
        };
        let given = [
            count(&self.role_id, &self.role_id_file),
            count(&self.secret_id, &self.secret_id_file),
            self.role.iter().count(),
            self.jwt_file.iter().count(),
        ];
        ensure!(
            matches!(given, [1, 1, 0, 0] | [0, 0, 1, 1]),
            "login.{name:?} needs role-id (or role-id-file) with secret-id-file (or secret-id), or \
             role with jwt-file"
        );
        Ok(())
    }

    fn login(&self) -> Login {
        let login = Login::default().mount(&self.mount).instance(&self.instance);
        let login = self.role_id.iter().fold(login, Login::role_id);
        let login = self.role_id_file.iter().fold(login, Login::role_id_file);
        let login = self.secret_id.iter().fold(login, Login::secret_id);
        let login = self.secret_id_file.iter().fold(login, Login::secret_id_file);
        let login = self.role.iter().fold(login, Login::role);
        self.jwt_file.iter().fold(login, Login::jwt_file)
    }
}

pub(crate) struct Logins(BTreeMap<String, Client>);

impl Logins {
    pub(crate) fn new(config: &crate::Config, purpose: Purpose) -> anyhow::Result<Self> {
        let mut clients = BTreeMap::new();
        for (name, entry) in &config.logins {
            let builder = config.cluster.builder(purpose).defer_credential(purpose == Purpose::Run);
            let built = builder.label(format!("login.{name}")).login(entry.login()).build();
            clients
                .insert(name.clone(), built.with_context(|| format!("cannot use login.{name}"))?);
        }
        Ok(Self(clients))
    }

    /// Returns the client of a login that the configuration names.
    pub(crate) fn client(&self, name: &str) -> Client {
        self.0.get(name).expect("`Config::check` refuses unknown logins").clone()
    }
}

impl Module for Logins {
    fn metrics(&self, out: &mut Exposition) {
        out.gauge("login_is_failing", "1 if a login's last attempt to sign in failed.");
        for (name, client) in &self.0 {
            out.sample(
                &[("login", name)],
                u8::from(client.activity().credential_problem.is_some()),
            );
        }
    }

    fn reload(&self) {
        self.0.values().for_each(Client::reload_credential);
    }
}
