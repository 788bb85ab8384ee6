//! The flags that `login-role put` and `update` share.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use twinkeep_client::v1;

use crate::commands::access::jwt_issuers::claim;
use crate::ui::duration::seconds;
use crate::ui::exit::Usage;
use crate::ui::parse::not_empty;

#[derive(Debug, Default, PartialEq, clap::Args)]
pub(super) struct Settings {
    /// How long a new or renewed token is valid; at most 32 days. Default: 1h.
    #[arg(long, value_name = "DURATION", value_parser = seconds(1..=u32::MAX))]
    ttl: Option<u32>,
    /// How long after the login a token expires despite renewals. Default: 32d, or never with
    /// --periodic.
    #[arg(long, value_name = "DURATION", value_parser = seconds(1..=u32::MAX))]
    max_ttl: Option<u32>,
    /// Extend a token by --ttl on every renewal.
    #[arg(long)]
    periodic: bool,
    /// Accept logins and tokens only from this address range. Can be repeated.
    #[arg(long = "cidr", value_name = "CIDR")]
    cidrs: Vec<String>,
    /// Do not let its tokens create child tokens.
    #[arg(long)]
    no_child_tokens: bool,
    /// A name that the Vault API lists among the token's policies. It gives no access. Can be
    /// repeated.
    #[arg(long = "policy-name", value_name = "NAME")]
    policy_names: Vec<String>,
    /// What it is for.
    #[arg(long)]
    description: Option<String>,
    /// The path and name that key policies see in its ARN, such as apps/Billing. The last part is
    /// the caller's name, in any case.
    #[arg(long, value_name = "PATH/NAME", value_parser = not_empty)]
    aws_name: Option<String>,
    /// The AppRole's role id. By default it keeps its own, or gets a random one.
    #[arg(long, value_parser = not_empty, conflicts_with = "issuer")]
    role_id: Option<String>,
    /// How long a new secret id is valid at most.
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = seconds(1..=u32::MAX),
        conflicts_with = "issuer"
    )]
    secret_id_ttl: Option<u32>,
    /// How many logins a new secret id allows at most.
    #[arg(long, value_name = "N", conflicts_with = "issuer")]
    secret_id_uses: Option<NonZeroU32>,
    /// Accept secret ids only from this address range. Can be repeated.
    #[arg(long = "secret-id-cidr", value_name = "CIDR", conflicts_with = "issuer")]
    secret_id_cidrs: Vec<String>,
    /// Accept the JWTs of this issuer; see `access list-jwt-issuers`.
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// A claim that the JWT must have; `*` matches any text. Different claims must all match. If
    /// one claim is repeated, one of its patterns must match.
    #[arg(
        long = "claim",
        value_name = "CLAIM=PATTERN",
        value_parser = claim
    )]
    claims: Vec<v1::JwtClaim>,
    /// Require this audience instead of the issuer's. If repeated, any one is enough.
    #[arg(long = "audience", value_name = "AUDIENCE")]
    audiences: Vec<String>,
    /// Let each token expire when its JWT would no longer be accepted, despite renewals.
    #[arg(long)]
    expire_with_jwt: bool,
    /// Refuse a JWT that was issued longer ago than this, whenever it expires.
    #[arg(long, value_name = "DURATION", value_parser = seconds(1..=u32::MAX))]
    max_jwt_age: Option<u32>,
    /// Let this caller's AccessKeys assume the role through AWS STS. Can be repeated.
    #[arg(long = "source-caller", value_name = "CALLER")]
    #[arg(conflicts_with_all = [
        "issuer",
        "claims",
        "audiences",
        "expire_with_jwt",
        "max_jwt_age",
        "role_id",
        "secret_id_ttl",
        "secret_id_uses",
        "secret_id_cidrs",
    ])]
    source_callers: Vec<String>,
}

/// A setting that has a default.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Setting {
    Ttl,
    MaxTtl,
    Periodic,
    Cidr,
    NoChildTokens,
    PolicyName,
    Description,
    AwsName,
    SecretIdTtl,
    SecretIdUses,
    SecretIdCidr,
    Audience,
    ExpireWithJwt,
    MaxJwtAge,
}

