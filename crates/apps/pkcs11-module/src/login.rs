//! The credential of a slot: the PIN after a login, and otherwise the token file.

use std::sync::Arc;

use cryptoki_sys::*;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::agent::{Agent, Bearer};
use crate::config::read_file;
use crate::state::{Slot, with_session};
use crate::{Result, ensure, explain};

pub(crate) const PIN_BYTES_MAX: usize = 16 << 10;

pub(crate) fn log_in(session: CK_SESSION_HANDLE, user: CK_USER_TYPE, pin: &[u8]) -> Result<()> {
    let (socket, instance, inherited) = with_session(session, |_, slot| {
        ensure(user != CKU_CONTEXT_SPECIFIC, CKR_OPERATION_NOT_INITIALIZED)?;
        ensure(user == CKU_USER, CKR_USER_TYPE_INVALID)?;
        ensure(slot.pin.is_none(), CKR_USER_ALREADY_LOGGED_IN)?;
        Ok((slot.socket.clone(), Arc::clone(&slot.instance), slot.inherited_pin.take()))
    })?;
    if pin.is_empty() && instance.token_file.is_some() {
        return with_session(session, |_, slot| with_token_file(slot).map(drop));
    }
    let bearer =
        bearer(pin).ok_or_else(|| explain(CKR_PIN_INCORRECT, "the PIN must be a bearer token"))?;
    let agent = Agent { socket, bearer, is_outdated: false };
    // libp11 tries only once after a fork, so a short outage would disable a worker permanently.
    if inherited.as_ref() != Some(&agent.bearer) {
        agent.call::<IgnoredAny>("GetCallerIdentity", "with the PIN", &json!({}))?;
    }
    with_session(session, |_, slot| {
        ensure(slot.pin.is_none(), CKR_USER_ALREADY_LOGGED_IN)?;
        slot.pin = Some(agent.bearer);
        Ok(())
    })
}

pub(crate) fn log_out(session: CK_SESSION_HANDLE) -> Result<()> {
    with_session(session, |_, slot| slot.pin.take().map(drop).ok_or(CKR_USER_NOT_LOGGED_IN))
}

pub(crate) fn agent(session: CK_SESSION_HANDLE) -> Result<Agent> {
    with_session(session, |_, slot| match slot.pin.clone() {
        Some(bearer) => Ok(Agent { socket: slot.socket.clone(), bearer, is_outdated: false }),
        None => with_token_file(slot),
    })
}

/// Reads the token file for each call, so that it can be replaced. If that fails, as it may after
/// the program drops its privileges, the last token stays in use, and the cause is reported once.
fn with_token_file(slot: &mut Slot) -> Result<Agent> {
    let path = slot.instance.token_file.as_ref().ok_or(CKR_USER_NOT_LOGGED_IN)?;
    let read = read_file(path)
        .map_err(|error| error.to_string())
        .and_then(|text| bearer(&text).ok_or_else(|| "expected one token".to_owned()));
    // Not the path, which may be a misplaced token.
    let problem = |cause| format!("the token-file of {}: {cause}", slot.instance.label());
    let bearer = match (read.map_err(problem), slot.file_token.clone()) {
        (Ok(bearer), _) => {
            slot.is_file_failing = false;
            bearer
        }
        (Err(problem), Some(last)) => {
            if !std::mem::replace(&mut slot.is_file_failing, true) {
                explain(CKR_OK, format!("{problem}; using the last token until it expires"));
            }
            last
        }
        (Err(problem), None) => return Err(explain(CKR_FUNCTION_FAILED, problem)),
    };
    slot.file_token = Some(bearer.clone());
    Ok(Agent { socket: slot.socket.clone(), bearer, is_outdated: slot.is_file_failing })
}

/// Accepts only what is safe in an HTTP header.
pub(crate) fn bearer(text: &[u8]) -> Option<Bearer> {
    let text = Some(text).filter(|text| text.len() <= PIN_BYTES_MAX)?;
    let text = twinkeep_files::input::decode_secret(text).ok()?;
    let token = text.trim();
    let is_token = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    is_token.then(|| token.to_owned().into())
}
