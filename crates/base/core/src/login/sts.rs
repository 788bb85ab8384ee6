//! Login roles as the roles of AWS STS (ADR 99).

use super::{Claims, Method, RoleKey, RoleSettings};
use crate::arn::Account;
use crate::checked_text::checked_text;
use crate::id::InstanceId;
use crate::name::access_key::AccessKeyId;

/// The mount of the roles that have an ARN.
pub const STS_MOUNT: &str = "sts";
/// Longest validity period of temporary credentials, as at AWS.
pub const SESSION_TTL_S_MAX: u32 = 12 * 3600;

checked_text! {
    /// The name that a client gives its session.
    SessionName, session_name
}

fn session_name(text: &str) -> Result<String, &'static str> {
    let is_valid = (2..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_+=,.@-".contains(&byte));
    is_valid
        .then(|| text.to_owned())
        .ok_or("a session name has 2 to 64 letters, digits and characters from `_+=,.@-`")
}

impl RoleKey {
    /// Returns the role's ARN, if it is on [`STS_MOUNT`].
    #[must_use]
    pub fn aws_arn(&self) -> Option<String> {
        (self.mount.as_str() == STS_MOUNT)
            .then(|| format!("arn:aws:iam::{}:role/{}", Account::of(self.instance), self.name))
    }

    /// Checks that STS can serve the role. Key policies read a role's ARN as the caller of the same
    /// name, so a session under another name would escape their Denies.
    ///
    /// # Errors
    /// The rule that the role breaks.
    pub fn check_sts(&self, settings: &RoleSettings) -> Result<(), &'static str> {
        if self.mount.as_str() != STS_MOUNT {
            Err("a role for AWS STS must be on the mount `sts`, as in sts/billing")
        } else if self.instance == InstanceId::CLUSTER {
            Err("a role on the mount `sts` must belong to an instance, which is its AWS account")
        } else if settings.caller.as_str() != self.name.as_str() {
            Err("on the mount `sts`, the caller must have the role's name, because key policies \
                 name it by the role's ARN")
        } else if matches!(settings.method, Method::AppRole(_)) {
            Err("a role on the mount `sts` needs a JWT issuer or source callers")
        } else {
            Ok(())
        }
    }
}

impl Claims {
    /// Returns the AccessKey id of a session.
    #[must_use]
    pub fn access_key_id(&self) -> AccessKeyId {
        AccessKeyId::temporary(*self.own.id.as_bytes())
    }
}
