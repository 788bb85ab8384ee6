//! The files in the data folder that decide whether a node can unseal itself after a restart.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use anyhow::{Context as _, bail};
use twinkeep_envelope::OpenKey;
use twinkeep_keyring::Keyring;
use twinkeep_keyring::auto_unseal::{Holder, HostCredential, Ticket};
use twinkeep_raft::NodeIdentity;
use zeroize::Zeroizing;

use crate::config::{Config, UnsealConfig};
use crate::identity::{DataDir, read_secret};

/// An empty file, which exists from an operator's seal until the next manual unseal.
const SEALED: &str = "sealed-by-operator";
/// Larger than either file.
const FILE_BYTES_MAX: u64 = 256;

/// The names of the auto-unseal files for one root key.
#[derive(Clone, Copy)]
pub(crate) struct Enrollment {
    ticket: &'static str,
    wrapped_root: &'static str,
}

impl Enrollment {
    /// For the root key that the node last used.
    pub(crate) const CURRENT: Self =
        Self { ticket: "unseal-ticket", wrapped_root: "unseal-root-key" };
    /// For a staged root key, in case the node is down at the switch.
    pub(crate) const STAGED: Self =
        Self { ticket: "next-unseal-ticket", wrapped_root: "next-unseal-root-key" };

    fn delete(self, data: &DataDir) -> anyhow::Result<()> {
        delete(data, self.wrapped_root).and(delete(data, self.ticket))
    }
}

/// One node's seal marker and auto-unseal enrollment.
pub(crate) struct SealFiles {
    data: DataDir,
    holder: Holder,
    config: UnsealConfig,
    /// The configured auto-unseal methods.
    pub(crate) methods: Vec<&'static str>,
}

impl SealFiles {
    pub(crate) fn new(config: &Config, data: &DataDir, me: NodeIdentity) -> Self {
        let methods = [
            config.unseal.credential.as_ref().map(|_| "credential"),
            config.unseal.from_peers.then_some("peers"),
            config.hsm.seal_endpoint.as_ref().map(|_| "hsm"),
            config.unseal.passphrase_file.as_ref().map(|_| "passphrase-file"),
        ];
        Self {
            data: data.clone(),
            holder: Holder { cluster: me.cluster, incarnation: me.incarnation, node: me.node },
            config: config.unseal.clone(),
            methods: methods.into_iter().flatten().collect(),
        }
    }

    /// Tells whether an operator has sealed the node. An I/O error counts as yes.
    pub(crate) fn is_marked_sealed(&self) -> bool {
        self.data.path(SEALED).try_exists().unwrap_or(true)
    }

    /// Records an operator's seal. Each step is tried even if the other fails.
    pub(crate) fn mark_sealed(&self) -> anyhow::Result<()> {
        let deleted = self.unenroll();
        self.data.write(SEALED, &[]).and(deleted)
    }

    pub(crate) fn unenroll(&self) -> anyhow::Result<()> {
        delete_enrollment(&self.data)
    }

    /// Deletes the files of methods that are no longer configured.
    pub(crate) fn delete_unused(&self) -> anyhow::Result<()> {
        for files in [Enrollment::CURRENT, Enrollment::STAGED] {
            if !self.config.from_peers {
                delete(&self.data, files.ticket)?;
            }
            if self.config.credential.is_none() {
                delete(&self.data, files.wrapped_root)?;
            }
        }
        Ok(())
    }

    pub(crate) fn delete_staged(&self) -> anyhow::Result<()> {
        Enrollment::STAGED.delete(&self.data)
    }

    /// Tells whether the node is enrolled for a staged root key.
    pub(crate) fn has_staged(&self) -> bool {
        let Enrollment { ticket, wrapped_root } = Enrollment::STAGED;
        [ticket, wrapped_root].into_iter().any(|name| self.data.path(name).exists())
    }

    /// Stores what the configured methods need at the next start.
    pub(crate) fn enroll(&self, keyring: &Keyring) -> anyhow::Result<()> {
        delete(&self.data, SEALED)?;
        self.delete_unused()?;
        self.write(Enrollment::CURRENT, keyring)
    }

    /// Stores what they need after the switch to a staged root key.
    pub(crate) fn enroll_staged(&self, next: &Keyring) -> anyhow::Result<()> {
        self.write(Enrollment::STAGED, next)
    }

    fn write(&self, files: Enrollment, keyring: &Keyring) -> anyhow::Result<()> {
        if self.config.from_peers {
            self.data.write(files.ticket, &keyring.ticket(self.holder).danger_to_bytes())?;
        }
        if let Some(name) = &self.config.credential {
            let credential = read_credential(name).context("unseal.credential")?;
            self.data.write(files.wrapped_root, &keyring.wrap_root(self.holder, &credential)?)?;
        }
        Ok(())
    }

    pub(crate) fn ticket(&self, files: Enrollment) -> anyhow::Result<Ticket> {
        let name = files.ticket;
        Ticket::from_bytes(&self.read(name)?)
            .with_context(|| format!("{name} is damaged; unseal the node once to replace it"))
    }

    /// Decrypts the stored root key with the named credential.
    pub(crate) fn root_key(&self, files: Enrollment, credential: &str) -> anyhow::Result<OpenKey> {
        let credential = read_credential(credential)?;
        credential.unwrap_root(self.holder, &self.read(files.wrapped_root)?).context(
            "the credential does not decrypt the stored root key; restore the previous \
             credential, or unseal the node once to enroll this one",
        )
    }

    fn read(&self, name: &str) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        let path = self.data.path(name);
        let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX as usize));
        match File::open(&path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
            Ok(_) => Ok(bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                bail!("the node is not enrolled; unseal it once with `twinkeep unseal`")
            }
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }
}

fn read_credential(name: &str) -> anyhow::Result<HostCredential> {
    let directory = std::env::var_os("CREDENTIALS_DIRECTORY").filter(|path| !path.is_empty());
    let directory = directory.with_context(|| {
        format!(
            "$CREDENTIALS_DIRECTORY is not set; load `{name}` with LoadCredentialEncrypted= in \
             the systemd unit"
        )
    })?;
    let text = read_secret(&Path::new(&directory).join(name))?;
    Ok(HostCredential::parse(&text)?)
}

/// Deletes all tickets and wrapped root keys.
pub(crate) fn delete_enrollment(data: &DataDir) -> anyhow::Result<()> {
    Enrollment::CURRENT.delete(data).and(Enrollment::STAGED.delete(data))
}

/// Durably deletes a file, and the copy that an interrupted [`DataDir::write`] leaves.
fn delete(data: &DataDir, name: &str) -> anyhow::Result<()> {
    for path in [data.path(name), data.path(&format!("{name}.new"))] {
        match fs::remove_file(&path) {
            Ok(()) => data.sync()?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => bail!("cannot delete {}: {error}", path.display()),
        }
    }
    Ok(())
}
