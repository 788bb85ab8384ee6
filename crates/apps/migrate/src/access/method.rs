//! Vault's auth methods, and the settings that their roles share.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::{ROOT, role_path};
use crate::report::{Report, Status};
use crate::{Migration, failure};

/// The settings that decide which JWTs a method trusts.
const TRUST: [&str; 9] = [
    "bound_issuer",
    "oidc_discovery_url",
    "jwks_url",
    "jwks_pairs",
    "jwt_validation_pubkeys",
    "jwt_supported_algs",
    "kubernetes_host",
    "issuer",
    "pem_keys",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    AppRole,
    Jwt,
    Kubernetes,
}

pub(super) struct Method {
    /// Without `auth/` and a final `/`.
    pub(super) mount: String,
    pub(super) kind: Kind,
    pub(super) accessor: String,
    pub(super) tuning: Tuning,
    config: Value,
    /// The selected ones.
    pub(super) roles: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct Tuning {
    pub(super) default_lease_ttl: u64,
    pub(super) max_lease_ttl: u64,
    #[serde(default)]
    pub(super) token_type: String,
}

#[derive(Deserialize)]
struct Listed {
    r#type: String,
    accessor: String,
}

/// Returns the methods with selected roles, and reports those that Twinkeep lacks.
pub(super) async fn discover(
    migration: &Migration,
    report: &mut Report,
) -> anyhow::Result<Vec<Method>> {
    let listed: BTreeMap<String, Listed> = migration.vault.read("sys/auth").await?;
    let mut methods = Vec::new();
    for (mount, Listed { r#type, accessor }) in listed {
        let (path, mount) = (format!("{ROOT}{mount}"), mount.trim_end_matches('/'));
        report.unselected.insert(format!("{ROOT}{mount}"));
        let kind = match r#type.as_str() {
            _ if !migration.options.selection.includes(&path) => continue,
            "token" | "ns_token" => {
                if migration.options.dry_run {
                    super::tokens::report(migration, report).await?;
                }
                continue;
            }
            "approle" => Kind::AppRole,
            "jwt" | "oidc" => Kind::Jwt,
            "kubernetes" => Kind::Kubernetes,
            other => {
                let note = format!(
                    "Twinkeep has no {other} login; its users need an AppRole, a JWT or a token"
                );
                report.add(path, Status::OtherEngine.because(note));
                continue;
            }
        };
        match Method::read(migration, mount, kind, accessor, report).await {
            Ok(method) => methods.push(method),
            Err(error) => report.add(path, failure(error)?),
        }
    }
    methods.retain(|method| !method.roles.is_empty());
    Ok(methods)
}

impl Method {
    async fn read(
        migration: &Migration,
        mount: &str,
        kind: Kind,
        accessor: String,
        report: &mut Report,
    ) -> anyhow::Result<Self> {
        let vault = &migration.vault;
        let mut roles = vault.list(&role_path(mount, "")).await?;
        report.unselected.extend(roles.iter().map(|name| role_path(mount, name)));
        roles.retain(|name| migration.options.selection.includes(&role_path(mount, name)));
        let tuning = vault.read(&format!("sys/mounts/{ROOT}{mount}/tune")).await?;
        let config = match kind {
            Kind::AppRole => Value::Null,
            _ => vault.find(&format!("{ROOT}{mount}/config")).await?.unwrap_or_default(),
        };
        Ok(Self { mount: mount.to_owned(), kind, accessor, tuning, config, roles })
    }

    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.config[name].as_str().filter(|text| !text.is_empty())
    }

    /// Returns the `iss` claim that the method requires.
    pub(super) fn required_issuer(&self) -> Option<&str> {
        match self.kind {
            Kind::Kubernetes => {
                self.setting("issuer").filter(|_| self.config["disable_iss_validation"] == false)
            }
            _ => self.setting("bound_issuer").or(self.setting("oidc_discovery_url")),
        }
    }

    /// Returns a text that changes when the method trusts other JWTs.
    pub(super) fn trust(&self) -> String {
        TRUST.map(|name| self.config[name].to_string()).join(",")
    }

    /// Explains how to trust the method's JWTs. That is a cluster admin's decision, and Vault often
    /// knows neither their `iss` claim nor their keys.
    pub(super) fn issuer_remedy(&self, audiences: &[String]) -> String {
        let discovery = self.setting("oidc_discovery_url");
        let issuer = self.required_issuer().unwrap_or("ISS");
        let (keys, fallback) = match (discovery, self.setting("jwks_url")) {
            (Some(_), _) => (String::new(), ""),
            (None, Some(url)) => (format!(" --jwks-url {url}"), ""),
            (None, None) => (
                String::new(),
                ". Only if the nodes cannot reach the issuer, add `--jwks-file FILE`, and refresh \
                 that copy whenever the issuer's keys change, which is weekly on EKS",
            ),
        };
        let audience = audiences.first().map_or("AUDIENCE", String::as_str);
        format!(
            "it needs a trusted issuer: have a cluster admin run `twinkeep access put-jwt-issuer \
             NAME --logins-only --issuer {issuer} --audience {audience}{keys}`, and pass \
             `--jwt-issuer {}=NAME`{fallback}",
            self.mount
        )
    }
}
