//! Renews the caller's certificate after 50 to 60% of its lifetime.
//!
//! The private key stays, so a renewal replaces one file and a crash cannot leave a mismatched
//! pair. A second certificate is kept as `FILE.previous`, in case a clock is wrong: the replaced
//! one, or a new one that is not valid yet.

use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::task::spawn_blocking;
use twinkeep_files::input;
use twinkeep_pki::credential::CredentialError;
use twinkeep_pki::{Credential, Facts, Validity, pem};
use twinkeep_proto::v1;
use twinkeep_sysmem::draft::{self, Contents, Draft, Existing};

use super::{Credentials, with_causes};
use crate::builder::now_unix;
use crate::client::Client;
use crate::error::Error;
use crate::jitter::{between, jitter};

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(600);
const PREVIOUS: &str = ".previous";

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
        if (not_before_unix..due_unix).contains(&now_unix()) {
            return;
        }
        match choose_certificate(&self.chain, &self.key) {
            Choice::Exchanged => return client.shared.reload(),
            Choice::Waiting => return,
            Choice::Kept => {}
        }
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
        // A certificate that cannot be saved would count against the caller's limit, and would end
        // the warnings about the one in use. So both files are first written with the current one.
        let (path, current) = (self.chain.clone(), read_chain(&self.chain, &key)?.0);
        let saved = spawn_blocking(move || save_both(&path, &current, &current)).await?;
        saved.map_err(cannot_write)?;
        let csr_pem = pem::certificate_request(&request);
        let request = v1::RenewCertificateRequest { csr_pem, ..Default::default() };
        let response = client.renew_certificate(request).await?;
        let chain = response.certificate_chain_pem;
        let is_valid = validity(chain.as_bytes(), &key)?.contains(&now_unix());
        let (path, suffix) = (self.chain.clone(), if is_valid { "" } else { PREVIOUS });
        let written = spawn_blocking(move || save(&path, suffix, chain.as_bytes())).await?;
        written.map_err(cannot_write)?;
        if !is_valid {
            return Err("the new certificate is not valid yet; check this host's clock".into());
        }
        client.shared.reload();
        // The certificate still expires as planned, for example together with its CA.
        if response.warning.is_empty() { Ok(()) } else { Err(response.warning.into()) }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    Kept,
    Exchanged,
    /// The second certificate becomes valid before the one in use expires.
    Waiting,
}

/// The two certificates of a key, and the choice between them.
struct Pair {
    choice: Choice,
    current: Vec<u8>,
    second: Vec<u8>,
    second_path: PathBuf,
}

impl Pair {
    fn read(chain: &Path, key: &Path) -> Result<Self, Failure> {
        let (key, now) = (input::pem(key, input::SECRET_BYTES_MAX)?, now_unix());
        let (current, own) = read_chain(chain, &key)?;
        let second_path = with_suffix(&chain.canonicalize()?, PREVIOUS);
        let (second, other) = read_chain(&second_path, &key)?;
        // Someone has installed this certificate since, perhaps because the other was revoked.
        let is_installed = chain.metadata()?.modified()? > second_path.metadata()?.modified()?;
        let choice = if own.contains(&now) && is_installed {
            Choice::Kept
        } else if other.contains(&now) && (!own.contains(&now) || other.start() > own.start()) {
            Choice::Exchanged
        } else if now < *other.start() && other.start() < own.end() {
            Choice::Waiting
        } else {
            Choice::Kept
        };
        Ok(Self { choice, current, second, second_path })
    }
}

/// Puts the newest valid one of the two certificates in use.
pub(crate) fn choose_certificate(chain: &Path, key: &Path) -> Choice {
    let choose = || -> Result<Choice, Failure> {
        let Pair { choice, current, second, .. } = Pair::read(chain, key)?;
        if choice == Choice::Exchanged {
            save_both(chain, &second, &current)?;
            tracing::warn!(?chain, "a clock was wrong; exchanged the certificate with {PREVIOUS}");
        }
        Ok(choice)
    };
    // Loading or renewing the certificate reports what is wrong with the files.
    choose().unwrap_or(Choice::Kept)
}

/// Returns the file with the certificate that a client would start with if it
/// [renews](crate::Builder::renew_certificate) it: `chain`, or `FILE.previous` after a wrong clock.
/// Writes nothing.
#[must_use]
pub fn preferred_certificate(chain: &Path, key: &Path) -> PathBuf {
    let pair = Pair::read(chain, key).ok().filter(|pair| pair.choice == Choice::Exchanged);
    pair.map_or_else(|| chain.to_owned(), |pair| pair.second_path)
}

