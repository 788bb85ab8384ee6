//! Describes the library, slots, tokens, sessions and mechanisms, without calling the agent.

use cryptoki_sys::*;
use ring::digest::{SHA256, digest};

use crate::Result;
use crate::login::PIN_BYTES_MAX;
use crate::mechanism::{MECHANISMS, Mechanism};
use crate::state::{self, SESSIONS_MAX};

pub(crate) const CRYPTOKI_VERSION: CK_VERSION = CK_VERSION { major: 2, minor: 40 };
const NAME: &str = "Twinkeep";

pub(crate) fn library() -> CK_INFO {
    CK_INFO {
        cryptokiVersion: CRYPTOKI_VERSION,
        manufacturerID: padded(NAME),
        flags: 0,
        libraryDescription: padded("Twinkeep PKCS#11 module"),
        libraryVersion: version(),
    }
}

pub(crate) fn slots() -> Result<Vec<CK_SLOT_ID>> {
    state::with(|state| Ok((0..).take(state.slots.len()).collect()))
}

pub(crate) fn slot(id: CK_SLOT_ID) -> Result<CK_SLOT_INFO> {
    state::with(|state| {
        Ok(CK_SLOT_INFO {
            slotDescription: padded(&format!("{NAME} {}", state.slot(id)?.instance.label())),
            manufacturerID: padded(NAME),
            flags: CKF_TOKEN_PRESENT,
            hardwareVersion: CK_VERSION::default(),
            firmwareVersion: version(),
        })
    })
}

pub(crate) fn token(id: CK_SLOT_ID) -> Result<CK_TOKEN_INFO> {
    state::with(|state| {
        let [sessions, rw_sessions] = [CKF_SERIAL_SESSION, CKF_RW_SESSION].map(|flag| {
            state.sessions.values().filter(|one| one.slot == id && one.flags & flag != 0).count()
        });
        let instance = &state.slot(id)?.instance;
        let hash = digest(&SHA256, instance.label().as_bytes());
        let serial: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let login = if instance.token_file.is_some() { 0 } else { CKF_LOGIN_REQUIRED };
        Ok(CK_TOKEN_INFO {
            label: padded(instance.label()),
            manufacturerID: padded(NAME),
            model: padded(NAME),
            serialNumber: padded(&serial),
            flags: CKF_TOKEN_INITIALIZED | CKF_USER_PIN_INITIALIZED | CKF_WRITE_PROTECTED | login,
            ulMaxSessionCount: SESSIONS_MAX as CK_ULONG,
            ulSessionCount: sessions as CK_ULONG,
            ulMaxRwSessionCount: SESSIONS_MAX as CK_ULONG,
            ulRwSessionCount: rw_sessions as CK_ULONG,
            ulMaxPinLen: PIN_BYTES_MAX as CK_ULONG,
            ulMinPinLen: instance.token_file.is_none().into(),
            ulTotalPublicMemory: CK_UNAVAILABLE_INFORMATION,
            ulFreePublicMemory: CK_UNAVAILABLE_INFORMATION,
            ulTotalPrivateMemory: CK_UNAVAILABLE_INFORMATION,
            ulFreePrivateMemory: CK_UNAVAILABLE_INFORMATION,
            hardwareVersion: CK_VERSION::default(),
            firmwareVersion: version(),
            utcTime: padded(""),
        })
    })
}

pub(crate) fn session(handle: CK_SESSION_HANDLE) -> Result<CK_SESSION_INFO> {
    state::with_session(handle, |session, slot| {
        let state = match (session.flags & CKF_RW_SESSION != 0, slot.has_credential()) {
            (false, false) => CKS_RO_PUBLIC_SESSION,
            (false, true) => CKS_RO_USER_FUNCTIONS,
            (true, false) => CKS_RW_PUBLIC_SESSION,
            (true, true) => CKS_RW_USER_FUNCTIONS,
        };
        Ok(CK_SESSION_INFO { slotID: session.slot, state, flags: session.flags, ulDeviceError: 0 })
    })
}

pub(crate) fn mechanisms(id: CK_SLOT_ID) -> Result<Vec<CK_MECHANISM_TYPE>> {
    slot(id)?;
    Ok(MECHANISMS.iter().map(|row| row.0).collect())
}

pub(crate) fn mechanism(id: CK_SLOT_ID, number: CK_MECHANISM_TYPE) -> Result<CK_MECHANISM_INFO> {
    slot(id)?;
    let scheme = Mechanism::of(number)?.scheme;
    let (bits_min, bits_max, flags) = match scheme.key_type() {
        CKK_RSA => (2048, 4096, 0),
        CKK_EC => (256, 521, CKF_EC_F_P | CKF_EC_OID | CKF_EC_UNCOMPRESS),
        _ => (255, 255, 0),
    };
    Ok(CK_MECHANISM_INFO {
        ulMinKeySize: bits_min,
        ulMaxKeySize: bits_max,
        flags: flags | scheme.usage(),
    })
}

fn version() -> CK_VERSION {
    let numbers = [env!("CARGO_PKG_VERSION_MAJOR"), env!("CARGO_PKG_VERSION_MINOR")];
    let [major, minor] = numbers.map(|number| number.parse().unwrap_or(u8::MAX));
    CK_VERSION { major, minor }
}

fn padded<const N: usize>(text: &str) -> [u8; N] {
    std::array::from_fn(|index| text.as_bytes().get(index).copied().unwrap_or(b' '))
}
