//! Renews the caller's certificate after 50 to 60% of its lifetime.
//!
//! The private key stays, so a renewal replaces one file and a crash cannot leave a mismatched
//! pair.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use twinkeep_files::input;
use twinkeep_pki::{Credential, Facts, Validity, pem};
use twinkeep_proto::v1;
use twinkeep_sysmem::file::Replacement;

use super::{Credentials, with_causes};
use crate::builder::now_unix;
use crate::client::Client;
use crate::error::Error;
use crate::jitter::{between, jitter};

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(600);

type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(crate) struct Renewal {
    chain: PathBuf,
    key: PathBuf,
    /// The share of the lifetime after which a certificate is due. Processes that share a file
    /// differ in it, so that usually only one of them renews.
    share: f64,
    pause: Duration,
    next_attempt_unix: u64,
}

impl Renewal {
    pub(crate) fn new(chain: &Path, key: &Path) -> io::Result<Self> {
        if chain.canonicalize()? == key.canonicalize()? {
            return Err(io::Error::other(
                "it also holds the private key, which a renewal would erase; use two files",
            ));
        }
        Ok(Self {
            chain: chain.to_owned(),
            key: key.to_owned(),
            share: between(Duration::from_millis(500), Duration::from_millis(600)).as_secs_f64(),
            pause: Duration::ZERO,
            next_attempt_unix: 0,
        })
    }

    pub(super) async fn renew_if_due(&mut self, client: &Client) {
        let Credentials { label, certificate, renewals, .. } = &client.shared.credentials;
        let Some(facts) = certificate.as_ref().map(|in_use| in_use.facts()) else { return };
        let Facts { not_before_unix, not_after_unix, .. } = facts;
        let lifetime = Duration::from_secs(not_after_unix.saturating_sub(not_before_unix))
            .saturating_sub(Validity::CLOCK_SKEW);
        let due_unix = not_after_unix - lifetime.mul_f64(1.0 - self.share).as_secs();
        if !(due_unix.max(self.next_attempt_unix)..=not_after_unix).contains(&now_unix()) {
            return;
        }
        let result = self.renew(client).await;
        let refusal = result.as_ref().err().and_then(|error| error.downcast_ref::<Error>());
        // A success pauses too: the cluster keeps a record of each certificate, and a wrong clock
        // could make every new one due. A refusal, as of a final certificate, tends to last.
        self.pause = match refusal {
            Some(error) if !error.is_retryable() => (self.pause * 2).max(lifetime / 50),
            _ => lifetime / 50,
        };
        self.pause = self.pause.clamp(PAUSE_MIN, PAUSE_MAX);
        self.next_attempt_unix = now_unix() + jitter(self.pause).as_secs();
        if let Err(error) = result {
            let error = format!("cannot renew the certificate: {}", with_causes(&*error));
            if renewals.add(&error) {
                tracing::warn!(client = label.as_deref(), expires_unix = not_after_unix, "{error}");
            }
        }
    }

    async fn renew(&self, client: &Client) -> Result<(), Failure> {
        let key = input::pem(&self.key, input::SECRET_BYTES_MAX)?;
        let request = pem::read_private_key(&key)?.certificate_request()?;
        let cannot_write = |error: io::Error| format!("cannot write {:?}: {error}", self.chain);
        // Created first, so that no certificate is issued for a read-only directory.
        let file = replacement(&self.chain).map_err(cannot_write)?;
        let csr_pem = pem::certificate_request(&request);
        let request = v1::RenewCertificateRequest { csr_pem, ..Default::default() };
        let response = client.renew_certificate(request).await?;
        let chain = response.certificate_chain_pem;
        Credential::from_pem(chain.as_bytes(), &key, now_unix())?;
        let written = tokio::task::spawn_blocking(move || file.commit(chain.as_bytes())).await?;
        written.map_err(cannot_write)?;
        client.shared.reload();
        // The certificate still expires as planned, for example together with its CA.
        if response.warning.is_empty() { Ok(()) } else { Err(response.warning.into()) }
    }
}

/// Creates the successor of a file, with its owner, group and mode.
fn replacement(path: &Path) -> io::Result<Replacement> {
    let named = path.symlink_metadata()?;
    let path = if named.is_symlink() { path.canonicalize()? } else { path.to_owned() };
    let old = if named.is_symlink() { path.metadata()? } else { named.clone() };
    // Other processes may renew the same file.
    let name = format!(".certificate-{:016x}.new", RandomState::new().hash_one(0));
    let new = Replacement::create(&path, &path.with_file_name(name), 0o600)?;
    // That user could make root overwrite any file.
    if named.is_symlink() && named.uid() != 0 && new.file().metadata()?.uid() == 0 {
        return Err(io::Error::other(
            "it is another user's symbolic link; give the file's own path, or run as that user",
        ));
    }
    if let Err(error) = fchown(new.file(), Some(old.uid()), Some(old.gid())) {
        // Only root can give a file away. Giving up would let the certificate expire for everyone.
        let keeps_group = fchown(new.file(), None, Some(old.gid())).is_ok();
        tracing::warn!(?path, %error, keeps_group, "the renewed certificate gets another owner");
    }
    new.file().set_permissions(old.permissions())?;
    Ok(new)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{lchown, symlink};

    use super::*;

    #[test]
    fn root_does_not_follow_another_users_link() {
        let dir = tempfile::tempdir().unwrap();
        let [file, link] = ["file", "link"].map(|name| dir.path().join(name));
        fs::write(&file, "old").unwrap();
        symlink(&file, &link).unwrap();
        replacement(&link).unwrap().commit(b"new").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"new");

        // Only root can give a link away.
        let is_given = lchown(&link, Some(4201), None).is_ok();
        assert_eq!(replacement(&link).is_err(), is_given);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "no draft is left");
    }
}
