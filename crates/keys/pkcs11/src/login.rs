//! The only code that sends a password. It keeps the HSM user from being locked out.
//!
//! A node's logins are serialized, and stop after a refusal. Any unsuccessful login may have used
//! up an attempt, so it is counted *before* it is sent: an agent that crashes on the response
//! cannot hide it. After two such logins, the next is sent only after a backoff, and only if the
//! token shows that they used no attempt.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tokio::time::sleep;
use twinkeep_core::hsm::USER_DEFAULT;
use twinkeep_envelope::SecretBytes;

use crate::fault::{Fault, Kind};
use crate::link::Link;
use crate::metrics;
use crate::quirks::Quirks;
use crate::wire::{Job, JobOutput};

/// Logins in a row whose outcome may be unknown before there is a rest.
const UNCLEAR_LOGINS_MAX: u32 = 2;
/// The first rest. Each further one is four times as long.
const REST_MIN: Duration = Duration::from_secs(10);
const REST_MAX: Duration = Duration::from_secs(3600);
/// Time for another node to tell the cluster of a refusal, and for this one to hear of it.
const NEWS_TIME: Duration = Duration::from_secs(1);
/// Codes with which a login has not got as far as the password. `CKR_DEVICE_REMOVED` and
/// `CKR_SESSION_CLOSED` are not among them: they tell of what happened *during* the call (PKCS#11
/// 3.0, 5.1.2).
const UNHEARD: [&str; 3] =
    ["CKR_USER_PIN_NOT_INITIALIZED", "CKR_TOKEN_NOT_PRESENT", "CKR_SESSION_HANDLE_INVALID"];

/// A user's password, and what has come of sending it.
#[derive(Debug)]
pub struct Credential {
    user: String,
    password: SecretBytes,
    delay: Duration,
    unclear: Mutex<UnclearLogins>,
    refusal: OnceLock<Fault>,
    was_tried: AtomicBool,
    is_retired: AtomicBool,
}

/// Logins of unknown outcome since the last success.
#[derive(Debug, Clone, Copy, Default)]
struct UnclearLogins {
    count: u32,
    last_sent: Option<Instant>,
}

impl Credential {
    /// Takes a password that has not been tried.
    #[must_use]
    pub fn new(user: &str, password: SecretBytes) -> Self {
        Self {
            user: user.to_owned(),
            password,
            delay: Duration::ZERO,
            unclear: Mutex::default(),
            refusal: OnceLock::new(),
            was_tried: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
        }
    }

