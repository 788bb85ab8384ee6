//! Chooses what the operator keys and shares that setup and bootstrap write are encrypted to.

use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail, ensure};
use ring::rand::{SecureRandom as _, SystemRandom};
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_files::input;
use twinkeep_keyring::recovery_file::Lock;
use zeroize::Zeroizing;

use crate::user::{is_interactive, read_line};

const ATTEMPTS_MAX: usize = 3;
pub(super) const MISSING: &str = "the recovery files must be encrypted: add \
                                  `--recovery-public-key KEY` with the output of `twinkeep \
                                  operator key --out FILE` on another machine, or \
                                  `--recovery-passphrase-file FILE`";

/// What the recovery files are encrypted to.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the command's help describes each option")]
pub struct LockFlags {
    pub recovery_public_key: Option<String>,
    pub recovery_passphrase_file: Option<PathBuf>,
}

impl LockFlags {
    /// Returns what the flags give. The key is parsed here because clap would print a private key
    /// that was pasted by mistake.
    pub(super) fn given(&self) -> anyhow::Result<Option<Lock>> {
        let (flag, lock) = match (&self.recovery_public_key, &self.recovery_passphrase_file) {
            (Some(key), _) => ("--recovery-public-key", Lock::public_key(key)),
            (None, Some(path)) => {
                let text =
                    input::secret(path).with_context(|| format!("cannot read {}", shown(path)))?;
                ("--recovery-passphrase-file", Lock::passphrase(&text))
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(lock.map_err(|error| Usage(format!("{flag}: {error}")))?))
    }

    /// As [`Self::given`], but generates a passphrase on a terminal. A script's output would keep
    /// that passphrase in a log, so a script is refused.
    pub(super) fn given_or_generated(&self) -> anyhow::Result<Lock> {
        if let Some(lock) = self.given()? {
            return Ok(lock);
        }
        ensure!(is_interactive(), Usage(MISSING.to_owned()));
        let passphrase = generate()?;
        say!(
            "\nThe recovery files will be encrypted with this passphrase:\n\n  {}\n\nIt is not \
             shown again, and no backup can be restored without it. Store it off this machine.",
            passphrase.as_str()
        );
        for _ in 0..ATTEMPTS_MAX {
            if read_line(None, "passphrase, from where you stored it")?.trim() == *passphrase {
                return Ok(Lock::passphrase(&passphrase)?);
            }
            say!("that is not the passphrase above");
        }
        bail!("the passphrase was not confirmed, and is not used; run the command again")
    }
}

/// Returns 128 random bits, in groups of four hexadecimal digits.
fn generate() -> anyhow::Result<Zeroizing<String>> {
    let mut bytes = Zeroizing::new([0_u8; 16]);
    SystemRandom::new().fill(&mut *bytes).map_err(|_| anyhow!("cannot generate random bytes"))?;
    let groups = Zeroizing::new(bytes.chunks(2).map(hex::encode).collect::<Vec<_>>());
    Ok(Zeroizing::new(groups.join("-")))
}
