//! Authorizes the two keys of ReEncrypt together.

use twinkeep_core::access::Permission;
use twinkeep_core::key::KeySpec;
use twinkeep_core::policy::{Request, Subject};
use twinkeep_core::record::KeyRecord;
use twinkeep_envelope::Context;

use super::{AdmittedCall, Authorized};
use crate::error::CallError;
use crate::parse::reference::KeyRef;
use crate::state::records::Cached;

const NO_CONSENT: &str = "destination_key_id: the key is in another instance; an admin of the \
                          source's instance can allow you kms:Decrypt, or kms:ReEncrypt with the \
                          condition kms:DestinationInstance";

impl AdmittedCall {
    /// Authorizes and returns the source and the destination. `keeps_parameters` tells whether the
    /// algorithm and the derivation context stay the same, and the version is not an older one.
    ///
    /// A caller who may not use the destination learns nothing about the source, not even that it
    /// is invalid.
    pub fn on_re_encryption(
        &self,
        (source, context): (Result<KeyRef, CallError>, &Context<'_>),
        (destination, new_context): (KeyRef, &Context<'_>),
        keeps_parameters: bool,
    ) -> Result<[Authorized<'_, Cached<KeyRecord>>; 2], CallError> {
        let authorize = || {
            let to = self.find_key(destination)?;
            let rewrap = Request {
                context: new_context.pairs(),
                destination: Some(to.instance),
                ..self.request(Subject::Key(&to))
            };
            let encrypt = Request { permission: Permission::ReEncrypt, ..rewrap };
            let is_allowed = |request: &Request<'_>| self.caller.decide(request).is_allowed();
            self.reach(to.instance, if is_allowed(&encrypt) { &encrypt } else { &rewrap })?;

            let from = self.find_key(source?)?;
            // Whether these decrypt reveals the padding, and repeated calls reveal the plaintext.
            let is_raw =
                matches!(from.spec, KeySpec::Aes128Raw | KeySpec::Aes192Raw | KeySpec::Aes256Raw);
            if from.id == to.id && context == new_context && keeps_parameters && !is_raw {
                self.require(&rewrap)?;
                return Ok([to.clone(), to.clone()]);
            }
            let decrypt = Request {
                subject: Subject::Key(&from),
                context: context.pairs(),
                decrypts: true,
                ..encrypt
            };
            self.reach(from.instance, &decrypt).map_err(|error| match error {
                CallError::Denied(_)
                    if self.endpoint_instance().is_none()
                        && is_allowed(&Request { destination: None, ..decrypt }) =>
                {
                    CallError::NeedsMoreAccess(NO_CONSENT)
                }
                error => error,
            })?;
            self.reach(to.instance, &encrypt)?;
            Ok([from.clone(), to.clone()])
        };
        match authorize() {
            Ok(keys) => Ok(keys.map(|key| self.authorized(key))),
            // One error, so that a missing key looks like a forbidden one.
            Err(CallError::Denied(_)) => Err(CallError::Denied(Permission::ReEncrypt)),
            Err(error) => Err(error),
        }
    }
}