    /// Waits so long before each login. Nodes lose theirs together; with different delays the first
    /// refusal stops the others.
    #[must_use]
    pub fn after(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    /// Returns the HSM's answer, once it has refused the password.
    pub fn refusal(&self) -> Option<&Fault> {
        self.refusal.get()
    }

    /// Tells whether a token may have seen the password. If none has, another node may try it at no
    /// cost.
    pub fn was_tried(&self) -> bool {
        self.was_tried.load(Ordering::Relaxed)
    }

    /// Sends the password no more, since it has been replaced. Agents that have logged in go on.
    pub fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// Fails where the password will not be sent again, so that no agent is started in vain.
    pub(crate) async fn check_usable(&self) -> Result<(), Fault> {
        self.check(*self.unclear.lock().await)
    }

    /// Fails where a login that the node can do without might use up the last one that it dares.
    pub(crate) async fn check_spare_login(&self, quirks: &Quirks) -> Result<(), Fault> {
        if quirks.shows_wrong_pins || self.unclear.lock().await.count == 0 {
            return Ok(());
        }
        Err(Kind::Device.fault(
            "a login failed for an unknown reason, and the next attempt is reserved for an agent \
             restart; `reconnect` retries now",
        ))
    }

    /// Returns what `work` gives, in a moment when no login is under way: the branches of a
    /// `select!` that lose are then not dropped in the middle of one, with its outcome unheard.
    pub(crate) async fn between_logins<T>(&self, work: impl Future<Output = T>) -> T {
        let done = work.await;
        drop(self.unclear.lock().await);
        done
    }

    pub(crate) async fn log_in(&self, link: &Link) -> Result<(), Fault> {
        self.check_user(&link.quirks)?;
        sleep(self.delay).await;
        let mut unclear = self.unclear.lock().await;
        let before = *unclear;
        self.check(before)?;
        let has_counted = self.prepare(link).await?;
        if before.count >= UNCLEAR_LOGINS_MAX && (has_counted || !link.quirks.shows_wrong_pins) {
            return Err(before.fault(
                "the token may have counted them, so give the password again with `reconnect`, or \
                 for the seal restart the node",
            ));
        }
        if has_counted {
            // If that was another node with this password, the instance is disconnected meanwhile,
            // which ends this task.
            sleep(NEWS_TIME).await;
            self.prepare(link).await?;
        }
        // Once more: it may have been replaced while the token was asked.
        self.check(before)?;
        *unclear = UnclearLogins { count: before.count + 1, last_sent: Some(Instant::now()) };
        let was_tried = self.was_tried.swap(true, Ordering::Relaxed);
        let result = link.submit(&Job::LogIn(self.pin(link))).await;
        match &result {
            Ok(_) => *unclear = UnclearLogins::default(),
            Err(fault) if UNHEARD.iter().any(|code| fault.text.ends_with(code)) => {
                *unclear = before;
                self.was_tried.store(was_tried, Ordering::Relaxed);
            }
            Err(fault) => self.note(fault),
        }
        result.map(drop)
    }

    /// Notes a fault that may be a refusal. `CKR_PIN_EXPIRED` comes from any call but the login.
    pub(crate) fn note(&self, fault: &Fault) {
        if fault.kind == Kind::Credential && self.refusal.set(fault.clone()).is_ok() {
            metrics::fault(fault.kind);
        }
    }

    /// Does what costs no try; tells whether the token has counted a wrong password since anybody's
    /// last login.
    async fn prepare(&self, link: &Link) -> Result<bool, Fault> {
        let answer = link.submit(&Job::PrepareLogin).await.inspect_err(|fault| self.note(fault))?;
        Ok(matches!(answer, JobOutput::Number(1)))
    }

    fn check(&self, unclear: UnclearLogins) -> Result<(), Fault> {
        let backoff = unclear.backoff();
        match self.refusal() {
            Some(refusal) => Err(refusal.clone()),
            None if self.is_retired.load(Ordering::Relaxed) => {
                Err(Kind::Device.fault("the password has been replaced"))
            }
            None if unclear.last_sent.is_none_or(|sent| sent.elapsed() >= backoff) => Ok(()),
            None => Err(unclear
                .fault(&format!("logins are paused for {backoff:?}, or until a `reconnect`"))),
        }
    }

    /// PKCS#11 has one user for each token. Another name would suggest a count of wrong passwords
    /// of its own.
    pub(crate) fn check_user(&self, quirks: &Quirks) -> Result<(), Fault> {
        if quirks.user_in_pin || self.user == USER_DEFAULT {
            return Ok(());
        }
        Err(Kind::Device.fault(format!(
            "this vendor's tokens have no named users; leave the user at `{USER_DEFAULT}`"
        )))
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

impl UnclearLogins {
    fn backoff(self) -> Duration {
        let longer = |times| REST_MIN.saturating_mul(4_u32.saturating_pow(times)).min(REST_MAX);
        self.count.checked_sub(UNCLEAR_LOGINS_MAX).map_or(Duration::ZERO, longer)
    }

    fn fault(self, hint: &str) -> Fault {
        let Self { count, .. } = self;
        Kind::Device.fault(format!(
            "{count} logins failed for an unknown reason, and more might lock the HSM's user; \
             {hint}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_password_is_not_sent_and_is_no_refusal() {
        let credential = Credential::new(USER_DEFAULT, SecretBytes::copy_of(b"old"));
        credential.retire();
        assert_eq!(credential.check(UnclearLogins::default()).unwrap_err().kind, Kind::Device);
    }

    #[test]
    fn backoff_starts_after_two_unclear_logins_and_grows_to_an_hour() {
        let backoff = |count| UnclearLogins { count, last_sent: None }.backoff().as_secs();
        assert_eq!([1, 2, 3, 4, 7, u32::MAX].map(backoff), [0, 10, 40, 160, 3600, 3600]);
    }
}
