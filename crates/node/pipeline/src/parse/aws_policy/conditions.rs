//! Translates conditions. Those with the same result for every call are decided here.

use twinkeep_core::policy::{Condition, Effect, Glob, Test, Values};
use twinkeep_core::tag::TagKey;

use super::Translator;
use super::principals::{Identity, is_root};
use crate::parse::policy_document::{CONTEXT, CONTEXT_KEYS, List, Pairs, VALUE_BYTES_MAX, range};

/// The keys that every call has with one value, or never has. Nodes accept only TLS, and no AWS
/// service calls them.
const CONSTANTS: [(&str, Option<&str>); 7] = [
    ("aws:SecureTransport", Some("true")),
    ("aws:ViaAWSService", Some("false")),
    ("aws:PrincipalIsAWSService", Some("false")),
    ("aws:SourceAccount", None),
    ("aws:SourceArn", None),
    ("kms:ViaService", None),
    ("kms:GrantIsForAWSResource", None),
];
const WRONG_OPERATOR: &str =
    "this operator is not supported for this key; see docs/reference/policies.md";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Equals,
    Like,
    /// ArnEquals takes patterns too.
    Arn,
    Address,
    Bool,
    Null,
}

#[derive(Clone, Copy)]
struct Operator {
    comparison: Comparison,
    has_not: bool,
    /// Whether it starts with `ForAnyValue:` or `ForAllValues:`.
    is_on_set: bool,
    /// Whether all of the call's values must pass, instead of one. It then holds for a missing key.
    is_for_all: bool,
}

enum Translated<'a> {
    Constant(bool),
    Condition(Condition),
    Callers {
        identities: Vec<Identity<'a>>,
        negated: bool,
    },
    Aliases(Vec<Glob>),
    /// Decided for each call, by a condition that is added to the translation.
    Account,
}

impl Operator {
    fn parse(text: &str) -> Option<Self> {
        let (name, for_all) = match (text.split_once(':'), text.strip_suffix("IfExists")) {
            (Some(("ForAllValues", name)), _) | (None, Some(name)) => (name, Some(true)),
            (Some(("ForAnyValue", name)), _) => (name, Some(false)),
            _ => (text, None),
        };
        let comparison = match name {
            "StringEquals" | "StringNotEquals" => Comparison::Equals,
            "StringLike" | "StringNotLike" => Comparison::Like,
            "ArnEquals" | "ArnNotEquals" | "ArnLike" | "ArnNotLike" => Comparison::Arn,
            "IpAddress" | "NotIpAddress" => Comparison::Address,
            "Bool" => Comparison::Bool,
            "Null" if for_all.is_none() => Comparison::Null,
            _ => return None,
        };
        let (has_not, is_on_set) = (name.contains("Not"), text.contains(':'));
        Some(Self { comparison, has_not, is_on_set, is_for_all: for_all.unwrap_or(has_not) })
    }

    /// Evaluates it on a value that every call has, or lacks.
    fn decide(self, value: Option<&str>, texts: &[String]) -> Result<bool, String> {
        let matches = match (self.comparison, value) {
            (Comparison::Null, _) => return Ok(boolean(texts)? == value.is_none()),
            (_, None) => return Ok(self.is_for_all),
            (Comparison::Bool, Some(value)) => boolean(texts)?.to_string() == value,
            (Comparison::Equals, Some(value)) => texts.iter().any(|text| text == value),
            (Comparison::Like, Some(value)) => {
                texts.iter().any(|text| Glob::new(text.as_str()).matches(value))
            }
            _ => return Err(WRONG_OPERATOR.to_owned()),
        };
        Ok(matches != self.has_not)
    }

    /// Returns the patterns of which one must match an alias of the key.
    fn on_aliases(self, texts: &[String]) -> Result<Vec<Glob>, String> {
        let is_exact = match self.comparison {
            Comparison::Equals => !texts.iter().any(|text| text.contains('*')),
            comparison => comparison == Comparison::Like,
        };
        if !is_exact || !self.is_on_set || self.is_for_all || self.has_not {
            return Err(WRONG_OPERATOR.to_owned());
        }
        Ok(texts.iter().cloned().map(Glob::new).collect())
    }

    /// A stored condition looks for one matching value, so "all pass" becomes "none fails".
    fn on_strings(
        self,
        texts: &[String],
        test: impl FnOnce(Values) -> Test,
    ) -> Result<Condition, String> {
        let globs = || texts.iter().cloned().map(Glob::new).collect::<Vec<_>>();
        let values = match (self.comparison, self.has_not == self.is_for_all) {
            (Comparison::Null, _) => {
                return Ok(Condition { test: test(Values::Any), negated: boolean(texts)? });
            }
            (Comparison::Equals, true) => Values::Equals(texts.to_vec()),
            (Comparison::Equals, false) => Values::OtherThan(texts.to_vec()),
            (Comparison::Like, true) => Values::Like(globs()),
            (Comparison::Like, false) => Values::Unlike(globs()),
            _ => return Err(WRONG_OPERATOR.to_owned()),
        };
        Ok(Condition { test: test(values), negated: self.is_for_all })
    }
}

fn boolean(texts: &[String]) -> Result<bool, &'static str> {
    let value = match texts {
        [text] => text.to_ascii_lowercase().parse().ok(),
        _ => None,
    };
    value.ok_or("the value must be either true or false")
}