impl Setting {
    pub(super) fn clear(self, role: &mut v1::LoginRole) {
        let (app, jwt) = (role.app_role.iter_mut(), role.jwt.iter_mut());
        match self {
            Self::Ttl => role.ttl_s = 0,
            Self::MaxTtl => role.max_ttl_s = 0,
            Self::Periodic => role.periodic = false,
            Self::Cidr => role.token_cidrs.clear(),
            Self::NoChildTokens => role.no_child_tokens = false,
            Self::PolicyName => role.policy_names.clear(),
            Self::Description => role.description.clear(),
            Self::AwsName => role.aws_name.clear(),
            Self::SecretIdTtl => app.for_each(|app| app.secret_id_ttl_s = 0),
            Self::SecretIdUses => app.for_each(|app| app.secret_id_uses = 0),
            Self::SecretIdCidr => app.for_each(|app| app.secret_id_cidrs.clear()),
            Self::Audience => jwt.for_each(|jwt| jwt.audiences.clear()),
            Self::ExpireWithJwt => jwt.for_each(|jwt| jwt.tokens_expire_with_jwt = false),
            Self::MaxJwtAge => jwt.for_each(|jwt| jwt.max_age_s = 0),
        }
    }
}

pub(super) fn remove_claim(role: &mut v1::LoginRole, name: &str) -> Result<(), Usage> {
    let jwt = role.jwt.as_mut().filter(|jwt| jwt.claims.iter().any(|one| one.name == name));
    let missing = || Usage(format!("--remove-claim: the role requires no claim `{name}`"));
    jwt.ok_or_else(missing)?.claims.retain(|one| one.name != name);
    Ok(())
}

fn set<T>(setting: &mut T, given: Option<T>) {
    if let Some(given) = given {
        *setting = given;
    }
}

fn set_list(setting: &mut Vec<String>, given: &[String]) {
    if !given.is_empty() {
        *setting = given.to_vec();
    }
}

impl Settings {
    /// Returns a role without settings, of the method that the flags select.
    pub(super) fn blank(&self) -> v1::LoginRole {
        let is_app_role = self.issuer.is_none() && self.source_callers.is_empty();
        v1::LoginRole {
            app_role: is_app_role.then(Default::default),
            jwt: self.issuer.is_some().then(Default::default),
            ..Default::default()
        }
    }

    /// Sets the settings that were given.
    pub(super) fn apply(&self, role: &mut v1::LoginRole) -> Result<(), Usage> {
        self.check_method(role)?;
        set(&mut role.ttl_s, self.ttl);
        set(&mut role.max_ttl_s, self.max_ttl);
        set(&mut role.description, self.description.clone());
        set(&mut role.aws_name, self.aws_name.clone());
        set_list(&mut role.token_cidrs, &self.cidrs);
        set_list(&mut role.policy_names, &self.policy_names);
        set_list(&mut role.source_callers, &self.source_callers);
        role.periodic |= self.periodic;
        role.no_child_tokens |= self.no_child_tokens;
        if let Some(app) = &mut role.app_role {
            set(&mut app.role_id, self.role_id.clone());
            set(&mut app.secret_id_ttl_s, self.secret_id_ttl);
            set(&mut app.secret_id_uses, self.secret_id_uses.map(u32::from));
            set_list(&mut app.secret_id_cidrs, &self.secret_id_cidrs);
        }
        if let Some(jwt) = &mut role.jwt {
            self.apply_to_jwt(jwt)?;
        }
        Ok(())
    }

    fn apply_to_jwt(&self, jwt: &mut v1::JwtLogin) -> Result<(), Usage> {
        set(&mut jwt.issuer, self.issuer.clone());
        set(&mut jwt.max_age_s, self.max_jwt_age);
        set_list(&mut jwt.audiences, &self.audiences);
        jwt.tokens_expire_with_jwt |= self.expire_with_jwt;
        let mut given = BTreeMap::<_, Vec<_>>::new();
        for one in &self.claims {
            given.entry(one.name.clone()).or_default().push(one.pattern.clone());
        }
        jwt.claims.retain(|one| !given.contains_key(&one.name));
        jwt.claims
            .extend(given.into_iter().map(|(name, patterns)| v1::BoundClaim { name, patterns }));
        if jwt.claims.is_empty() {
            return Err(Usage("a role that accepts JWTs needs a --claim".to_owned()));
        }
        Ok(())
    }

