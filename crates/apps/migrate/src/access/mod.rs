//! Copies the roles of Vault's AppRole, Kubernetes and JWT methods, each with its merged policies.
//!
//! A role that cannot be copied without accepting more logins or allowing more is left out (ADR
//! 97).

mod copy;
mod identity;
mod method;
mod policies;
mod role;
mod tokens;
mod written;

use std::collections::BTreeMap;

use twinkeep_client::{Client, v1};

use self::method::Method;
use self::policies::Policies;
use super::report::{Report, Status};
use super::{Migration, failure};

const ROOT: &str = "auth/";
/// Starts the description of a copied role. Only such a role is ever replaced.
const MARK: &str = "Copied from Vault";
const MAY_RETURN: &str =
    "A run with --copy-missing can then copy it again, unless you pass --exclude";

#[derive(Debug, clap::Args)]
pub(super) struct LoginOptions {
    /// The trusted JWT issuer for the roles of a Kubernetes or JWT auth method, as in
    /// `kubernetes=prod`. Repeatable. Default: the one of the last run.
    #[arg(long, value_name = "MOUNT=ISSUER", value_parser = mount_and_issuer)]
    jwt_issuer: Vec<(String, String)>,
    /// Confirm that the issuers follow the changes to Vault's auth methods that the last run
    /// reported.
    #[arg(long)]
    issuers_updated: bool,
    /// Copy roles without the policies of Vault's entities and groups. A copy can then allow more
    /// than Vault does.
    #[arg(long)]
    ignore_identity: bool,
    /// Copy roles although their policies also cover this key, secret, folder or mount, which did
    /// not come from Vault. Repeatable.
    #[arg(long, value_name = "PATH")]
    allow_access_to: Vec<String>,
    /// Replace copied roles and their policies although they were changed in Twinkeep.
    #[arg(long)]
    replace_changed: bool,
}

fn mount_and_issuer(text: &str) -> Result<(String, String), &'static str> {
    let pair =
        text.trim_start_matches(ROOT).split_once('=').filter(|(_, issuer)| !issuer.is_empty());
    let (mount, issuer) = pair.ok_or("write MOUNT=ISSUER, as in kubernetes=prod")?;
    Ok((mount.trim_matches('/').to_owned(), issuer.to_owned()))
}

/// The selected roles of Vault, and the instance's roles.
#[derive(Default)]
pub(super) struct Logins {
    methods: Vec<Method>,
    /// By path in Vault.
    existing: BTreeMap<String, v1::LoginRole>,
}

impl Logins {
    pub(super) async fn discover(
        migration: &Migration,
        report: &mut Report,
    ) -> anyhow::Result<Self> {
        if !migration.options.selection.includes(ROOT) {
            report.unselected.insert(ROOT.to_owned());
            return Ok(Self::default());
        }
        Self::list(migration, report)
            .await
            .or_else(|error| fail_all(error, report).map(|()| Self::default()))
    }

    async fn list(migration: &Migration, report: &mut Report) -> anyhow::Result<Self> {
        let methods = method::discover(migration, report).await?;
        let existing = match existing_roles(&migration.client, migration.instance_id()).await {
            // A caller that moves only keys or secrets need not be an admin.
            Err(error) if methods.is_empty() && !error.is_retryable() => BTreeMap::new(),
            listed => listed?,
        };
        for (path, role) in existing.iter().filter(|(_, role)| role.description.starts_with(MARK)) {
            // Every role that Vault lists is already in the set.
            if report.unselected.insert(path.clone())
                && migration.options.selection.includes(path)
                && !report.is_unlisted(path)
            {
                report.add(
                    path.clone(),
                    Status::Failed.because(format!(
                        "Vault no longer has this role, but {}",
                        still_open(role)
                    )),
                );
            }
        }
        Ok(Self { methods, existing })
    }

    pub(super) async fn copy(
        &self,
        migration: &Migration,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        if !migration.options.selection.includes(ROOT) || report.status(ROOT).is_some() {
            return Ok(());
        }
        self.copy_all(migration, report).await.or_else(|error| fail_all(error, report))
    }

    async fn copy_all(&self, migration: &Migration, report: &mut Report) -> anyhow::Result<()> {
        let policies = Policies::read(migration, report).await?;
        let identities = identity::with_own_access(migration, &self.methods).await?;
        let copier = copy::Copier {
            migration,
            policies: &policies,
            identities: &identities,
            existing: &self.existing,
        };
        for method in &self.methods {
            let verb = if migration.options.dry_run { "checking" } else { "copying" };
            eprintln!("twinkeep: {verb} {} in {ROOT}{}/", method.roles.len(), method.mount);
            for name in &method.roles {
                let path = role_path(&method.mount, name);
                let outcome = copier.copy(method, name, report).await.or_else(failure)?;
                report.add(path.clone(), outcome);
                let refusal = report.status(&path).filter(|status| *status > Status::Partial);
                let earlier =
                    self.existing.get(&path).filter(|role| role.description.starts_with(MARK));
                if let Some((status, earlier)) = refusal.zip(earlier) {
                    let note = format!("{}. {MAY_RETURN}", still_open(earlier));
                    report.add(path, status.because(note));
                }
            }
        }
        // A copy that was not selected, or was refused, keeps its policies.
        let kept = self.existing.iter().filter(|(path, role)| {
            role.description.starts_with(MARK)
                && report.status(path).is_none_or(|status| status > Status::Partial)
        });
        let in_use = kept.flat_map(|(_, role)| &role.policy_names).collect();
        policies.report_unused(&in_use, report);
        Ok(())
    }
}

fn fail_all(error: anyhow::Error, report: &mut Report) -> anyhow::Result<()> {
    report.add(ROOT.to_owned(), failure(error)?);
    report.add(
        ROOT.to_owned(),
        Status::Failed.because("`--exclude auth` leaves out roles and policies"),
    );
    Ok(())
}

fn role_path(mount: &str, name: &str) -> String {
    format!("{ROOT}{mount}/role/{name}")
}

fn still_open(role: &v1::LoginRole) -> String {
    let v1::LoginRoleName { instance_id, mount, name, .. } = role.name.clone().unwrap_or_default();
    format!(
        "the earlier copy still accepts logins; `twinkeep access login-role delete {mount}/{name} \
         --instance {instance_id}` removes it"
    )
}

/// Tells whether the instance has a copied role that the caller may list.
pub(super) async fn has_copies(client: &Client, instance_id: &str) -> anyhow::Result<bool> {
    match existing_roles(client, instance_id.to_owned()).await {
        Ok(roles) => Ok(roles.values().any(|role| role.description.starts_with(MARK))),
        Err(error) if error.reason() == Some(v1::ErrorReason::PermissionDenied) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

async fn existing_roles(
    client: &Client,
    instance_id: String,
) -> Result<BTreeMap<String, v1::LoginRole>, twinkeep_client::Error> {
    let filter = Some(v1::LoginRoleName { instance_id, ..Default::default() });
    let mut request = v1::ListLoginRolesRequest { filter, ..Default::default() };
    let mut roles = BTreeMap::new();
    loop {
        let page = client.list_login_roles(request.clone()).await?;
        for role in page.roles {
            let name = role.name.clone().unwrap_or_default();
            roles.insert(role_path(&name.mount, &name.name), role);
        }
        if page.next_page_token.is_empty() {
            return Ok(roles);
        }
        request.page_token = page.next_page_token;
    }
}
