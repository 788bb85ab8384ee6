//! Maps AWS's actions to permissions.

use std::collections::BTreeSet;

use twinkeep_core::policy::{Effect, Glob};

use super::Translator;
use super::document::Written;

/// AWS actions that are permissions of the same name.
const SAME_ACTIONS: &str = "Encrypt Decrypt GenerateDataKey GenerateDataKeyWithoutPlaintext \
                            GenerateDataKeyPair GenerateDataKeyPairWithoutPlaintext Sign Verify \
                            GenerateMac VerifyMac GetPublicKey DeriveSharedSecret Encapsulate \
                            Decapsulate DescribeKey EnableKey DisableKey UpdateKeyDescription \
                            ScheduleKeyDeletion CancelKeyDeletion CreateAlias UpdateAlias \
                            DeleteAlias";

/// Each other AWS action, its permission, and an action that must be named with it because the
/// permission covers both.
const OTHER_ACTIONS: [(&str, &str, Option<&str>); 15] = [
    ("ReEncryptFrom", "ReEncrypt", Some("ReEncryptTo")),
    ("ReEncryptTo", "ReEncrypt", Some("ReEncryptFrom")),
    ("EnableKeyRotation", "UpdateRotationPolicy", Some("DisableKeyRotation")),
    ("DisableKeyRotation", "UpdateRotationPolicy", Some("EnableKeyRotation")),
    ("GetKeyRotationStatus", "DescribeKey", Some("DescribeKey")),
    ("GetKeyLastUsage", "DescribeKey", Some("DescribeKey")),
    ("ListGrants", "DescribeKey", Some("DescribeKey")),
    ("ListKeyPolicies", "DescribeKey", Some("DescribeKey")),
    ("ListKeyRotations", "DescribeKey", Some("DescribeKey")),
    ("ListResourceTags", "DescribeKey", Some("DescribeKey")),
    ("RotateKeyOnDemand", "RotateKey", None),
    ("TagResource", "TagKey", None),
    ("UntagResource", "UntagKey", None),
    ("ImportKeyMaterial", "ImportKey", None),
    ("DeleteImportedKeyMaterial", "DeleteKeyMaterial", None),
];

/// Actions that a key's policy can neither allow nor deny.
const BY_ROLE: &str = "GetKeyPolicy PutKeyPolicy GetParametersForImport";
/// Actions that always fail, so a Deny of them holds.
const ABSENT: &str = "CreateGrant RetireGrant RevokeGrant ReplicateKey UpdatePrimaryRegion";
/// Its list is always empty.
const LIST_GRANTS: &str = "ListGrants";
/// Actions for which the AWS API first describes the key.
const DESCRIBING: &str = "UpdateKeyDescription RotateKeyOnDemand EnableKeyRotation \
                          DisableKeyRotation ImportKeyMaterial DeleteImportedKeyMaterial";

pub(super) fn is_total(texts: &[String]) -> bool {
    texts.iter().any(|text| text == "*" || text.eq_ignore_ascii_case("kms:*"))
}

/// Tells whether a statement may name an action that a key's policy controls, other than on grants.
pub(super) fn may_be_served(written: &Written) -> bool {
    let others = OTHER_ACTIONS.iter().map(|(name, ..)| *name).filter(|name| *name != LIST_GRANTS);
    let served = SAME_ACTIONS.split(' ').chain(others);
    let served: Vec<_> = served.map(|name| format!("kms:{name}").to_ascii_lowercase()).collect();
    let may_match = |text: &String| {
        let pattern = Glob::new(text.to_ascii_lowercase());
        text.contains('?') || served.iter().any(|name| pattern.matches(name))
    };
    written.action.0.is_empty() || written.action.0.iter().any(may_match)
}