    fn check_method(&self, role: &v1::LoginRole) -> Result<(), Usage> {
        let (is_app_role, is_jwt) = (role.app_role.is_some(), role.jwt.is_some());
        let flags = [
            ("--role-id", self.role_id.is_some(), is_app_role),
            ("--secret-id-ttl", self.secret_id_ttl.is_some(), is_app_role),
            ("--secret-id-uses", self.secret_id_uses.is_some(), is_app_role),
            ("--secret-id-cidr", !self.secret_id_cidrs.is_empty(), is_app_role),
            ("--issuer", self.issuer.is_some(), is_jwt),
            ("--claim", !self.claims.is_empty(), is_jwt),
            ("--audience", !self.audiences.is_empty(), is_jwt),
            ("--expire-with-jwt", self.expire_with_jwt, is_jwt),
            ("--max-jwt-age", self.max_jwt_age.is_some(), is_jwt),
            ("--source-caller", !self.source_callers.is_empty(), !is_app_role && !is_jwt),
        ];
        match flags.into_iter().find(|(_, is_given, applies)| *is_given && !applies) {
            None => Ok(()),
            Some((flag, ..)) => Err(Usage(format!(
                "{flag} does not apply to a role that accepts {}; `login-role put --replace` \
                 selects another method with --issuer, --source-caller or neither",
                proofs(role)
            ))),
        }
    }
}

const fn proofs(role: &v1::LoginRole) -> &'static str {
    match (&role.app_role, &role.jwt) {
        (Some(_), _) => "secret ids",
        (_, Some(_)) => "JWTs",
        _ => "AccessKeys",
    }
}

#[cfg(test)]
mod tests {
    use clap::{Parser, ValueEnum as _};

    use super::*;

    const APP_ROLE: &str = "--ttl 5m --max-ttl 30m --periodic --cidr 10.0.0.0/8 --no-child-tokens \
                            --policy-name p --description d --secret-id-ttl 1h --secret-id-uses 3 \
                            --secret-id-cidr 10.1.0.0/16";
    const JWT: &str = "--issuer k8s --claim sub=a --claim sub=b --claim ns=shop --audience kms \
                       --expire-with-jwt --max-jwt-age 2h";

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        settings: Settings,
    }

    fn settings(line: &str) -> Settings {
        Line::parse_from(format!("put {line}").split_whitespace()).settings
    }

    fn updated(mut role: v1::LoginRole, line: &str) -> Result<v1::LoginRole, String> {
        settings(line).apply(&mut role).map(|()| role).map_err(|usage| usage.0)
    }

    fn put(line: &str) -> v1::LoginRole {
        updated(settings(line).blank(), line).unwrap()
    }

    #[test]
    fn update_changes_only_what_it_names() {
        let longer = v1::LoginRole { ttl_s: 600, ..put(APP_ROLE) };
        assert_eq!(updated(put(APP_ROLE), "--ttl 10m"), Ok(longer));
        let other_subject = put(&JWT.replace("sub=a --claim sub=b", "sub=c"));
        assert_eq!(updated(put(JWT), "--claim sub=c"), Ok(other_subject));
        for (role, line) in
            [(JWT, "--secret-id-uses 1"), ("", "--issuer k8s"), ("", "--source-caller a")]
        {
            assert!(updated(put(role), line).unwrap_err().contains("does not apply"));
        }
        let mut role = put(JWT);
        remove_claim(&mut role, "ns").unwrap();
        assert_eq!(role, put(&JWT.replace("--claim ns=shop", "")));
        assert!(remove_claim(&mut role, "ns").is_err());
    }

    #[test]
    fn every_optional_setting_can_be_cleared() {
        for (line, bare) in
            [(APP_ROLE, ""), (JWT, "--issuer k8s --claim sub=a --claim sub=b --claim ns=shop")]
        {
            let mut role = put(line);
            Setting::value_variants().iter().for_each(|setting| setting.clear(&mut role));
            assert_eq!(role, put(bare));
        }
    }
}
