//! What `--compromised` adds to a ceremony (ADR 64): the one admin who has access afterwards, and
//! the lists of what stops working and what stays exposed.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep};
use twinkeep_cli_base::system::private::write_private;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::output::{Show as _, plain, shown};
use twinkeep_client::{Client, v1};
use twinkeep_core::name::CallerName;
use twinkeep_core::root::{NewAdmin, RootOrder};
use twinkeep_files::input;
use twinkeep_orders::RootOrderFile;
use twinkeep_pki::{PrivateKey, PublicKey, pem};

use super::describe::latest;
use super::directory::Directory;
use super::exposure::Exposure;
use super::nodes::data_node_keys;
use crate::context::{CallerFiles, Context};

const WILL_STOP: &str = "will-stop.txt";
const EXPOSED: &str = "exposed.txt";
/// How long the nodes get to load the new CAs after the switch.
const RELOAD_MAX: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The options of a recovery from a stolen root key.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "the command's help describes each option")]
pub struct CompromiseOptions {
    pub compromised: bool,
    pub admin: Option<CallerName>,
    pub admin_csr: Option<PathBuf>,
    pub keep_hsm_seal: bool,
    pub yes: bool,
}

impl CompromiseOptions {
    /// Turns a routine order into a recovery, if the options ask for one. Saves the admin's key
    /// first, so that no order names a key that is lost.
    pub(super) async fn extend(
        &self,
        routine: RootOrderFile,
        context: &dyn Context,
        client: &Client,
        dir: &Directory,
    ) -> anyhow::Result<RootOrderFile> {
        let Some(caller) = self.admin.as_ref().filter(|_| self.compromised) else {
            return Ok(routine);
        };
        let config = context.config()?;
        if config.certificate.zip(config.private_key).is_none() {
            let why = "whoever has the root key can create a token under any name";
            return Err(Usage(format!("--compromised needs a certificate, because {why}")).into());
        }
        let files = files_of(caller, dir);
        if files.path("pem") == dir.path(CallerFiles::ROOT) {
            return Err(Usage(format!("--admin: {caller} is the name of another file")).into());
        }
        let exposure = Exposure::read(client, true).await;
        let exposure =
            exposure.context("cannot list what the recovery affects; run it as an admin")?;
        write_list(dir, WILL_STOP, |out| exposure.write_revoked(out))?;

        let csr_pem = self.csr_pem(&files)?;
        let spki_sha256 = requested_key(&csr_pem)?;
        let order = RootOrder {
            hsm_seal: routine.order().hsm_seal && self.keep_hsm_seal,
            compromised: Some(NewAdmin { caller: caller.clone(), spki_sha256 }),
            ..routine.order().clone()
        };
        say!(
            "The switch leaves {caller} as the only caller with a credential. Every application \
             stops.\n- Revoked: {}; and every unrecorded certificate. See {}.\n- To change or \
             review afterwards: {}.\n- Before the next run, replace each host's auto-unseal \
             credential.\n- Before approving, compare the order's node keys with `twinkeepd \
             identity` on each host.",
            exposure.counts(true),
            shown(&dir.path(WILL_STOP)),
            exposure.counts(false),
        );
        if routine.order().hsm_seal && !order.hsm_seal {
            say!("- The HSM seal is dropped. To keep it, start again with --keep-hsm-seal.");
        }
        Ok(RootOrderFile::with_csr(order, Some(csr_pem))?)
    }

    fn csr_pem(&self, files: &CallerFiles<'_>) -> anyhow::Result<String> {
        if let Some(path) = &self.admin_csr {
            return read_csr(path);
        }
        // An interrupted run may have left one.
        let key = match read_key(files)? {
            Some(key) => key,
            None => {
                let key = PrivateKey::generate().context("cannot generate a key")?;
                write_private(&files.path("key"), pem::danger_private_key(&key).as_bytes())?;
                key
            }
        };
        Ok(pem::certificate_request(&key.certificate_request()?))
    }
}

/// The ceremony of an order with `--compromised`.
pub(super) struct Recovery<'a> {
    context: &'a dyn Context,
    dir: &'a Directory,
    order: &'a RootOrder,
    admin: &'a NewAdmin,
}

impl<'a> Recovery<'a> {
    /// Returns `None` for a routine order.
    pub(super) fn of(
        context: &'a dyn Context,
        dir: &'a Directory,
        order: &'a RootOrder,
    ) -> Option<Self> {
        Some(Self { context, dir, order, admin: order.compromised.as_ref()? })
    }

    /// Saves the admin's certificate, the new endpoint root and a context. The cluster returns them
    /// only until the switch, and a restaging replaces them.
    pub(super) fn save_credential(&self, staged: &v1::StagedRoot) -> anyhow::Result<()> {
        let files = self.files();
        ensure!(!staged.admin_certificate_pem.is_empty(), "the node returned no admin certificate");
        self.dir.write(&files.path("pem"), &staged.admin_certificate_pem)?;
        self.dir.write(&self.dir.path(CallerFiles::ROOT), &staged.endpoint_root_pem)?;
        files.write_context(self.context.config()?.endpoints).map(drop)
    }