impl Translator<'_> {
    /// Expands patterns over AWS's actions, so that they never allow an action that only Twinkeep
    /// has.
    pub(super) fn actions(&mut self, written: &Written) -> Result<BTreeSet<&'static str>, String> {
        let (is_deny, texts) = (self.effect == Effect::Deny, &written.action.0);
        if is_deny && is_total(texts) {
            self.warnings.push(format!(
                "Action: the Deny also hides the key from lists, and does not cover {}, because a \
                 key's policy does not control them",
                listed(BY_ROLE.split(' '))
            ));
            return Ok(BTreeSet::from(["*"]));
        }
        let mapped = || SAME_ACTIONS.split(' ').map(|name| (name, name, None)).chain(OTHER_ACTIONS);
        let all =
            mapped().map(|(name, ..)| name).chain(BY_ROLE.split(' ')).chain(ABSENT.split(' '));
        let all: Vec<_> =
            all.map(|name| (name, format!("kms:{name}").to_ascii_lowercase())).collect();
        let mut named: BTreeSet<&str> = BTreeSet::new();
        for text in texts {
            let pattern = Glob::new(text.to_ascii_lowercase());
            let mut matched = all.iter().filter(|(_, lower)| pattern.matches(lower)).peekable();
            if text.contains('?') {
                let why = "`?` is not supported; list the actions";
                self.unsupported("Action", &format!("`{text}`"), why)?;
            } else if matched.peek().is_none() {
                self.absent(
                    "Action",
                    &format!("`{text}`"),
                    "it matches no AWS action on a key; correct or remove it",
                )?;
            }
            named.extend(matched.map(|(name, _)| *name));
        }
        if texts.is_empty() {
            let excluded: Vec<_> = written
                .not_action
                .0
                .iter()
                .map(|text| Glob::new(text.to_ascii_lowercase()))
                .collect();
            let kept =
                all.iter().filter(|(_, lower)| !excluded.iter().any(|one| one.matches(lower)));
            named.extend(kept.map(|(name, _)| *name));
            let mut parts = OTHER_ACTIONS.iter().filter(|(_, whole, _)| *whole == "DescribeKey");
            if parts.any(|(name, ..)| !named.contains(name)) && named.remove("DescribeKey") {
                let why = "its permission also covers an excluded action";
                self.unsupported("NotAction", "`kms:DescribeKey`", why)?;
            }
        }
        let among =
            |names: &'static str| listed(names.split(' ').filter(|name| named.contains(name)));
        let (by_role, absent, describing) = (among(BY_ROLE), among(ABSENT), among(DESCRIBING));
        if !is_deny && !describing.is_empty() && !named.contains("DescribeKey") {
            self.warnings.push(format!(
                "Action: through the AWS API, {describing} also needs `kms:DescribeKey`; allow it"
            ));
        }
        if !by_role.is_empty() {
            self.absent(
                "Action",
                &by_role,
                "a key's policy does not control that; use roles (`twinkeep access grant`)",
            )?;
        }
        if !absent.is_empty() && !is_deny {
            self.absent("Action", &absent, "Twinkeep has no grants or multi-Region keys")?;
        }
        let mut permissions = BTreeSet::new();
        // A Deny of Decrypt stops every ReEncrypt from the key, except a rewrap.
        if is_deny && named.contains("Decrypt") {
            if !named.contains("ReEncryptFrom") {
                self.warnings.push(
                    "Action: the Deny of `kms:Decrypt` also stops ReEncrypt to another key or \
                     context; name `kms:ReEncryptFrom` too, because AWS would allow that"
                        .to_owned(),
                );
            } else if !named.contains("ReEncryptTo") {
                named.remove("ReEncryptFrom");
                permissions.insert("Rewrap");
            }
        }
        for (name, permission, partner) in mapped().filter(|(name, ..)| named.contains(name)) {
            if let Some(partner) = partner.filter(|partner| !named.contains(partner)) {
                let why = format!("one permission covers it and kms:{partner}; name both");
                let report = if name == LIST_GRANTS { Self::absent } else { Self::unsupported };
                report(self, "Action", &format!("`kms:{name}`"), &why)?;
            } else {
                permissions.insert(permission);
            }
        }
        if is_deny && named.contains("GenerateDataKey") {
            permissions.insert("GenerateAndExportDataKey");
        }
        Ok(permissions)
    }
}

fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`kms:{name}`")).collect::<Vec<_>>().join(", ")
}
