//! The ready-made policies.

use twinkeep_core::access::Permission;
use twinkeep_core::policy::{Effect, Policy, ResourceKind, ResourcePattern};

use super::{Kind, List, Written, policy, printable};

/// The template whose resources must be transit keys.
const TRANSIT_ADMIN: &str = "transit-admin";

/// The ready-made policies and their actions.
pub const TEMPLATES: [(&str, &[Permission]); 9] = {
    use Permission as P;
    [
        (
            "encrypt-only",
            &[
                P::Encrypt,
                P::GenerateDataKey,
                P::GenerateDataKeyWithoutPlaintext,
                P::GetPublicKey,
                P::DescribeKey,
            ],
        ),
        ("decrypt-only", &[P::Decrypt, P::DescribeKey]),
        ("sign-only", &[P::Sign, P::GenerateMac, P::GetPublicKey, P::DescribeKey]),
        ("verify-only", &[P::Verify, P::VerifyMac, P::GetPublicKey, P::DescribeKey]),
        ("rewrap-only", &[P::Rewrap]),
        (
            TRANSIT_ADMIN,
            &[
                P::CreateKey,
                P::CreateAlias,
                P::DescribeKey,
                P::GetPublicKey,
                P::ListAliases,
                P::RotateKey,
                P::UpdateRotationPolicy,
                P::SetMinKeyVersions,
                P::SetDeletionProtection,
                P::ScheduleKeyDeletion,
                P::DeleteAlias,
            ],
        ),
        ("secret-writer", &[P::CreateSecret, P::PutSecretValue]),
        ("secret-reader", &[P::GetSecretValue, P::DescribeSecret, P::ListSecrets]),
        (
            "secret-admin",
            &[
                P::CreateSecret,
                P::PutSecretValue,
                P::GetSecretValue,
                P::DescribeSecret,
                P::ListSecrets,
                P::UpdateSecret,
                P::UpdateSecretVersionStage,
                P::DeleteSecret,
                P::RestoreSecret,
                P::RotateSecret,
                P::UpdateSecretRotationPolicy,
            ],
        ),
    ]
};

/// Expands a ready-made policy.
///
/// # Errors
/// As [`parse`](super::parse).
pub fn template(
    name: &str,
    resources: &[String],
    principals: &[String],
    kind: Kind,
) -> Result<Policy, String> {
    let names = || TEMPLATES.map(|(name, _)| name).join(", ");
    let (name, actions) = TEMPLATES
        .iter()
        .find(|(known, _)| known.eq_ignore_ascii_case(name))
        .ok_or_else(|| format!("choose one of {}", names()))?;
    let is_transit = |text: &String| {
        matches!(text.parse(), Ok(ResourcePattern { kind: ResourceKind::Transit(_), .. }))
    };
    let all = match (*name, kind) {
        (TRANSIT_ADMIN, Kind::Caller(_)) if resources.iter().all(is_transit) => "transit/*",
        (TRANSIT_ADMIN, _) => {
            return Err(format!(
                "attach {name} to a caller, with resources of the form `transit/PATTERN`"
            ));
        }
        _ => "*",
    };
    let statement = Written {
        sid: (*name).to_owned(),
        effect: Effect::Allow.to_string(),
        principal: List(principals.to_vec()),
        action: List(
            actions.iter().map(|permission| format!("kms:{}", permission.action())).collect(),
        ),
        resource: List(if resources.is_empty() {
            vec![all.to_owned()]
        } else {
            resources.to_vec()
        }),
        ..Written::default()
    };
    policy(vec![statement], kind).map_err(printable)
}
