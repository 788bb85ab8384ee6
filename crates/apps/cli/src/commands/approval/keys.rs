//! Approvers' key files, which have the format of operators' keys.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::v1;
use twinkeep_keyring::recovery::Identity;
use twinkeep_keyring::recovery_file;

use crate::system::private::write_private;
use crate::ui::exit::Usage;
use crate::ui::output::{Format, Show, show, shown};

/// Generate or read an approver key, and print its public key.
#[derive(Debug, clap::Args)]
pub(crate) struct Key {
    /// File for a new key, mode 0600. Never overwritten.
    #[arg(long, value_name = "FILE", required_unless_present = "public")]
    out: Option<PathBuf>,
    /// Print the public key of an existing approver or operator key file.
    #[arg(long, value_name = "FILE", conflicts_with = "out")]
    public: Option<PathBuf>,
}

impl Key {
    pub(super) fn run(self, format: Format) -> anyhow::Result<()> {
        if let Some(path) = &self.out {
            write_private(path, Identity::generate().danger_to_text().as_bytes())?;
        }
        let identity = read(&self.out.or(self.public).unwrap_or_default())?;
        show(format, &PublicKey { public_key: hex::encode(identity.public_key().signing_key()) })
    }
}

pub(super) fn read(path: &Path) -> anyhow::Result<Identity> {
    let text =
        recovery_file::read(path, None).with_context(|| format!("cannot read {}", shown(path)))?;
    Identity::parse(&text).with_context(|| {
        format!("{} has no approver key; give the file from `twinkeep approval key`", shown(path))
    })
}

/// Parses `CALLER=PUBLIC_KEY`. The error does not quote the text, which may be a private key.
pub(super) fn approver(text: &str) -> Result<v1::Approver, Usage> {
    let parse = || {
        let (caller, key) = text.split_once('=')?;
        // An operator's public key has its age recipient first.
        let key = hex::decode(key.rsplit(':').next()?.trim()).ok().filter(|key| key.len() == 32)?;
        Some(v1::Approver { caller: caller.trim().to_owned(), public_key: key.into() })
    };
    parse().ok_or_else(|| {
        Usage(
            "--approver needs CALLER=PUBLIC_KEY, with the 64 hex digits that `twinkeep approval \
             key` prints"
                .to_owned(),
        )
    })
}

#[derive(Serialize)]
struct PublicKey {
    public_key: String,
}

impl Show for PublicKey {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.public_key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encrypted_operator_key_can_approve() {
        let top = tempfile::tempdir().unwrap();
        let [path, owner_path] = ["operator-1.age", "owner.age"].map(|name| top.path().join(name));
        let (operator, owner) = (Identity::generate(), Identity::generate());
        let lock = recovery_file::Lock::public_key(&owner.recipient()).unwrap();
        write_private(&path, lock.encrypt(&operator.danger_to_text()).unwrap().as_bytes()).unwrap();
        write_private(&owner_path, owner.danger_to_text().as_bytes()).unwrap();
        // The process remembers the secret, so the test need not set the environment.
        recovery_file::read(&path, Some(&owner_path)).unwrap();
        assert_eq!(read(&path).unwrap().recipient(), operator.recipient());
    }

    #[test]
    fn both_forms_of_a_public_key_are_accepted_and_a_private_key_is_not_quoted() {
        let identity = Identity::generate();
        let key = identity.public_key();
        for text in [key.to_string(), hex::encode_upper(key.signing_key())] {
            let parsed = approver(&format!("ann = {text}\r")).unwrap();
            assert_eq!((&*parsed.caller, &parsed.public_key[..]), ("ann", &key.signing_key()[..]));
        }
        let error = approver(&format!("ann={}", identity.danger_to_text().as_str())).unwrap_err();
        assert!(!error.0.contains("AGE-SECRET"));
    }
}
