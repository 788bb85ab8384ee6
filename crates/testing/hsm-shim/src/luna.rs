//! Thales Luna 7 in FIPS mode, from the SDK reference's pages on `CKM_AES_GCM` and `CKM_AES_KW`.
//!
//! GCM is that of firmware 7.9.3. Key wrap needs the length, as before 7.9.3. The reference names
//! no codes for these refusals.
#![expect(unsafe_code, non_snake_case, reason = "a PKCS#11 module is a C interface")]

use std::cell::RefCell;

use cryptoki_sys::*;

use crate::token::{array, call, replace, require, rfc5649};

const AES_KW: CK_MECHANISM_TYPE = CKM_VENDOR_DEFINED + 0x170;
const AES_KWP: CK_MECHANISM_TYPE = CKM_VENDOR_DEFINED + 0x171;

thread_local! {
    /// The generated IV of the current encryption. An agent's thread has one session.
    static IV: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

replace! {
    fn C_EncryptInit(session: CK_ULONG, mechanism: CK_MECHANISM_PTR, key: CK_ULONG) {
        // SAFETY: the agent passes a mechanism.
        let mut mechanism = unsafe { *mechanism };
        IV.set(Vec::new());
        if mechanism.mechanism != CKM_AES_GCM {
            return call!(C_EncryptInit(session, &raw mut mechanism, key));
        }
        // SAFETY: these are the parameters of GCM.
        let mut gcm = unsafe { *mechanism.pParameter.cast::<CK_GCM_PARAMS>() };
        gcm.ulIvLen = match (gcm.ulIvLen, gcm.ulIvBits) {
            (0, 96) => 12,
            (0, 0 | 128) => 16,
            _ => return Err(CKR_MECHANISM_PARAM_INVALID),
        };
        IV.with_borrow_mut(|iv| {
            iv.resize(gcm.ulIvLen as usize, 0);
            gcm.pIv = iv.as_mut_ptr();
            call!(C_GenerateRandom(session, gcm.pIv, gcm.ulIvLen))?;
            mechanism.pParameter = (&raw mut gcm).cast();
            call!(C_EncryptInit(session, &raw mut mechanism, key))
        })
    }

    fn C_Encrypt(
        session: CK_ULONG,
        data: *mut u8,
        len: CK_ULONG,
        out: *mut u8,
        out_len: CK_ULONG_PTR,
    ) {
        // SAFETY: the agent passes the size of its buffer.
        let mut room = unsafe { *out_len };
        IV.with_borrow(|iv| {
            room = room.saturating_sub(iv.len() as CK_ULONG);
            call!(C_Encrypt(session, data, len, out, &raw mut room))?;
            // SAFETY: the token has left room for the IV.
            unsafe {
                if !out.is_null() {
                    out.add(room as usize).copy_from(iv.as_ptr(), iv.len());
                }
                *out_len = room + iv.len() as CK_ULONG;
            }
            Ok(())
        })
    }

    fn C_UnwrapKey(
        session: CK_ULONG, mechanism: CK_MECHANISM_PTR, by: CK_ULONG,
        wrapped: *mut u8, len: CK_ULONG,
        template: CK_ATTRIBUTE_PTR, count: CK_ULONG, key: CK_ULONG_PTR,
    ) {
        // SAFETY: the agent passes a mechanism and a template.
        let (mut mechanism, mut template) =
            unsafe { (*mechanism, array(template, count).to_vec()) };
        mechanism.mechanism = match mechanism.mechanism {
            AES_KW => {
                let index = template.iter().position(|attribute| attribute.type_ == CKA_VALUE_LEN);
                // Removed, because SoftHSM refuses it.
                let length = template.remove(index.ok_or(CKR_TEMPLATE_INCOMPLETE)?);
                // SAFETY: the value of CKA_VALUE_LEN is a number.
                let length = unsafe { *length.pValue.cast::<CK_ULONG>() };
                require(length + 8 == len, CKR_TEMPLATE_INCONSISTENT)?;
                CKM_AES_KEY_WRAP
            }
            AES_KWP => rfc5649(session)?,
            CKM_RSA_PKCS_OAEP => CKM_RSA_PKCS_OAEP,
            _ => return Err(CKR_MECHANISM_INVALID),
        };
        let count = template.len() as CK_ULONG;
        call!(C_UnwrapKey(
            session,
            &raw mut mechanism,
            by,
            wrapped,
            len,
            template.as_mut_ptr(),
            count,
            key
        ))
    }
}