impl Translator<'_> {
    /// Tells whether a condition holds only for calls that never reach Twinkeep, such as those of
    /// an AWS service.
    pub(super) fn is_never_met(&self, written: &Pairs<Pairs<List>>) -> bool {
        written.0.iter().any(|(operator, tests)| {
            tests.0.iter().any(|(key, values)| {
                let translated = self.condition(operator, key, &values.0);
                CONSTANTS.iter().any(|(name, _)| key.eq_ignore_ascii_case(name))
                    && matches!(translated, Ok(Translated::Constant(false)))
            })
        })
    }

    /// Returns `None` if the statement can match no call.
    pub(super) fn conditions(
        &mut self,
        written: &Pairs<Pairs<List>>,
    ) -> Result<Option<Vec<Condition>>, String> {
        let (mut conditions, mut can_match) = (Vec::new(), true);
        for (operator, tests) in &written.0 {
            for (key, values) in &tests.0 {
                let element = format!("Condition.{operator}.{key}");
                match (self.condition(operator, key, &values.0), self.effect) {
                    (Ok(Translated::Condition(condition)), _) => conditions.push(condition),
                    (Ok(Translated::Callers { identities, negated }), _) => {
                        let callers =
                            identities.into_iter().map(|one| self.caller(&element, one, negated));
                        let test = Test::Caller(callers.collect::<Result<_, _>>()?);
                        conditions.push(Condition { test, negated });
                    }
                    (Ok(Translated::Aliases(aliases)), _) => self.aliases = Some(aliases),
                    (Ok(Translated::Account), _)
                    | (Ok(Translated::Constant(true)), Effect::Allow) => {}
                    (Ok(Translated::Constant(true)), Effect::Deny) => self.warnings.push(format!(
                        "{element}: every call to Twinkeep meets this condition, so it exempts \
                         nobody from the Deny"
                    )),
                    (Ok(Translated::Constant(false)), Effect::Deny) => can_match = false,
                    (Ok(Translated::Constant(false)), Effect::Allow) => {
                        self.unsupported(
                            &element,
                            "this statement",
                            "no call to Twinkeep meets this condition",
                        )?;
                        can_match = false;
                    }
                    (Err(why), _) => {
                        self.unsupported(&element, "this statement", &why)?;
                        can_match = false;
                    }
                }
            }
        }
        Ok(can_match.then_some(conditions))
    }

    /// The error says why there is no translation.
    fn condition<'t>(
        &self,
        operator: &str,
        key: &str,
        texts: &'t [String],
    ) -> Result<Translated<'t>, String> {
        let operator = Operator::parse(operator).ok_or(WRONG_OPERATOR)?;
        let Operator { comparison, has_not: negated, .. } = operator;
        let is_pattern = matches!(comparison, Comparison::Like | Comparison::Arn);
        if key.contains("${")
            || texts.iter().any(|text| text.contains("${") || is_pattern && text.contains('?'))
        {
            return Err("variables and `?` are not supported; list the values".to_owned());
        }
        let is = |name: &str| key.eq_ignore_ascii_case(name);
        let after = |prefix: &str| {
            let (start, name) = key.split_at_checked(prefix.len())?;
            let fits = (1..=VALUE_BYTES_MAX).contains(&name.len());
            (fits && start.eq_ignore_ascii_case(prefix)).then(|| name.to_owned())
        };
        let is_account = is("kms:CallerAccount") || is("aws:PrincipalAccount");
        let is_string = matches!(comparison, Comparison::Equals | Comparison::Like);
        if let Some((_, value)) = CONSTANTS.iter().find(|(name, _)| is(name)) {
            operator.decide(*value, texts).map(Translated::Constant)
        } else if let Some(name) = after(CONTEXT) {
            operator
                .on_strings(texts, |values| Test::Context(name, values))
                .map(Translated::Condition)
        } else if let Some(name) = after("aws:ResourceTag/") {
            name.parse::<TagKey>().map_err(|error| error.to_string())?;
            operator.on_strings(texts, |values| Test::Tag(name, values)).map(Translated::Condition)
        } else if is(CONTEXT_KEYS) && (operator.is_on_set || comparison == Comparison::Null) {
            operator.on_strings(texts, Test::ContextKeys).map(Translated::Condition)
        } else if is("aws:SourceIp") && comparison == Comparison::Address {
            let ranges = texts.iter().map(|text| range(text)).collect::<Result<_, _>>()?;
            Ok(Translated::Condition(Condition { test: Test::Source(ranges), negated }))
        } else if is("aws:PrincipalArn") && (is_pattern || comparison == Comparison::Equals) {
            // Here the account's ARN means its root user, who is no caller.
            let arns = texts.iter().filter(|arn| !is_root(arn, self.account));
            let identities = arns.map(|arn| {
                Identity::parse(arn, self.account, is_pattern)
                    .map_err(|why| format!("`{arn}` names no caller: {why}"))
            });
            Ok(Translated::Callers { identities: identities.collect::<Result<_, _>>()?, negated })
        } else if is("kms:ResourceAliases")
            && self.effect == Effect::Allow
            && self.aliases.is_none()
        {
            operator.on_aliases(texts).map(Translated::Aliases)
        } else if is_account && self.effect == Effect::Deny && is_string {
            Ok(Translated::Account)
        } else if is_account && self.effect == Effect::Allow {
            // An Allow names callers by ARNs in this account.
            operator
                .decide(Some(self.account.to_string().as_str()), texts)
                .map(Translated::Constant)
        } else {
            Err("this condition is not supported; see docs/reference/policies.md".to_owned())
        }
    }
}