/// Reads a certificate of a key, and when it is valid. Nothing else may be copied, because the
/// path could be another user's link to a file of root.
fn read_chain(path: &Path, key: &[u8]) -> Result<(Vec<u8>, RangeInclusive<u64>), Failure> {
    let chain = input::pem(path, input::SECRET_BYTES_MAX)?;
    if pem::read_private_key(&chain).is_ok() {
        return Err("the file also holds a private key; use two files".into());
    }
    Ok((chain.to_vec(), validity(&chain, key)?))
}

/// Checks that a certificate belongs to a key, and returns the times at which it is valid.
fn validity(chain: &[u8], key: &[u8]) -> Result<RangeInclusive<u64>, CredentialError> {
    let checked = match Credential::from_pem(chain, key, now_unix()) {
        Err(CredentialError::Validity { not_before_unix, .. }) => {
            Credential::from_pem(chain, key, not_before_unix)
        }
        checked => checked,
    };
    let Facts { not_before_unix, not_after_unix, .. } = checked?.facts();
    Ok(not_before_unix..=not_after_unix)
}

fn save_both(path: &Path, current: &[u8], previous: &[u8]) -> io::Result<()> {
    save(path, "", current)?;
    save(path, PREVIOUS, previous)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Replaces a certificate's file, or its neighbor with a suffix. Whoever can read the certificate
/// can read the new file.
fn save(path: &Path, suffix: &str, chain: &[u8]) -> io::Result<()> {
    let path = draft::follow(path)?;
    let (old, new) = (path.metadata()?, Draft::create(&with_suffix(&path, suffix), 0o600)?);
    new.keep_access(&old, old.mode() & 0o777, Contents::Public)?;
    new.commit(chain, Existing::Replace)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{lchown, symlink};

    use twinkeep_core::id::ClusterId;
    use twinkeep_pki::PrivateKey;
    use twinkeep_pki::authority::{Authority, Callers};

    use super::*;

    #[test]
    fn root_does_not_follow_another_users_link() {
        let dir = tempfile::tempdir().unwrap();
        let [file, link] = ["file", "link"].map(|name| dir.path().join(name));
        fs::write(&file, "old").unwrap();
        symlink(&file, &link).unwrap();
        save(&link, "", b"new").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"new");

        // Only root can give a link away.
        let is_given = lchown(&link, Some(4201), None).is_ok();
        assert_eq!(save(&link, "", b"new").is_err(), is_given);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "no draft is left");
    }

    #[test]
    fn newest_valid_certificate_is_used_and_a_later_one_is_awaited() {
        let (dir, day) = (tempfile::tempdir().unwrap(), Duration::from_secs(86_400));
        let [chain, previous, key_file] =
            ["a.pem", "a.pem.previous", "a.key"].map(|name| dir.path().join(name));
        let (key, now) = (PrivateKey::generate().unwrap(), now_unix());
        fs::write(&key_file, pem::danger_private_key(&key).as_bytes()).unwrap();
        let lifetime = Validity::starting(now - 90 * 86_400, day * 365);
        let ca = Authority::<Callers>::create(ClusterId::from_bytes([7; 16]), lifetime).unwrap();
        let [expired, older, valid, early, far] = [-40, -16, 0, 4, 40].map(|days| {
            let start = now.saturating_add_signed(days * 86_400);
            let (name, validity) = ("app".parse().unwrap(), Validity::starting(start, day * 30));
            pem::certificates(&[ca.issue_caller(&key.public_key(), name, validity).unwrap()])
        });
        for (current, second, choice) in [
            (&early, &valid, Choice::Exchanged),
            (&expired, &valid, Choice::Exchanged),
            (&older, &valid, Choice::Exchanged),
            (&valid, &older, Choice::Kept),
            (&early, &expired, Choice::Kept),
            (&older, &early, Choice::Waiting),
            (&older, &far, Choice::Kept),
        ] {
            fs::write(&chain, current).unwrap();
            fs::write(&previous, second).unwrap();
            let preferred = fs::read_to_string(preferred_certificate(&chain, &key_file)).unwrap();
            assert_eq!(choose_certificate(&chain, &key_file), choice);
            let found = [&chain, &previous].map(|path| fs::read_to_string(path).unwrap());
            assert_eq!(preferred, found[0]);
            let is_exchanged = choice == Choice::Exchanged;
            let expected = if is_exchanged { [second, current] } else { [current, second] };
            assert_eq!(found.each_ref(), expected);
        }

        fs::write(&previous, &valid).unwrap();
        fs::File::open(&previous).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        fs::write(&chain, &older).unwrap();
        assert_eq!(choose_certificate(&chain, &key_file), Choice::Kept, "installed by hand");
    }
}
