//! The slots and sessions of the process. The lock is never held during a call to the agent.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::mem::ManuallyDrop;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cryptoki_sys::*;

use crate::agent::Bearer;
use crate::config::{Config, Instance};
use crate::object::Object;
use crate::operation::Operation;
use crate::{Result, ensure};

pub(crate) const SESSIONS_MAX: usize = 65_536;

type Guard = MutexGuard<'static, Option<State>>;

static STATE: Mutex<Option<State>> = Mutex::new(None);

thread_local! {
    /// Has no destructor, which would keep the library from being unloaded.
    static HELD_FOR_FORK: Cell<Option<ManuallyDrop<Guard>>> = const { Cell::new(None) };
}

pub(crate) struct State {
    /// The process that called `C_Initialize`, or `None` after a fork: a child can get the id of an
    /// ancestor that has exited.
    pid: Option<u32>,
    /// Set in a child from its `C_Finalize` until its `C_Initialize`.
    is_finalized: bool,
    pub(crate) slots: Vec<Slot>,
    pub(crate) sessions: BTreeMap<CK_SESSION_HANDLE, Session>,
    last_session: CK_SESSION_HANDLE,
}

pub(crate) struct Slot {
    pub(crate) socket: PathBuf,
    pub(crate) instance: Arc<Instance>,
    pub(crate) pin: Option<Bearer>,
    /// The PIN of the parent process.
    pub(crate) inherited_pin: Option<Bearer>,
    /// The last usable content of the token file.
    pub(crate) file_token: Option<Bearer>,
    /// Whether the token file was unusable at the last call.
    pub(crate) is_file_failing: bool,
    /// Every object that a search has found. A handle is the index plus one.
    pub(crate) objects: Vec<Object>,
}

pub(crate) struct Session {
    pub(crate) slot: CK_SLOT_ID,
    pub(crate) flags: CK_FLAGS,
    pub(crate) found: Option<VecDeque<CK_OBJECT_HANDLE>>,
    pub(crate) operations: BTreeMap<CK_FLAGS, Operation>,
}

fn lock() -> Guard {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Takes the lock, so that the child does not inherit it from a thread that it does not have.
pub(crate) extern "C" fn before_fork() {
    HELD_FOR_FORK.set(Some(ManuallyDrop::new(lock())));
}

pub(crate) extern "C" fn after_fork() {
    drop(HELD_FOR_FORK.take().map(ManuallyDrop::into_inner));
}

pub(crate) extern "C" fn after_fork_in_child() {
    if let Some(mut guard) = HELD_FOR_FORK.take().map(ManuallyDrop::into_inner)
        && let Some(state) = &mut *guard
    {
        state.pid = None;
    }
}

/// In a child process, this ends the inherited sessions and logins, but keeps the configuration
/// and objects. An nginx worker has neither its master's environment nor its privileges, and must
/// use the key that matches the master's certificate.
pub(crate) fn initialize(trusts_environment: bool) -> Result<()> {
    let (mut guard, pid) = (lock(), Some(std::process::id()));
    if let Some(state) = &mut *guard {
        ensure(state.pid != pid, CKR_CRYPTOKI_ALREADY_INITIALIZED)?;
        (state.pid, state.is_finalized) = (pid, false);
        state.end_inherited_sessions();
        return Ok(());
    }
    let Config { socket, instances } = Config::load(trusts_environment)?;
    let slots = instances.into_iter().map(|instance| Slot {
        socket: socket.clone(),
        instance: Arc::new(instance),
        pin: None,
        inherited_pin: None,
        file_token: None,
        is_file_failing: false,
        objects: Vec::new(),
    });
    let (slots, sessions) = (slots.collect(), BTreeMap::new());
    *guard = Some(State { pid, is_finalized: false, slots, sessions, last_session: 0 });
    Ok(())
}

/// A child keeps what [`initialize`] keeps, because OpenSSL's provider calls both after a fork.
pub(crate) fn finalize() -> Result<()> {
    let mut guard = lock();
    let state = initialized(&mut guard)?;
    if state.pid == Some(std::process::id()) {
        *guard = None;
    } else {
        state.is_finalized = true;
        state.end_inherited_sessions();
    }
    Ok(())
}

fn initialized(guard: &mut Guard) -> Result<&mut State> {
    guard.as_mut().filter(|state| !state.is_finalized).ok_or(CKR_CRYPTOKI_NOT_INITIALIZED)
}

pub(crate) fn with<T>(action: impl FnOnce(&mut State) -> Result<T>) -> Result<T> {
    action(initialized(&mut lock())?)
}

pub(crate) fn with_session<T>(
    handle: CK_SESSION_HANDLE,
    action: impl FnOnce(&mut Session, &mut Slot) -> Result<T>,
) -> Result<T> {
    with(|state| {
        let session = state.sessions.get_mut(&handle).ok_or(CKR_SESSION_HANDLE_INVALID)?;
        let slot = &mut state.slots[session.slot as usize];
        action(session, slot)
    })
}

impl State {
    pub(crate) fn slot(&mut self, id: CK_SLOT_ID) -> Result<&mut Slot> {
        self.slots.get_mut(id as usize).ok_or(CKR_SLOT_ID_INVALID)
    }

    /// Accepts read/write sessions although the token is write-protected: OpenSSH opens no others.
    pub(crate) fn open_session(
        &mut self,
        slot: CK_SLOT_ID,
        flags: CK_FLAGS,
    ) -> Result<CK_SESSION_HANDLE> {
        self.slot(slot)?;
        ensure(flags & CKF_SERIAL_SESSION != 0, CKR_SESSION_PARALLEL_NOT_SUPPORTED)?;
        ensure(self.sessions.len() < SESSIONS_MAX, CKR_SESSION_COUNT)?;
        self.last_session += 1;
        let session = Session { slot, flags, found: None, operations: BTreeMap::new() };
        self.sessions.insert(self.last_session, session);
        Ok(self.last_session)
    }

    pub(crate) fn close_session(&mut self, handle: CK_SESSION_HANDLE) -> Result<()> {
        let slot = self.sessions.remove(&handle).ok_or(CKR_SESSION_HANDLE_INVALID)?.slot;
        if self.sessions.values().all(|session| session.slot != slot) {
            self.slot(slot)?.pin = None;
        }
        Ok(())
    }

    pub(crate) fn close_all_sessions(&mut self, slot: CK_SLOT_ID) -> Result<()> {
        self.slot(slot)?.pin = None;
        self.sessions.retain(|_, session| session.slot != slot);
        Ok(())
    }

    fn end_inherited_sessions(&mut self) {
        self.sessions.clear();
        for slot in &mut self.slots {
            slot.inherited_pin = slot.pin.take().or(slot.inherited_pin.take());
        }
    }
}

impl Slot {
    pub(crate) fn has_credential(&self) -> bool {
        self.pin.is_some() || self.instance.token_file.is_some()
    }

    pub(crate) fn object(&self, handle: CK_OBJECT_HANDLE) -> Option<&Object> {
        let object = self.objects.get((handle as usize).checked_sub(1)?)?;
        (object.private_key.is_none() || self.has_credential()).then_some(object)
    }

    /// Returns the handle of an object, which is the same for as long as the object is.
    pub(crate) fn insert(&mut self, object: Object) -> CK_OBJECT_HANDLE {
        let index = self.objects.iter().position(|known| *known == object).unwrap_or_else(|| {
            self.objects.push(object);
            self.objects.len() - 1
        });
        index as CK_OBJECT_HANDLE + 1
    }
}
