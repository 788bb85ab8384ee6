//! The token as all threads share it. Login and handles of objects belong to the process, not to a
//! session (PKCS#11 usage guide, 2.6).

use std::collections::{HashMap, HashSet};
use std::ops::Deref;

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::MechanismType;
use cryptoki::object::{Attribute, ObjectClass, ObjectHandle};
use cryptoki::session::UserType;
use cryptoki::slot::{Limit, Slot};
use cryptoki::types::RawAuthPin;
use parking_lot::{Mutex, RwLock};
use twinkeep_core::id::KeyVersionId;
use twinkeep_files::text::plain;

use super::codes;
use crate::fault::{Fault, Kind};
use crate::quirks::Quirks;
use crate::wire::{Known, Setup};

/// Most handles that are remembered; one more, and all are looked for anew.
const HANDLES_MAX: usize = 1 << 16;

pub(super) struct Token {
    library: Pkcs11,
    slot: Slot,
    pub(super) name: String,
    pub(super) workers: u32,
    pub(super) quirks: Quirks,
    pub(super) known: Option<Known>,
    /// Read for the length of a job, written for a login: after one, an old handle may name another
    /// key.
    pub(super) same_login: RwLock<()>,
    /// See [`Self::alone`].
    objects: Mutex<()>,
    handles: RwLock<HashMap<KeyVersionId, ObjectHandle>>,
    sessions: Mutex<HashSet<u64>>,
}

impl Token {
    pub(super) fn open(
        Setup { library, token_label, sessions, quirks, known }: Setup,
    ) -> Result<Self, Fault> {
        let fault = |error| codes::fault(error, &quirks);
        let library = Pkcs11::new(library).map_err(fault)?;
        library.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)).map_err(fault)?;
        let slots = library.get_slots_with_token().map_err(fault)?;
        let tokens =
            slots.into_iter().filter_map(|slot| Some((slot, library.get_token_info(slot).ok()?)));
        let (labelled, others): (Vec<_>, Vec<_>) =
            tokens.partition(|(_, info)| info.label() == token_label);
        let [(slot, info)] = &labelled[..] else {
            let count = labelled.len();
            let labels =
                others.iter().map(|(_, info)| info.label()).filter(|label| !label.is_empty());
            let labels: Vec<_> =
                labels.take(8).map(|label| format!("`{}`", plain(label))).collect();
            let labels = if labels.is_empty() { "none".to_owned() } else { labels.join(", ") };
            return Err(Kind::Device.fault(format!(
                "the library shows {count} tokens with the label `{token_label}`; other labels: \
                 {labels}"
            )));
        };
        let workers = match info.max_rw_session_count() {
            // One is the login's.
            Limit::Max(max) => max.saturating_sub(1).clamp(1, sessions.into()) as u32,
            Limit::Unavailable | Limit::Infinite => sessions,
        };
        let name = format!("{}, {}, {}", info.manufacturer_id(), info.model(), info.label());
        let (same_login, objects, handles, sessions) = Default::default();
        Ok(Self {
            library,
            slot: *slot,
            name,
            workers,
            quirks,
            known,
            same_login,
            objects,
            handles,
            sessions,
        })
    }

    /// Gives the result of a call its meaning.
    pub(super) fn mapped<T>(&self, result: Result<T, Error>) -> Result<T, Fault> {
        result.map_err(|error| codes::fault(error, &self.quirks))
    }

    /// Makes a call that searches, makes or destroys objects: one at a time, where the library
    /// needs that.
    pub(super) fn alone<T>(&self, call: impl FnOnce() -> Result<T, Error>) -> Result<T, Fault> {
        let _turn = self.quirks.searches_alone.then(|| self.objects.lock());
        self.mapped(call())
    }

    /// Opens a session that may write: CloudHSM has no others.
    pub(super) fn session(&self) -> Result<Session<'_>, Fault> {
        let mut open = self.sessions.lock();
        let inner = self.mapped(self.library.open_rw_session(self.slot))?;
        if !open.insert(inner.handle()) {
            // The token has dropped a session that a worker still believes in, and gives its number
            // again. Two threads in one session could encrypt one's data under the other's key.
            twinkeep_sysmem::process::end(1);
        }
        Ok(Session { token: self, inner: Some(inner) })
    }

    pub(super) fn forget_handles(&self) {
        self.handles.write().clear();
    }

    pub(super) fn forget_handle(&self, id: KeyVersionId) {
        self.handles.write().remove(&id);
    }

    pub(super) fn rsa_bits_max(&self) -> Result<u32, Fault> {
        let info = self.library.get_mechanism_info(self.slot, MechanismType::RSA_PKCS_KEY_PAIR_GEN);
        Ok(self.mapped(info)?.max_key_size().try_into().unwrap_or(u32::MAX))
    }
}

