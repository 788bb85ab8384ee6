//! The parameters of an STS request, from its query and its form. No error repeats a value.

use std::borrow::Cow;

use twinkeep_core::arn::{Account, role_name};
use twinkeep_core::login::{SESSION_TTL_S_MAX, SessionName};
use twinkeep_core::name::CallerName;

use crate::aws::error::{Code, Error};

const VERSION: &str = "2011-06-15";
const DURATION_S_MIN: u32 = 900;
const ARN_BYTES_MAX: usize = 2048;
const NAMES: [&str; 6] =
    ["Action", "Version", "RoleArn", "RoleSessionName", "DurationSeconds", "WebIdentityToken"];
/// Each of these restricts a session at AWS, or feeds a condition that does.
const REFUSED: [(&str, &str); 4] = [
    ("Policy PolicyArns", "create a role with less access instead"),
    ("ExternalId", "give each third party its own source caller instead"),
    ("SerialNumber TokenCode", "require MFA at a JWT issuer instead"),
    ("Tags TransitiveTagKeys SourceIdentity ProvidedContexts ProviderId", "omit it"),
];

#[derive(Clone, Copy)]
pub(in crate::aws) struct Form<'a> {
    pub(in crate::aws) query: &'a [u8],
    pub(in crate::aws) body: &'a [u8],
}

/// A request to assume a role.
pub(in crate::aws) struct Assume<'a> {
    pub(super) account: Account,
    pub(super) role: CallerName,
    pub(super) session: SessionName,
    /// 0 for the role's default.
    pub(super) duration_s: u32,
    /// Empty for AssumeRole.
    pub(super) jwt: Cow<'a, str>,
}

impl<'a> Form<'a> {
    fn pairs(self) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> {
        form_urlencoded::parse(self.query).chain(form_urlencoded::parse(self.body))
    }

    pub(super) fn get(self, wanted: &str) -> Option<Cow<'a, str>> {
        self.pairs().find(|(name, _)| name == wanted).map(|(_, value)| value)
    }

    /// Tells an unsigned STS request from one to Alibaba's OpenAPI, which has the same form.
    pub(super) fn is_sts(self) -> bool {
        self.pairs().any(|(name, value)| {
            matches!((&*name, &*value), ("Version", VERSION) | ("Action", super::WEB_IDENTITY))
        })
    }

    /// Reads the parameters of AssumeRoleWithWebIdentity, or of AssumeRole.
    pub(in crate::aws) fn assume(self, has_jwt: bool) -> Result<Assume<'a>, Error> {
        self.check_names(&NAMES[..NAMES.len() - usize::from(!has_jwt)])?;
        let required = |name: &str| {
            self.get(name)
                .filter(|value| !value.trim().is_empty())
                .ok_or_else(|| Code::VALIDATION.with(format!("{name} is required")))
        };
        let (account, role) = role_arn(required("RoleArn")?.trim()).ok_or_else(|| {
            Code::VALIDATION.with(
                "RoleArn must be arn:aws:iam::ACCOUNT:role/NAME with the account of an instance, \
                 as `twinkeep access login-role describe sts/NAME` shows it",
            )
        })?;
        let session = required("RoleSessionName")?
            .parse::<SessionName>()
            .map_err(|problem| Code::VALIDATION.with(format!("RoleSessionName: {problem}")))?;
        let duration_s = self.get("DurationSeconds").map_or(Ok(0), |text| duration_s(&text))?;
        let jwt = if has_jwt { required("WebIdentityToken")? } else { Cow::Borrowed("") };
        Ok(Assume { account, role, session, duration_s, jwt })
    }

    fn check_names(self, known: &[&str]) -> Result<(), Error> {
        let mut seen = Vec::new();
        for (name, value) in self.pairs() {
            let list = name.split('.').next().unwrap_or_default();
            let problem =
                match REFUSED.iter().find(|(names, _)| names.split(' ').any(|one| one == list)) {
                    // SDKs send an empty list as a name without a value.
                    Some(_) if value.is_empty() && name == list => continue,
                    Some((_, remedy)) => format!("{list} is not supported; {remedy}"),
                    None if !known.contains(&&*name) => {
                        format!("the action takes only {}", known.join(", "))
                    }
                    None if seen.contains(&name) => format!("{name} is given twice"),
                    None => {
                        seen.push(name);
                        continue;
                    }
                };
            return Err(Code::VALIDATION.with(problem));
        }
        Ok(())
    }
}

fn role_arn(text: &str) -> Option<(Account, CallerName)> {
    let rest = text.strip_prefix("arn:aws:iam::").filter(|_| text.len() <= ARN_BYTES_MAX)?;
    let (account, name) = rest.split_once(":role/")?;
    Account::parse(account).zip(role_name(name))
}

fn duration_s(text: &str) -> Result<u32, Error> {
    let seconds =
        text.parse::<u32>().ok().filter(|s| (DURATION_S_MIN..=SESSION_TTL_S_MAX).contains(s));
    seconds.ok_or_else(|| {
        Code::VALIDATION
            .with(format!("DurationSeconds must be {DURATION_S_MIN} to {SESSION_TTL_S_MAX}"))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const VALID: &[u8] =
        b"RoleArn=arn:aws:iam::100000000000:role/a/b/Web&RoleSessionName=ab&PolicyArns=";

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn no_parameter_is_ignored_or_repeated_in_an_error(
            name in "(Policy|PolicyArns|ExternalId|RoleArn|WebIdentityToken|DurationSeconds|\
                     hunter2)(\\.hunter2|%00|é)?",
        ) {
            let parse = |body: &[u8]| Form { query: VALID, body }.assume(false).map(|one| one.role);
            prop_assert_eq!(parse(b"").unwrap().to_string(), "web");
            let error = parse([name.as_str(), "=hunter2"].concat().as_bytes()).unwrap_err();
            prop_assert!(!error.message.contains("hunter2"));
        }
    }
}
