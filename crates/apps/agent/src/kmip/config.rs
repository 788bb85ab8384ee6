//! The `[kmip]` section.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use serde::Deserialize;
use twinkeep_core::secret::SecretName;

use super::pin::Fingerprint;

/// Each client has its own connections to the nodes.
const CLIENTS_MAX: usize = 64;
/// Of one client's certificate files.
const CERTIFICATES_MAX: usize = 256;
/// Leaves room for `/names/` and a hash in a secret's name.
const FOLDER_BYTES_MAX: usize = 120;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Config {
    pub(crate) listen: SocketAddr,
    pub(super) tls_certificate: PathBuf,
    pub(super) tls_key: PathBuf,
    #[serde(default, rename = "client")]
    pub(super) clients: Vec<ClientConfig>,
}

/// A `[[kmip.client]]` entry.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct ClientConfig {
    pub(super) name: String,
    #[serde(default)]
    pub(super) fingerprints: Vec<Fingerprint>,
    /// Pins certificates as `fingerprints` does, and shows their dates before the client connects.
    #[serde(default)]
    pub(super) certificates: Vec<PathBuf>,
    pub(super) token_file: Option<PathBuf>,
    pub(super) login: Option<String>,
    pub(super) instance: String,
    /// Has no default, so that renaming an entry cannot hide a client's keys.
    pub(super) folder: String,
    #[serde(default)]
    pub(super) key: String,
}

impl Config {
    pub(crate) fn resolve(&mut self, dir: &Path) {
        let files = self
            .clients
            .iter_mut()
            .flat_map(|client| client.certificates.iter_mut().chain(&mut client.token_file));
        for path in files.chain([&mut self.tls_certificate, &mut self.tls_key]) {
            *path = dir.join(&path);
        }
    }

    pub(crate) fn logins(&self) -> impl Iterator<Item = &String> {
        self.clients.iter().flat_map(|client| &client.login)
    }

    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            (1..=CLIENTS_MAX).contains(&self.clients.len()),
            "[kmip] needs 1 to {CLIENTS_MAX} [[kmip.client]] entries"
        );
        let (mut names, mut seen) = (BTreeSet::new(), BTreeSet::new());
        for client in &self.clients {
            let ClientConfig { name, fingerprints, certificates, instance, folder, .. } = client;
            ensure!(
                client.token_file.is_some() != client.login.is_some(),
                "{name:?} needs either kmip.client.token-file or kmip.client.login"
            );
            ensure!(
                !name.is_empty() && names.insert(name),
                "kmip.client.name {name:?} is empty or repeated"
            );
            ensure!(!instance.is_empty(), "kmip.client.instance of {name:?} is empty");
            ensure!(
                !fingerprints.is_empty() || !certificates.is_empty(),
                "{name:?} needs kmip.client.certificates or kmip.client.fingerprints"
            );
            ensure!(
                certificates.len() <= CERTIFICATES_MAX,
                "kmip.client.certificates of {name:?} has more than {CERTIFICATES_MAX} files"
            );
            ensure!(
                fingerprints.iter().all(|one| seen.insert(one)),
                "kmip.client.fingerprints of {name:?} repeats a fingerprint; give each client its \
                 own certificate"
            );
            ensure!(
                folder.len() <= FOLDER_BYTES_MAX
                    && folder.parse::<SecretName>().is_ok()
                    && folder.split('/').all(|part| !part.is_empty() && !part.contains('*')),
                "kmip.client.folder of {name:?} must be a path of at most {FOLDER_BYTES_MAX} \
                 bytes such as kmip/ceph, without a final slash or *"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_name_their_key() {
        let client = |name: &str, fingerprint: String| {
            format!(
                "[[kmip.client]]\nname = '{name}'\nfingerprints = ['{fingerprint}']\ntoken-file = \
                 't'\ninstance = 'main'\nfolder = 'kmip/{name}'\n"
            )
        };
        let valid = format!(
            "[cluster]\nendpoints = [{{ zone = 'a', address = '127.0.0.1:1' }}]\nroot = \
             'r'\n[monitoring]\nlisten = '127.0.0.1:7111'\n[kmip]\nlisten = \
             '0.0.0.0:5696'\ntls-certificate = 'c'\ntls-key = 'k'\n{}{}",
            client("one", format!("sha256 Fingerprint={}", ["AB"; 32].join(":"))),
            client("two", "cd".repeat(32)),
        );
        let parse = |text: &str| crate::Config::parse(text, Path::new("/"));
        parse(&valid).unwrap();
        for (from, to, expected) in [
            ("cd", "ab", "repeats a fingerprint"),
            ("cd", "c", "SHA-256"),
            ("fingerprints", "# fingerprints", "needs kmip.client.certificates"),
            ("token-file", "# token-file", "needs either kmip.client.token-file"),
            ("token-file", "login", "kmip.client.login: add"),
            ("'two'", "'one'", "kmip.client.name"),
            ("kmip/two", "kmip/two/*", "kmip.client.folder"),
            ("7111", "5696", "kmip.listen"),
        ] {
            let error = parse(&valid.replace(from, to)).unwrap_err();
            assert!(error.to_string().contains(expected), "{expected}: {error}");
        }
    }
}
