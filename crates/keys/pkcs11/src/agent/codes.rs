//! Classifies return codes (PKCS#11 3.0, 5.1). The vendor's quirks take precedence, and an unknown
//! code is a device failure.

use cryptoki::error::{Error, RvError};

use crate::fault::{Fault, Kind};
use crate::quirks::Quirks;

/// `CKR_AEAD_DECRYPT_FAILED`, which cryptoki has no name for.
const AEAD_DECRYPT_FAILED: u64 = 0x42;

/// Returns the fault of a call, with the text `C_Function CKR_CODE`.
pub(super) fn fault(error: Error, quirks: &Quirks) -> Fault {
    let Error::Pkcs11(code, function) = error else { return Kind::Device.fault(error) };
    let name = name(code);
    let text = format!("C_{function:?} {name}");
    let vendors = quirks.codes.get(&text).or_else(|| quirks.codes.get(&name));
    vendors.copied().unwrap_or_else(|| meaning(code)).fault(text)
}

fn meaning(code: RvError) -> Kind {
    use RvError as R;
    match code {
        R::UserNotLoggedIn => Kind::LoggedOut,
        R::SessionHandleInvalid | R::SessionClosed => Kind::SessionLost,
        R::ObjectHandleInvalid | R::KeyHandleInvalid | R::UnwrappingKeyHandleInvalid => {
            Kind::StaleHandle
        }
        R::DeviceMemory | R::HostMemory | R::SessionCount => Kind::Throttled,
        R::OperationActive => Kind::SessionBusy,
        R::PinIncorrect | R::PinLocked | R::PinExpired | R::PinInvalid | R::PinLenRange => {
            Kind::Credential
        }
        R::EncryptedDataInvalid
        | R::EncryptedDataLenRange
        | R::SignatureInvalid
        | R::SignatureLenRange
        | R::WrappedKeyInvalid
        | R::WrappedKeyLenRange
        | R::UnknownErrorCode(AEAD_DECRYPT_FAILED) => Kind::Data,
        R::MechanismInvalid
        | R::MechanismParamInvalid
        | R::KeyTypeInconsistent
        | R::KeyFunctionNotPermitted
        | R::TemplateIncomplete
        | R::TemplateInconsistent
        | R::AttributeTypeInvalid
        | R::AttributeValueInvalid
        | R::AttributeReadOnly
        | R::KeySizeRange
        | R::CurveNotSupported
        | R::DomainParamsInvalid
        | R::FunctionNotSupported
        | R::ArgumentsBad => Kind::Unsupported,
        R::BufferTooSmall => Kind::Bug,
        _ => Kind::Device,
    }
}

/// Returns a code as the standard and vendors' manuals write it.
fn name(code: RvError) -> String {
    match code {
        RvError::UnknownErrorCode(AEAD_DECRYPT_FAILED) => "CKR_AEAD_DECRYPT_FAILED".to_owned(),
        RvError::VendorDefined(number) | RvError::UnknownErrorCode(number) => {
            format!("{number:#010x}")
        }
        named => format!("{named:?}").chars().fold("CKR".to_owned(), |mut name, letter| {
            name.extend(letter.is_uppercase().then_some('_'));
            name.push(letter.to_ascii_uppercase());
            name
        }),
    }
}
