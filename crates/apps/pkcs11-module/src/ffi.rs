//! The C interface. It converts pointers, catches panics, and leaves all decisions to safe code.
//!
//! # Safety
//! Every function here relies on the contract of PKCS#11: a pointer is null, or valid for the
//! stated number of elements during the call. Output buffers may be uninitialized or overlap the
//! input, so they are written through raw pointers after the last use of the input.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

use cryptoki_sys::*;

use crate::mechanism::{Mechanism, Parameters, Scheme};
use crate::operation::{self, Output};
use crate::{Result, ensure, info, login, search, state};

/// A larger length is taken for a mistake of the caller.
const INPUT_BYTES_MAX: usize = i32::MAX as usize;

/// The library's only exported symbol.
#[unsafe(no_mangle)]
unsafe extern "C" fn C_GetFunctionList(list: *mut *mut CK_FUNCTION_LIST) -> CK_RV {
    guarded(|| unsafe { write(list, (&raw const FUNCTIONS).cast_mut()) })
}

unsafe extern "C" fn initialize(arguments: CK_VOID_PTR) -> CK_RV {
    static HANDLES_FORKS: AtomicBool = AtomicBool::new(false);
    guarded(|| {
        if let Ok(given) = unsafe { read::<CK_C_INITIALIZE_ARGS>(arguments.cast()) } {
            let has_mutex = given.CreateMutex.is_some();
            let others = [given.DestroyMutex, given.LockMutex, given.UnlockMutex];
            ensure(others.iter().all(|one| one.is_some() == has_mutex), CKR_ARGUMENTS_BAD)?;
            ensure(given.pReserved.is_null(), CKR_ARGUMENTS_BAD)?;
            ensure(!has_mutex || given.flags & CKF_OS_LOCKING_OK != 0, CKR_CANT_LOCK)?;
        }
        if !HANDLES_FORKS.swap(true, Ordering::Relaxed) {
            let (before, parent, child) =
                (state::before_fork, state::after_fork, state::after_fork_in_child);
            // SAFETY: glibc removes the handlers when it unloads the library.
            let error = unsafe { libc::pthread_atfork(Some(before), Some(parent), Some(child)) };
            ensure(error == 0, CKR_HOST_MEMORY)?;
        }
        // SAFETY: the call has no precondition. It detects a setuid program.
        state::initialize(unsafe { libc::getauxval(libc::AT_SECURE) } == 0)
    })
}

/// Builds the function list from the implemented functions and the return codes of the others.
macro_rules! functions {
    (
        $(fn $name:ident($($argument:tt: $type:ty),*) $body:block)*
        ; $($code:ident: $($refused:ident)*;)*
    ) => {
        static FUNCTIONS: CK_FUNCTION_LIST = CK_FUNCTION_LIST {
            version: info::CRYPTOKI_VERSION,
            C_GetFunctionList: Some(C_GetFunctionList),
            C_Initialize: Some(initialize),
            $($name: {
                unsafe extern "C" fn function($($argument: $type),*) -> CK_RV {
                    guarded(|| state::with(|_| Ok(())).and_then(|()| $body))
                }
                Some(function)
            },)*
            $($($refused: Some(Refuse::<$code>::FUNCTION),)*)*
        };
    };
}

