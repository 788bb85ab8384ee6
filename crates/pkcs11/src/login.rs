//! The one place that sends a password, and so the one that keeps the HSM's user from being locked.
//!
//! Logins of a node go one after the other. After a refusal there is none. A login that ends in any other way than success may
//! have cost a try too, so it is counted *before* it is sent: an agent that dies of the answer cannot hide it.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::sync::Mutex;
use twinkeep_envelope::SecretBytes;

use crate::fault::{Fault, Kind};
use crate::link::Link;
use crate::wire::Job;

/// Logins in a row whose outcome may be unknown.
const DOUBTS_MAX: u32 = 2;
/// Codes with which a login has not got as far as the password.
const UNHEARD: [&str; 4] = [
    "CKR_TOKEN_NOT_PRESENT",
    "CKR_DEVICE_REMOVED",
    "CKR_SESSION_HANDLE_INVALID",
    "CKR_SESSION_CLOSED",
];

/// A user's password, and what has come of sending it.
#[derive(Debug)]
pub struct Credential {
    user: String,
    password: SecretBytes,
    delay: Duration,
    doubts: Mutex<u32>,
    refusal: OnceLock<Fault>,
}

impl Credential {
    /// Takes a password that has not been tried.
    #[must_use]
    pub fn new(user: &str, password: SecretBytes) -> Self {
        Self {
            user: user.to_owned(),
            password,
            delay: Duration::ZERO,
            doubts: Mutex::new(0),
            refusal: OnceLock::new(),
        }
    }

    /// Waits so long before each login. Nodes lose theirs together; with different delays the first refusal stops the others.
    #[must_use]
    pub fn after(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    /// Returns the HSM's answer, once it has refused the password.
    pub fn refusal(&self) -> Option<&Fault> {
        self.refusal.get()
    }

    /// Fails where the password will not be sent again, so that no agent is started in vain.
    pub(crate) async fn check_usable(&self) -> Result<(), Fault> {
        self.check(*self.doubts.lock().await)
    }

    pub(crate) async fn log_in(&self, link: &Link) -> Result<(), Fault> {
        tokio::time::sleep(self.delay).await;
        let mut doubts = self.doubts.lock().await;
        self.check(*doubts)?;
        link.ask(&Job::PrepareLogin).await.inspect_err(|fault| self.note(fault))?;
        *doubts += 1;
        let result = link.ask(&Job::LogIn(self.pin(link))).await;
        match &result {
            Ok(_) => *doubts = 0,
            Err(fault) if UNHEARD.iter().any(|code| fault.text.ends_with(code)) => *doubts -= 1,
            Err(fault) => self.note(fault),
        }
        result.map(drop)
    }

    /// Notes a fault that may be a refusal. `CKR_PIN_EXPIRED` comes from any call but the login.
    pub(crate) fn note(&self, fault: &Fault) {
        if fault.kind == Kind::Credential {
            self.refusal.get_or_init(|| fault.clone());
        }
    }

    fn check(&self, doubts: u32) -> Result<(), Fault> {
        match self.refusal() {
            Some(refusal) => Err(refusal.clone()),
            None if doubts < DOUBTS_MAX => Ok(()),
            None => Err(Kind::Device.fault(format!(
                "{DOUBTS_MAX} logins failed without saying why, and more might lock the HSM's user; give the password again"
            ))),
        }
    }

    fn pin(&self, link: &Link) -> Vec<u8> {
        let password = self.password.danger_expose();
        if link.quirks.user_in_pin {
            [self.user.as_bytes(), b":", password].concat()
        } else {
            password.to_vec()
        }
    }
}
