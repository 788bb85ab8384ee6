//! The module: the target's list of functions, with those replaced that an agent calls.
//!
//! Every pointer is the caller's, valid as PKCS#11 demands, and is handed on as it came or written
//! where the target has just written.
#![expect(unsafe_code, non_snake_case, reason = "a PKCS#11 module is a C interface")]

use std::sync::LazyLock;
use std::time::Duration;
use std::{env, process, slice, thread};

use cryptoki_sys::*;

use crate::rules::{Due, tally};
use crate::{Vendor, cloudhsm, luna, token};

/// The token, behind a vendor's restrictions if the test asks for them.
static TARGET: LazyLock<CK_FUNCTION_LIST> = LazyLock::new(|| match env::var(crate::VENDOR) {
    Ok(name) if name == Vendor::CloudHsm.name() => cloudhsm::functions(),
    Ok(name) if name == Vendor::LunaFips.name() => luna::functions(),
    _ => *token::FUNCTIONS,
});

/// Makes a call as the rules say. `session` is the call's first argument.
fn meddle(due: &Due, session: CK_SESSION_HANDLE, call: impl FnOnce() -> CK_RV) -> CK_RV {
    if let Some(delay_ms) = due.number("delay") {
        tally(crate::DELAYS);
        thread::sleep(Duration::from_millis(delay_ms));
    }
    for (action, function) in [("logout", TARGET.C_Logout), ("close", TARGET.C_CloseSession)] {
        if let Some(function) = function.filter(|_| due.has(action)) {
            // SAFETY: both take a number and no pointer.
            unsafe { function(session) };
        }
    }
    let code = call();
    if due.has("exit") {
        process::abort();
    }
    due.number("lose").or(due.number("fail")).unwrap_or(code)
}

macro_rules! target {
    ($name:ident($($argument:expr),*)) => {
        // SAFETY: see the top of the file.
        unsafe { TARGET.$name.expect("a module has every function")($($argument),*) }
    };
}

macro_rules! module {
    (
        plain { $($name:ident($($argument:ident: $type:ty),*) $(then $after:ident)?;)+ }
        ending { $($ending:ident)+ }
    ) => {
        $(unsafe extern "C" fn $name(first: CK_ULONG, $($argument: $type),*) -> CK_RV {
            let due = Due::of(stringify!($name));
            let code = meddle(&due, first, || {
                due.number("fail").unwrap_or_else(|| target!($name(first $(, $argument)*)))
            });
            let _arguments = ($($argument,)*);
            $(if code == CKR_OK {
                $after(&due, _arguments);
            })?
            code
        })+

        // A failure of these ends the operation, so the target has to be called. Asking for the
        // length counts as no call.
        $(unsafe extern "C" fn $ending(
            session: CK_ULONG,
            data: *mut u8,
            len: CK_ULONG,
            out: *mut u8,
            out_len: *mut CK_ULONG,
        ) -> CK_RV {
            let call = || target!($ending(session, data, len, out, out_len));
            if out.is_null() {
                return call();
            }
            let due = Due::of(stringify!($ending));
            let code = meddle(&due, session, call);
            if code == CKR_OK && due.has("flip") {
                // SAFETY: the target has written so many bytes there.
                let given = unsafe { slice::from_raw_parts_mut(out, *out_len as usize) };
                given.last_mut().into_iter().for_each(|last| *last ^= 1);
            }
            code
        })+

        static OURS: LazyLock<CK_FUNCTION_LIST> = LazyLock::new(|| CK_FUNCTION_LIST {
            $($name: Some($name),)+
            $($ending: Some($ending),)+
            ..*TARGET
        });
    };
}

module! {
    plain {
        C_GetTokenInfo(info: CK_TOKEN_INFO_PTR) then add_flags;
        C_OpenSession(
            flags: CK_FLAGS, application: CK_VOID_PTR, notify: CK_NOTIFY, session: CK_ULONG_PTR
        );
        C_GetSessionInfo(info: CK_SESSION_INFO_PTR);
        C_Login(user: CK_USER_TYPE, pin: CK_BYTE_PTR, len: CK_ULONG);
        C_FindObjectsInit(template: CK_ATTRIBUTE_PTR, count: CK_ULONG);
        C_GetAttributeValue(
            object: CK_ULONG, template: CK_ATTRIBUTE_PTR, count: CK_ULONG
        ) then deny;
        C_DestroyObject(object: CK_ULONG);
        C_EncryptInit(mechanism: CK_MECHANISM_PTR, key: CK_ULONG);
        C_DecryptInit(mechanism: CK_MECHANISM_PTR, key: CK_ULONG);
        C_SignInit(mechanism: CK_MECHANISM_PTR, key: CK_ULONG);
        C_GenerateKey(
            mechanism: CK_MECHANISM_PTR,
            template: CK_ATTRIBUTE_PTR, count: CK_ULONG, key: CK_ULONG_PTR
        );
        C_UnwrapKey(
            mechanism: CK_MECHANISM_PTR, by: CK_ULONG, wrapped: CK_BYTE_PTR, len: CK_ULONG,
            template: CK_ATTRIBUTE_PTR, count: CK_ULONG, key: CK_ULONG_PTR
        );
        C_GenerateRandom(out: CK_BYTE_PTR, len: CK_ULONG);
    }
    ending { C_Encrypt C_Decrypt C_Sign }
}

fn add_flags(due: &Due, (info,): (CK_TOKEN_INFO_PTR,)) {
    // SAFETY: the target has just filled it.
    unsafe { (*info).flags |= due.number("flags").unwrap_or(0) };
}

fn deny(due: &Due, (_, template, count): (CK_ULONG, CK_ATTRIBUTE_PTR, CK_ULONG)) {
    // SAFETY: the target has just filled so many.
    for attribute in unsafe { slice::from_raw_parts(template, count as usize) } {
        if Some(attribute.type_) == due.number("deny")
            && !attribute.pValue.is_null()
            && attribute.ulValueLen == 1
        {
            // SAFETY: and has written this byte.
            unsafe { attribute.pValue.cast::<CK_BBOOL>().write(CK_FALSE) };
        }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn C_GetFunctionList(list: *mut *const CK_FUNCTION_LIST) -> CK_RV {
    // SAFETY: the caller gives room for one pointer.
    unsafe { list.write(&raw const *OURS) };
    CKR_OK
}
