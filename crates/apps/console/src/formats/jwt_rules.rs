//! The rules of a JWT issuer in JSON: `[{"claims": {"sub": "ci:*"}, "caller": "ci"}]`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use twinkeep_client::v1;
use twinkeep_files::json::check_unique_keys;

/// Maps the tokens that have certain claims to a caller.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    #[serde(default)]
    claims: BTreeMap<String, Patterns>,
    /// The caller's name, in which `{CLAIM}` stands for a claim's value.
    pub caller: String,
    /// The name or id of the instance in which the tokens' unqualified names resolve.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub default_instance: String,
}

/// What one claim must match. A bare list is not accepted, because it reads as "any of these".
#[derive(Deserialize, Serialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a claim needs a pattern in quotes, or an object whose `all` lists several"
)]
enum Patterns {
    One(String),
    All { all: Vec<String> },
}

impl Patterns {
    fn as_slice(&self) -> &[String] {
        match self {
            Self::One(pattern) => std::slice::from_ref(pattern),
            Self::All { all } => all,
        }
    }
}

impl Rule {
    /// Converts a rule of the API.
    #[must_use]
    pub fn of(rule: v1::JwtRule) -> Self {
        let mut claims = BTreeMap::<String, Patterns>::new();
        for v1::JwtClaim { name, pattern } in rule.claims {
            let patterns = match claims.remove(&name) {
                None => Patterns::One(pattern),
                Some(earlier) => {
                    let mut all = earlier.as_slice().to_vec();
                    all.push(pattern);
                    Patterns::All { all }
                }
            };
            claims.insert(name, patterns);
        }
        Self { claims, caller: rule.caller, default_instance: rule.default_instance_id }
    }

    /// Returns the claims that a token must have.
    #[must_use]
    pub fn conditions(&self) -> Vec<v1::JwtClaim> {
        let mut conditions = Vec::new();
        for (name, patterns) in &self.claims {
            for pattern in patterns.as_slice() {
                conditions.push(v1::JwtClaim { name: name.clone(), pattern: pattern.clone() });
            }
        }
        conditions
    }
}

/// Parses a list of rules.
///
/// # Errors
/// What is wrong with the list.
pub fn parse_rules(json: &str) -> Result<Vec<v1::JwtRule>, String> {
    let rules: Vec<Rule> = serde_json::from_str(json).map_err(|error| error.to_string())?;
    check_unique_keys(json.as_bytes(), str::to_owned).map_err(|error| {
        format!(
            "{error}; to require both patterns, write {{\"all\": [\"A\", \"B\"]}}, and to accept \
             either, write two rules"
        )
    })?;
    if rules.iter().flat_map(|rule| rule.claims.values()).any(|one| one.as_slice().is_empty()) {
        return Err("`all` is empty; give at least one pattern".to_owned());
    }
    Ok(rules
        .into_iter()
        .map(|rule| v1::JwtRule {
            claims: rule.conditions(),
            caller: rule.caller,
            default_instance_id: rule.default_instance,
        })
        .collect())
}

/// Tells whether an issuer has a setting that a node of 0.5.0 drops without an error.
#[must_use]
pub fn selects_claims(issuer: &v1::JwtIssuer) -> bool {
    !issuer.groups_claim.is_empty()
        || !issuer.display_claim.is_empty()
        || !issuer.audit_claims.is_empty()
        || issuer.login_client.is_some()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn printed_rule_is_read_back_with_every_condition(
            pairs in proptest::collection::vec(("[ab]", "[xy*]{1,2}"), 0..6),
        ) {
            let mut claims: Vec<_> =
                pairs.into_iter().map(|(name, pattern)| v1::JwtClaim { name, pattern }).collect();
            claims.sort_by(|one, other| one.name.cmp(&other.name));
            let rule = v1::JwtRule {
                claims,
                caller: "ci".to_owned(),
                default_instance_id: "main".to_owned(),
            };
            let json = serde_json::to_string(&[Rule::of(rule.clone())]).unwrap();
            prop_assert_eq!(parse_rules(&json), Ok(vec![rule]));
        }
    }
}
