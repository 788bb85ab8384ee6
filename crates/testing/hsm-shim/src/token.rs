//! The software token behind the shim, and what the imitations of vendors share.
#![expect(unsafe_code, reason = "a PKCS#11 module is a C interface")]

use std::sync::{LazyLock, Mutex, MutexGuard};
use std::{env, ptr, slice};

use cryptoki_sys::*;

pub(crate) static FUNCTIONS: LazyLock<CK_FUNCTION_LIST> = LazyLock::new(|| {
    let path = env::var_os(crate::TARGET).expect("a Shim has named the target");
    let mut list = ptr::null_mut();
    // SAFETY: the target is a PKCS#11 module and stays loaded, so its list stays valid.
    unsafe {
        let library = Box::leak(Box::new(Pkcs11::new(path).expect("the target can be loaded")));
        assert_eq!(library.C_GetFunctionList(&raw mut list), CKR_OK);
        *list
    }
});

/// Calls the token, and returns its code as an [`Outcome`].
macro_rules! call {
    ($name:ident($($argument:expr),*)) => {
        // SAFETY: each pointer is the agent's, valid as PKCS#11 demands, or points to a local of
        // the stated size.
        match unsafe {
            $crate::token::FUNCTIONS.$name.expect("a module has every function")($($argument),*)
        } {
            CKR_OK => Ok(()),
            code => Err(code),
        }
    };
}

/// Defines `functions()`: the token's list, with these functions replaced. Each body returns an
/// [`Outcome`].
macro_rules! replace {
    ($(fn $name:ident($($argument:ident: $type:ty),* $(,)?) $body:block)+) => {
        $(unsafe extern "C" fn $name($($argument: $type),*) -> CK_RV {
            $crate::token::code_of(|| $body)
        })+

        pub(crate) fn functions() -> CK_FUNCTION_LIST {
            CK_FUNCTION_LIST { $($name: Some($name),)+ ..*$crate::token::FUNCTIONS }
        }
    };
}

pub(crate) use {call, replace};

/// A result whose error is a return code.
pub(crate) type Outcome<T = ()> = Result<T, CK_RV>;

pub(crate) fn code_of(function: impl FnOnce() -> Outcome) -> CK_RV {
    function().err().unwrap_or(CKR_OK)
}

pub(crate) const fn require(condition: bool, otherwise: CK_RV) -> Outcome {
    if condition { Ok(()) } else { Err(otherwise) }
}

/// Returns an array that the agent has passed.
///
/// # Safety
/// `first` is null, or points to `count` elements that outlive the result.
pub(crate) const unsafe fn array<'a, T>(first: *const T, count: CK_ULONG) -> &'a [T] {
    // SAFETY: the caller's promise.
    if first.is_null() { &[] } else { unsafe { slice::from_raw_parts(first, count as usize) } }
}

/// Serializes searching, creating and destroying objects. SoftHSM needs that, and a device's quirks
/// do not ask for it.
pub(crate) fn lock_objects() -> MutexGuard<'static, ()> {
    static OBJECTS: Mutex<()> = Mutex::new(());
    OBJECTS.lock().expect("a panic ends the process")
}

/// Returns the token's mechanism for RFC 5649. SoftHSM has it under an older name.
pub(crate) fn rfc5649(session: CK_SESSION_HANDLE) -> Outcome<CK_MECHANISM_TYPE> {
    let (mut info, mut details) = (CK_SESSION_INFO::default(), CK_MECHANISM_INFO::default());
    call!(C_GetSessionInfo(session, &raw mut info))?;
    let has_kwp =
        call!(C_GetMechanismInfo(info.slotID, CKM_AES_KEY_WRAP_KWP, &raw mut details)).is_ok();
    Ok(if has_kwp { CKM_AES_KEY_WRAP_KWP } else { CKM_AES_KEY_WRAP_PAD })
}