functions! {
    fn C_Finalize(reserved: CK_VOID_PTR) {
        ensure(reserved.is_null(), CKR_ARGUMENTS_BAD)?;
        state::finalize()
    }
    fn C_GetInfo(out: *mut CK_INFO) {
        unsafe { write(out, info::library()) }
    }
    fn C_GetSlotList(_: CK_BBOOL, out: *mut CK_SLOT_ID, count: *mut CK_ULONG) {
        unsafe { write_list(&info::slots()?, out, count) }
    }
    fn C_GetSlotInfo(slot: CK_SLOT_ID, out: *mut CK_SLOT_INFO) {
        unsafe { write(out, info::slot(slot)?) }
    }
    fn C_GetTokenInfo(slot: CK_SLOT_ID, out: *mut CK_TOKEN_INFO) {
        unsafe { write(out, info::token(slot)?) }
    }
    fn C_GetMechanismList(slot: CK_SLOT_ID, out: *mut CK_MECHANISM_TYPE, count: *mut CK_ULONG) {
        unsafe { write_list(&info::mechanisms(slot)?, out, count) }
    }
    fn C_GetMechanismInfo(slot: CK_SLOT_ID, number: CK_ULONG, out: *mut CK_MECHANISM_INFO) {
        unsafe { write(out, info::mechanism(slot, number)?) }
    }
    fn C_OpenSession(
        slot: CK_SLOT_ID, flags: CK_FLAGS, _: CK_VOID_PTR, _: CK_NOTIFY, out: *mut CK_ULONG
    ) {
        ensure(!out.is_null(), CKR_ARGUMENTS_BAD)?;
        unsafe { write(out, state::with(|state| state.open_session(slot, flags))?) }
    }
    fn C_CloseSession(session: CK_ULONG) {
        state::with(|state| state.close_session(session))
    }
    fn C_CloseAllSessions(slot: CK_SLOT_ID) {
        state::with(|state| state.close_all_sessions(slot))
    }
    fn C_GetSessionInfo(session: CK_ULONG, out: *mut CK_SESSION_INFO) {
        unsafe { write(out, info::session(session)?) }
    }
    fn C_Login(session: CK_ULONG, user: CK_USER_TYPE, pin: *mut u8, len: CK_ULONG) {
        login::log_in(session, user, unsafe { slice(pin, len) }?)
    }
    fn C_Logout(session: CK_ULONG) {
        login::log_out(session)
    }
    fn C_GetAttributeValue(
        session: CK_ULONG, object: CK_ULONG, template: *mut CK_ATTRIBUTE, count: CK_ULONG
    ) {
        state::with_session(session, |_, slot| {
            let object = slot.object(object).ok_or(CKR_OBJECT_HANDLE_INVALID)?;
            let mut result = Ok(());
            for index in 0..checked_count(template, count)? {
                unsafe {
                    let one = template.add(index);
                    let (out, len) = ((*one).pValue.cast(), &raw mut (*one).ulValueLen);
                    let value = object.attribute((*one).type_);
                    if let Err(code) = value.and_then(|value| write_list(value, out, len)) {
                        write(len, CK_UNAVAILABLE_INFORMATION)?;
                        result = Err(code);
                    }
                }
            }
            result
        })
    }
    fn C_FindObjectsInit(session: CK_ULONG, template: *mut CK_ATTRIBUTE, count: CK_ULONG) {
        let template = unsafe { slice(template, count) }?.iter().map(|one| {
            Ok((one.type_, unsafe { slice(one.pValue.cast(), one.ulValueLen) }?))
        });
        search::begin(session, &template.collect::<Result<Vec<_>>>()?)
    }
    fn C_FindObjects(session: CK_ULONG, out: *mut CK_ULONG, room: CK_ULONG, count: *mut CK_ULONG) {
        ensure(!out.is_null() && !count.is_null(), CKR_ARGUMENTS_BAD)?;
        let found = search::next(session, room as usize)?;
        unsafe { write(count, room).and_then(|()| write_list(&found, out, count)) }
    }
    fn C_FindObjectsFinal(session: CK_ULONG) {
        search::end(session)
    }
    fn C_SignInit(session: CK_ULONG, given: *mut CK_MECHANISM, key: CK_ULONG) {
        operation::begin(session, CKF_SIGN, unsafe { mechanism(given) }?, key)
    }
    fn C_Sign(session: CK_ULONG, data: *mut u8, len: CK_ULONG, out: *mut u8, room: *mut CK_ULONG) {
        unsafe { finish(session, CKF_SIGN, (data, len), out, room) }
    }
    fn C_SignUpdate(session: CK_ULONG, part: *mut u8, len: CK_ULONG) {
        operation::take(session, CKF_SIGN)?.update(session, unsafe { slice(part, len) }?)
    }
    fn C_SignFinal(session: CK_ULONG, out: *mut u8, room: *mut CK_ULONG) {
        unsafe { finish(session, CKF_SIGN, (std::ptr::null_mut(), 0), out, room) }
    }
    fn C_DecryptInit(session: CK_ULONG, given: *mut CK_MECHANISM, key: CK_ULONG) {
        operation::begin(session, CKF_DECRYPT, unsafe { mechanism(given) }?, key)
    }
    fn C_Decrypt(
        session: CK_ULONG, data: *mut u8, len: CK_ULONG, out: *mut u8, room: *mut CK_ULONG
    ) {
        unsafe { finish(session, CKF_DECRYPT, (data, len), out, room) }
    };
    CKR_TOKEN_WRITE_PROTECTED: C_InitToken C_InitPIN C_SetPIN C_DestroyObject C_SetAttributeValue;
    CKR_RANDOM_NO_RNG: C_SeedRandom C_GenerateRandom;
    CKR_FUNCTION_NOT_PARALLEL: C_GetFunctionStatus C_CancelFunction;
    CKR_FUNCTION_NOT_SUPPORTED: C_GetOperationState C_SetOperationState C_CreateObject C_CopyObject
        C_GetObjectSize C_EncryptInit C_Encrypt C_EncryptUpdate C_EncryptFinal C_DecryptUpdate
        C_DecryptFinal C_DigestInit C_Digest C_DigestUpdate C_DigestKey C_DigestFinal
        C_SignRecoverInit C_SignRecover C_VerifyInit C_Verify C_VerifyUpdate C_VerifyFinal
        C_VerifyRecoverInit C_VerifyRecover C_DigestEncryptUpdate C_DecryptDigestUpdate
        C_SignEncryptUpdate C_DecryptVerifyUpdate C_GenerateKey C_GenerateKeyPair C_WrapKey
        C_UnwrapKey C_DeriveKey C_WaitForSlotEvent;
}

