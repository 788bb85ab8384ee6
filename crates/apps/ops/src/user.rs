//! Progress and questions. A process has one user, as it has one terminal.

use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::Context as _;
use zeroize::Zeroizing;

static USER: OnceLock<&'static dyn User> = OnceLock::new();

/// A secret that the user has given.
pub type Secret = Zeroizing<String>;

/// The person or script that runs a procedure.
pub trait User: Sync {
    /// Reports progress or a warning.
    fn tell(&self, text: &str);
    /// Tells whether a person can answer questions.
    fn is_interactive(&self) -> bool;
    /// Asks for a line of text. Returns `None` if the input has ended.
    fn ask(&self, question: &str) -> anyhow::Result<Option<String>>;
    /// Reads a secret from the file, or else asks for `what`.
    fn secret(&self, file: Option<PathBuf>, what: &str) -> anyhow::Result<Secret>;
    /// As [`Self::secret`], for the secret of the access key `id`.
    fn access_key_secret(&self, file: Option<PathBuf>, id: &str) -> anyhow::Result<Secret>;
}

/// Sets the user, unless there is one. Without a user, progress is dropped and questions fail.
pub fn set(user: &'static dyn User) {
    USER.get_or_init(|| user);
}

pub(crate) fn get() -> anyhow::Result<&'static dyn User> {
    USER.get().copied().context("there is no user to ask")
}

pub(crate) fn tell(text: &str) {
    USER.get().iter().for_each(|user| user.tell(text));
}

pub(crate) fn is_interactive() -> bool {
    get().is_ok_and(User::is_interactive)
}

pub(crate) fn read_line(file: Option<PathBuf>, what: &str) -> anyhow::Result<Secret> {
    get()?.secret(file, what)
}

/// Tells the user which approval request a command waits for.
pub fn announce_approval_wait(id: &str) {
    say!(
        "twinkeep: waiting for the approvers to run `twinkeep approval approve {id}`; keep this \
         command running"
    );
}