    /// Refuses a key in the directory that is not the admin's.
    pub(super) fn check_key(&self) -> anyhow::Result<()> {
        let files = self.files();
        ensure!(
            read_key(&files)?.is_none_or(|key| key.public_key().sha256() == self.admin.spki_sha256),
            "{} is not the key that the order names; restore it, or cancel the ceremony",
            shown(&files.path("key"))
        );
        Ok(())
    }

    /// Refuses a switch after which nobody could call the cluster. The admin's CSR says that its
    /// key is kept elsewhere.
    pub(super) fn check_admin_has_key(&self, csr: Option<&Path>) -> anyhow::Result<()> {
        let key = self.files().path("key");
        let given = csr.map(|path| requested_key(&read_csr(path)?)).transpose()?;
        ensure!(
            key.exists() || given == Some(self.admin.spki_sha256),
            Usage(format!(
                "{} is missing, and without it nobody could call the cluster after the switch; \
                 restore it, or cancel the ceremony. If {} keeps that key elsewhere, pass its \
                 --admin-csr again",
                shown(&key),
                self.admin.caller
            ))
        );
        Ok(())
    }

    /// Returns the new admin's client if the cluster accepts it already, as after the switch.
    pub(super) async fn client_if_switched(&self) -> Option<Client> {
        self.connect().await.ok()
    }

    /// Waits until the nodes accept the new admin. Returns `None` if the key is kept elsewhere.
    pub(super) async fn client_after_switch(&self) -> anyhow::Result<Option<Client>> {
        let files = self.files();
        if !files.path("key").exists() {
            say!(
                "only {} can call the cluster now: give them this directory, to add {} and run \
                 this command again",
                self.admin.caller,
                shown(&files.path("key"))
            );
            return Ok(None);
        }
        let deadline = Instant::now() + RELOAD_MAX;
        loop {
            match self.connect().await {
                Ok(client) => return Ok(Some(client)),
                Err(error) if Instant::now() >= deadline => {
                    let what = "the switch is done, but the new admin cannot connect; run the \
                                command again";
                    return Err(error.context(what));
                }
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Writes the list of what stays exposed.
    pub(super) async fn save_exposure(
        &self,
        client: &Client,
        is_switched_everywhere: bool,
    ) -> anyhow::Result<()> {
        let exposure = Exposure::read(client, false).await.context("cannot list the exposure")?;
        write_list(self.dir, EXPOSED, |out| exposure.table(out))?;
        if let Err(error) = self.wait_for_context().await {
            say!("warning: the new context cannot connect yet: {}", plain(&format!("{error:#}")));
        }
        let revoked = match is_switched_everywhere {
            true => "Every earlier credential is revoked.",
            false => "Some nodes may still accept earlier credentials.",
        };
        say!(
            "{revoked} Continue as {} with `twinkeep --config {}`.\nTo change or review: {}. See \
             {}.",
            self.admin.caller,
            shown(&self.files().path("toml")),
            exposure.counts(false),
            shown(&self.dir.path(EXPOSED)),
        );
        Ok(())
    }

    /// Waits until the admin's context works. It verifies the endpoint certificate instead of the
    /// pinned keys, and nodes replace that certificate a few seconds after the switch.
    async fn wait_for_context(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + RELOAD_MAX;
        loop {
            let client = self.files().client(self.context.config()?.endpoints)?;
            match latest(self.context, &client).await {
                Ok(_) => return Ok(()),
                Err(error) if Instant::now() >= deadline => return Err(error.into()),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn connect(&self) -> anyhow::Result<Client> {
        let keys = data_node_keys(self.order);
        let client = self.files().pinned_client(self.context.config()?.endpoints, keys)?;
        latest(self.context, &client).await?;
        Ok(client)
    }

    fn files(&self) -> CallerFiles<'a> {
        files_of(&self.admin.caller, self.dir)
    }
}

fn files_of<'a>(caller: &'a CallerName, dir: &Directory) -> CallerFiles<'a> {
    CallerFiles { folder: dir.path(""), caller: caller.as_str() }
}

fn read_csr(path: &Path) -> anyhow::Result<String> {
    input::text(path).with_context(|| format!("cannot read {}", shown(path)))
}

/// Returns the SHA-256 of a request's public key.
fn requested_key(csr_pem: &str) -> anyhow::Result<[u8; 32]> {
    let request = pem::read_certificate_request(csr_pem.as_bytes()).context("--admin-csr")?;
    Ok(PublicKey::of_request(&request).context("--admin-csr")?.sha256())
}

fn read_key(files: &CallerFiles<'_>) -> anyhow::Result<Option<PrivateKey>> {
    let path = files.path("key");
    if !path.exists() {
        return Ok(None);
    }
    let key = pem::read_private_key(&input::pem(&path, input::SECRET_BYTES_MAX)?);
    key.map(Some).with_context(|| format!("cannot read {}", shown(&path)))
}

fn write_list(
    dir: &Directory,
    name: &str,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> anyhow::Result<()> {
    let mut text = Vec::new();
    write(&mut text)?;
    dir.write(&dir.path(name), &String::from_utf8(text)?)
}
