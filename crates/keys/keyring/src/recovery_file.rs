//! Recovery files at rest: operator keys and unseal shares, encrypted to a public key or with a
//! passphrase.
//!
//! An encrypted file is an armored age file, which `age --decrypt` reads too. Every command that
//! takes an operator key or a share from a file passes its text through [`open`].

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use age::armor::ArmoredReader;
use age::secrecy::SecretString;
use age::{Decryptor, scrypt, x25519};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use twinkeep_files::input;
use zeroize::Zeroizing;

/// Names the file with the passphrase or the private key that decrypts recovery files.
pub const KEY_FILE_VARIABLE: &str = "TWINKEEP_RECOVERY_KEY_FILE";
/// The first line of an encrypted file.
pub const HEADER: &str = "-----BEGIN AGE ENCRYPTED FILE-----";
/// Shortest passphrase, in characters. A copy of the disk allows unlimited guesses.
pub const PASSPHRASE_CHARS_MIN: usize = 16;

/// The base-2 logarithm of scrypt's cost, which takes 128 MiB.
const WORK_FACTOR: u8 = 17;
/// The highest cost that a file may demand, which takes 1 GiB.
const WORK_FACTOR_MAX: u8 = 20;
const PRIVATE_KEY_PREFIX: &str = "AGE-SECRET-KEY-1";

/// The secret that has last decrypted a file, so that a command asks only once.
static LAST_SECRET: Mutex<Option<Zeroizing<String>>> = Mutex::new(None);