/// A function of any signature that only returns `CODE`.
trait Refuse<const CODE: CK_RV> {
    const FUNCTION: Self;
}

macro_rules! refuse {
    ($(($($type:ident)*))*) => {$(
        impl<const CODE: CK_RV, $($type),*> Refuse<CODE>
            for unsafe extern "C" fn($($type),*) -> CK_RV
        {
            const FUNCTION: Self = {
                extern "C" fn function<const CODE: CK_RV, $($type),*>($(_: $type),*) -> CK_RV {
                    CODE
                }
                function::<CODE, $($type),*>
            };
        }
    )*};
}

refuse!((A) (A B) (A B C) (A B C D) (A B C D E) (A B C D E F) (A B C D E F G H));

pub(crate) fn guarded(body: impl FnOnce() -> Result<()>) -> CK_RV {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or(Err(CKR_GENERAL_ERROR)).err().unwrap_or(CKR_OK)
}

unsafe fn mechanism(given: *mut CK_MECHANISM) -> Result<Mechanism> {
    unsafe fn parameter<T>(given: CK_MECHANISM) -> Result<T> {
        ensure(given.ulParameterLen as usize == size_of::<T>(), CKR_MECHANISM_PARAM_INVALID)?;
        unsafe { read(given.pParameter.cast()) }.or(Err(CKR_MECHANISM_PARAM_INVALID))
    }
    let given = unsafe { read(given) }?;
    let mechanism = Mechanism::of(given.mechanism)?;
    mechanism.with(&match mechanism.scheme {
        Scheme::Pss => Parameters::Pss(unsafe { parameter(given) }?),
        Scheme::Oaep => Parameters::Oaep(unsafe { parameter(given) }?),
        _ if given.ulParameterLen == 0 => Parameters::None,
        Scheme::Eddsa => Parameters::Eddsa(unsafe { parameter(given) }?),
        Scheme::Pkcs1 | Scheme::Ecdsa => return Err(CKR_MECHANISM_PARAM_INVALID),
    })
}

unsafe fn finish(
    session: CK_SESSION_HANDLE,
    usage: CK_FLAGS,
    (data, data_len): (*mut u8, CK_ULONG),
    out: *mut u8,
    len: *mut CK_ULONG,
) -> Result<()> {
    let operation = operation::take(session, usage)?;
    ensure(!len.is_null(), CKR_ARGUMENTS_BAD)?;
    let room = if out.is_null() { None } else { Some(unsafe { read(len) }? as usize) };
    match operation.finish(session, unsafe { slice(data, data_len) }?, room)? {
        Output::Bytes(bytes) => unsafe { write_list(&bytes, out, len) },
        Output::Needs(needed) => {
            unsafe { write(len, needed as CK_ULONG) }?;
            ensure(out.is_null(), CKR_BUFFER_TOO_SMALL)
        }
    }
}

fn checked_count<T>(start: *mut T, count: CK_ULONG) -> Result<usize> {
    let count = count as usize;
    let is_usable =
        !start.is_null() && start.is_aligned() && count <= INPUT_BYTES_MAX / size_of::<T>();
    ensure(count == 0 || is_usable, CKR_ARGUMENTS_BAD).map(|()| count)
}

unsafe fn slice<'a, T>(start: *mut T, count: CK_ULONG) -> Result<&'a [T]> {
    Ok(match checked_count(start, count)? {
        0 => &[],
        count => unsafe { std::slice::from_raw_parts(start, count) },
    })
}

unsafe fn read<T>(from: *mut T) -> Result<T> {
    ensure(!from.is_null(), CKR_ARGUMENTS_BAD).map(|()| unsafe { from.read_unaligned() })
}

unsafe fn write<T>(out: *mut T, value: T) -> Result<()> {
    ensure(!out.is_null(), CKR_ARGUMENTS_BAD).map(|()| unsafe { out.write_unaligned(value) })
}

/// Replaces `count` with the number of items, and copies them if there is room (PKCS#11 2.40, 5.2).
unsafe fn write_list<T: Copy>(items: &[T], out: *mut T, count: *mut CK_ULONG) -> Result<()> {
    let room = if out.is_null() { None } else { Some(unsafe { read(count) }? as usize) };
    unsafe { write(count, items.len() as CK_ULONG) }?;
    if let Some(room) = room {
        ensure(room >= items.len(), CKR_BUFFER_TOO_SMALL)?;
        unsafe { out.cast::<u8>().copy_from(items.as_ptr().cast(), size_of_val(items)) };
    }
    Ok(())
}
