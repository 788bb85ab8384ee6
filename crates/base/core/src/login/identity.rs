//! The ARN of a login role's tokens, and the index of roles by caller (ADR 111).

use super::{LoginRole, RoleKey, RoleSettings};
use crate::checked_text::checked_text;
use crate::id::{InstanceId, TokenId};
use crate::name::CallerName;
use crate::record::index::load_row;
use crate::state::{Fault, Read, Table};

/// IAM's limits for a path and for a name.
const AWS_NAME_BYTES_MAX: usize = 512 + 64;

checked_text! {
    /// The path and name in an IAM ARN, such as `apps/Billing`.
    AwsName, aws_name
}

fn aws_name(text: &str) -> Result<String, &'static str> {
    let text = text.strip_prefix('/').unwrap_or(text);
    let is_part = |part: &str| {
        !part.is_empty() && part.bytes().all(|c| c.is_ascii_graphic() && !b"*?".contains(&c))
    };
    (text.len() <= AWS_NAME_BYTES_MAX && text.split('/').all(is_part)).then(|| text.into()).ok_or(
        "an AWS name is a path and a name, such as apps/Billing, with at most 576 printable ASCII \
         characters and no space, `*` or `?`",
    )
}

/// A login role of an instance, as key policies see its tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleIdentity {
    /// Its instance, which is its account.
    pub instance: InstanceId,
    /// See [`LoginRole::id`].
    pub id: TokenId,
    /// `role/` for an STS role, and otherwise `user/`.
    pub kind: &'static str,
    resource: Option<String>,
}

impl RoleIdentity {
    /// Returns `None` for a cluster-wide role.
    #[must_use]
    pub fn of(key: &RoleKey, id: TokenId, settings: &RoleSettings) -> Option<Self> {
        let kind = if key.check_sts(settings).is_ok() { "role/" } else { "user/" };
        let resource = settings.aws_name.as_ref().map(|name| format!("{kind}{name}"));
        (key.instance != InstanceId::CLUSTER).then_some(Self {
            instance: key.instance,
            id,
            kind,
            resource,
        })
    }

    /// Returns the end of its ARN, such as `role/apps/Billing`, if it has an AWS name.
    #[must_use]
    pub fn resource(&self) -> Option<&str> {
        self.resource.as_deref()
    }
}

fn caller_prefix(instance: InstanceId, caller: &CallerName) -> Vec<u8> {
    [b"login-caller/".as_slice(), instance.as_bytes(), caller.as_str().as_bytes(), b"\0"].concat()
}

impl LoginRole {
    /// Returns `None` for a cluster-wide role.
    #[must_use]
    pub fn identity(&self) -> Option<RoleIdentity> {
        RoleIdentity::of(&self.key, self.id, &self.settings)
    }

    /// Returns its row in the index by caller: `login-caller/`, instance, caller, 0, the role's id.
    /// The value is the role's row key.
    #[must_use]
    pub fn caller_row(&self) -> Vec<u8> {
        [&caller_prefix(self.key.instance, &self.settings.caller)[..], self.id.as_bytes()].concat()
    }

    /// Reads up to `limit` roles of an instance that have a caller.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of_caller(
        state: &dyn Read,
        instance: InstanceId,
        caller: &CallerName,
        limit: usize,
    ) -> Result<Vec<Self>, Fault> {
        let rows = state.scan(Table::Cluster, &caller_prefix(instance, caller), &[], limit)?;
        rows.iter().filter_map(|(_, row)| load_row(state, row).transpose()).collect()
    }
}