/// Why a recovery file cannot be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text is not a public key.
    #[error("expected the public key that `twinkeep operator key` or `age-keygen` prints")]
    InvalidPublicKey,
    /// The passphrase is too short, or is a key.
    #[error("give a passphrase of at least {PASSPHRASE_CHARS_MIN} characters, and not a key")]
    InvalidPassphrase,
    /// Nothing supplies the passphrase or the private key.
    #[error("it is encrypted; set {KEY_FILE_VARIABLE} to a file with its {0}")]
    Locked(&'static str),
    /// The key file cannot be read.
    #[error("cannot read {}", .0.display())]
    KeyFile(PathBuf, #[source] io::Error),
    /// The secret is wrong, or the file is damaged.
    #[error("the given {0} does not decrypt it")]
    NotDecrypted(&'static str),
    /// The file is not a complete age file.
    #[error("the encrypted file is damaged")]
    Damaged,
    /// Encryption failed.
    #[error("cannot encrypt")]
    Encrypt(#[from] age::EncryptError),
    /// The file or the terminal failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// What new recovery files are encrypted to.
pub struct Lock(Kind);

enum Kind {
    PublicKey(crate::recovery::Recipient),
    Passphrase(Zeroizing<String>),
}

impl Lock {
    /// Parses an age recipient, or an operator's public key, which starts with one.
    pub fn public_key(text: &str) -> Result<Self, Error> {
        let recipient = text.trim().split(':').next().unwrap_or_default().parse();
        recipient.map(|key| Self(Kind::PublicKey(key))).map_err(|_| Error::InvalidPublicKey)
    }

    /// Takes the passphrase from the first line of `text` that is not blank.
    pub fn passphrase(text: &str) -> Result<Self, Error> {
        let line = first_line(text);
        let is_key = text.contains(PRIVATE_KEY_PREFIX) || Self::public_key(line).is_ok();
        if is_key || line.chars().count() < PASSPHRASE_CHARS_MIN {
            return Err(Error::InvalidPassphrase);
        }
        Ok(Self(Kind::Passphrase(Zeroizing::new(line.to_owned()))))
    }

    /// Returns the public key, `age1…`, unless this is a passphrase.
    #[must_use]
    pub fn recipient(&self) -> Option<String> {
        match &self.0 {
            Kind::PublicKey(key) => Some(key.to_string()),
            Kind::Passphrase(_) => None,
        }
    }

    /// Returns the text of the encrypted file.
    pub fn encrypt(&self, text: &str) -> Result<String, Error> {
        Ok(match &self.0 {
            Kind::PublicKey(key) => age::encrypt_and_armor(key, text.as_bytes())?,
            Kind::Passphrase(passphrase) => {
                let mut recipient = scrypt::Recipient::new(SecretString::from(passphrase.as_str()));
                recipient.set_work_factor(WORK_FACTOR);
                age::encrypt_and_armor(&recipient, text.as_bytes())?
            }
        })
    }

    /// Decrypts a file with the passphrase. Returns `None` for a public key, which cannot decrypt.
    pub fn decrypt(&self, file: &str) -> Option<Result<Zeroizing<String>, Error>> {
        match &self.0 {
            Kind::PublicKey(_) => None,
            Kind::Passphrase(passphrase) => Some(decrypt(file, passphrase)),
        }
    }
}

impl std::fmt::Debug for Lock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Lock({})", self.recipient().as_deref().unwrap_or("passphrase"))
    }
}

/// Tells whether a file's text is encrypted.
#[must_use]
pub fn is_encrypted(text: &str) -> bool {
    text.trim_start().starts_with(HEADER)
}

/// Reads a file that may be encrypted, as [`open`] does.
pub fn read(path: &Path, key_file: Option<&Path>) -> Result<Zeroizing<String>, Error> {
    open(input::secret(path)?, key_file)
}

/// Decrypts a file's text if it is encrypted. The secret comes from `key_file`, from the file that
/// [`KEY_FILE_VARIABLE`] names, or from the terminal.
pub fn open(text: Zeroizing<String>, key_file: Option<&Path>) -> Result<Zeroizing<String>, Error> {
    if !is_encrypted(&text) {
        return Ok(text);
    }
    // The key file can be a pipe, which has its content only once.
    let mut known = LAST_SECRET.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(plain) = known.as_ref().and_then(|secret| decrypt(&text, secret).ok()) {
        return Ok(plain);
    }
    let variable = std::env::var_os(KEY_FILE_VARIABLE).filter(|path| !path.is_empty());
    let has_passphrase = parse(&normalized(&text))?.is_scrypt();
    let secret = match key_file.map(Path::to_owned).or(variable.map(PathBuf::from)) {
        Some(path) => input::secret(&path).map_err(|error| Error::KeyFile(path, error))?,
        None if has_passphrase && io::stderr().is_terminal() => ask()?,
        None => return Err(Error::Locked(secret_name(has_passphrase))),
    };
    let plain = decrypt(&text, &secret)?;
    *known = Some(secret);
    Ok(plain)
}

fn secret_name(has_passphrase: bool) -> &'static str {
    if has_passphrase { "passphrase" } else { "private key" }
}

fn first_line(text: &str) -> &str {
    text.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default()
}

/// Removes the white space that editors and mail programs add.
fn normalized(file: &str) -> String {
    let lines = file.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect()
}

fn parse(file: &str) -> Result<Decryptor<impl io::Read>, Error> {
    Decryptor::new_buffered(ArmoredReader::new(file.as_bytes())).map_err(|_| Error::Damaged)
}

fn decrypt(file: &str, secret: &str) -> Result<Zeroizing<String>, Error> {
    let file = normalized(file);
    let decryptor = parse(&file)?;
    let wrong = Error::NotDecrypted(secret_name(decryptor.is_scrypt()));
    let identities: Vec<Box<dyn age::Identity>> = if decryptor.is_scrypt() {
        let mut identity = scrypt::Identity::new(SecretString::from(first_line(secret)));
        identity.set_max_work_factor(WORK_FACTOR_MAX);
        vec![Box::new(identity)]
    } else {
        let keys = secret.lines().filter_map(|line| line.trim().parse::<x25519::Identity>().ok());
        keys.map(|key| Box::new(key) as Box<dyn age::Identity>).collect()
    };
    let mut reader = decryptor.decrypt(identities.iter().map(|one| &**one)).map_err(|_| wrong)?;
    // Allocated once: a growing buffer would leave copies behind.
    let mut plain = Zeroizing::new(Vec::with_capacity(file.len()));
    reader.read_to_end(&mut plain).map_err(|_| Error::Damaged)?;
    Ok(input::decode_secret(&plain)?)
}

/// Asks on the terminal, without echo. Standard input may be the encrypted file itself.
fn ask() -> io::Result<Zeroizing<String>> {
    let terminal = File::open("/dev/tty")?;
    let before = tcgetattr(&terminal)?;
    let mut no_echo = before.clone();
    no_echo.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&terminal, OptionalActions::Flush, &no_echo)?;
    eprint!("passphrase of the recovery files: ");
    let line = input::Decoder::default().line(&terminal);
    eprintln!();
    tcsetattr(&terminal, OptionalActions::Flush, &before)?;
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::Identity;

    const PHRASE: &str = "correct horse battery staple";

    #[test]
    fn only_the_right_secret_decrypts_a_file() {
        let (owner, other) = (Identity::generate(), Identity::generate());
        let to_key = Lock::public_key(&owner.public_key().to_string()).unwrap();
        let with_phrase = Lock::passphrase(&format!("\r\n{PHRASE} \r\n")).unwrap();
        for (lock, secret) in [(to_key, owner.danger_to_text().as_str()), (with_phrase, PHRASE)] {
            let file = lock.encrypt("tkshare1\n").unwrap();
            assert!(is_encrypted(&file) && !file.contains("tkshare1"), "{file}");
            assert_eq!(*decrypt(&file.replace('\n', " \r\n"), secret).unwrap(), "tkshare1\n");
            for wrong in ["", "another long passphrase", other.danger_to_text().as_str()] {
                assert!(matches!(decrypt(&file, wrong), Err(Error::NotDecrypted(_))));
            }
            decrypt(&file[..file.len() - 50], secret).unwrap_err();
        }
    }

    #[test]
    fn file_that_is_not_encrypted_needs_no_secret() {
        assert_eq!(*open(Zeroizing::new("tkshare1".to_owned()), None).unwrap(), "tkshare1");
    }

    #[test]
    fn short_passphrases_and_keys_are_not_passphrases() {
        let identity = Identity::generate();
        for text in ["hunter2", identity.danger_to_text().as_str(), &identity.recipient()] {
            assert!(matches!(Lock::passphrase(text), Err(Error::InvalidPassphrase)));
        }
        Lock::public_key(&identity.danger_to_text()).unwrap_err();
    }
}