/// A session of one thread.
pub(super) struct Session<'a> {
    pub(super) token: &'a Token,
    /// `None` only while it is dropped.
    inner: Option<cryptoki::session::Session>,
}

impl Session<'_> {
    /// Works with a secret or private key; looks for it once more where its handle has gone stale.
    pub(super) fn with_key<T>(
        &self,
        id: KeyVersionId,
        class: ObjectClass,
        work: impl Fn(ObjectHandle) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let remembered = self.token.handles.read().get(&id).copied();
        match remembered.map(&work) {
            Some(Err(fault)) if fault.kind == Kind::StaleHandle => self.token.forget_handle(id),
            Some(result) => return result,
            None => {}
        }
        let handle = self.find(id, class)?.ok_or_else(|| missing(id))?;
        self.remember(id, handle);
        work(handle)
    }

    pub(super) fn check_present(&self, id: KeyVersionId) -> Result<(), Fault> {
        for class in [ObjectClass::SECRET_KEY, ObjectClass::PRIVATE_KEY] {
            if self.find(id, class)?.is_some() {
                return Ok(());
            }
        }
        Err(missing(id))
    }

    pub(super) fn remember(&self, id: KeyVersionId, handle: ObjectHandle) {
        let mut handles = self.token.handles.write();
        if handles.len() >= HANDLES_MAX {
            handles.clear();
        }
        handles.insert(id, handle);
    }

    pub(super) fn find(
        &self,
        id: KeyVersionId,
        class: ObjectClass,
    ) -> Result<Option<ObjectHandle>, Fault> {
        let template = [Attribute::Class(class), Attribute::Id(id.as_bytes().to_vec())];
        match self.token.alone(|| self.find_objects(&template))?[..] {
            [] => Ok(None),
            [only] => Ok(Some(only)),
            _ => Err(Kind::Ambiguous.fault(format!("the token has several keys {id}"))),
        }
    }
}

impl Deref for Session<'_> {
    type Target = cryptoki::session::Session;

    fn deref(&self) -> &Self::Target {
        self.inner.as_ref().expect("a session is open until it is dropped")
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        // Under the lock, so that its number is not given again in between.
        let mut open = self.token.sessions.lock();
        open.remove(&self.handle());
        self.inner = None;
    }
}

/// The login, with a session of its own: closing the last session would log out.
pub(super) struct Login<'a> {
    token: &'a Token,
    session: Option<Session<'a>>,
}

impl<'a> Login<'a> {
    pub(super) const fn new(token: &'a Token) -> Self {
        Self { token, session: None }
    }

    /// Opens its session; tells whether a wrong PIN was given since the last login.
    pub(super) fn prepare(&mut self) -> Result<bool, Fault> {
        let token = self.token;
        let info = token.mapped(token.library.get_token_info(token.slot))?;
        if info.user_pin_locked() {
            return Err(Kind::Credential
                .fault("CKF_USER_PIN_LOCKED: the HSM's officer has to unlock the user first"));
        }
        if info.user_pin_final_try() {
            return Err(Kind::Device.fault(
                "one more wrong password would lock the HSM's user, so none is sent; log in once \
                 with the vendor's tool",
            ));
        }
        self.session.take_if(|session| session.get_session_info().is_err());
        if self.session.is_none() {
            self.session = Some(token.session()?);
        }
        Ok(info.user_pin_count_low())
    }

    pub(super) fn log_in(&self, pin: Vec<u8>) -> Result<(), Fault> {
        let pin = RawAuthPin::new(Box::new(pin));
        let session = self.session.as_ref().ok_or_else(crate::wire::unexpected_output)?;
        let _no_jobs = self.token.same_login.write();
        self.token.forget_handles();
        match session.login_with_raw(UserType::User, &pin) {
            Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => Ok(()),
            result => self.token.mapped(result),
        }
    }
}

fn missing(id: KeyVersionId) -> Fault {
    Kind::NotFound.fault(format!("the token has no key {id}"))
}
