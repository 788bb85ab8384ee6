//! Issues the certificates of a restored cluster's output directory. Saved certificates are never
//! used: they may have expired or been revoked.

use std::fs;

use anyhow::{Context as _, bail};
use twinkeep_client::Client;
use twinkeep_client::v1::{self, Role};
use twinkeep_files::input;
use twinkeep_pki::{Facts, Identity, PrivateKey, pem};

use super::super::initialize::LIFETIME_S;
use super::super::output_dir::OutputDir;
use super::super::{ADMIN, OPS};
use crate::context::CallerFiles;

/// Issues the certificates of `ops` and `admin`, unless the directory has them.
pub(in super::super) async fn issue_missing(admin: &Client, out: &OutputDir) -> anyhow::Result<()> {
    for (usual, role) in [(OPS, Role::Operator), (ADMIN, Role::Admin)] {
        let files = out.caller(usual);
        if !files.path("pem").exists() {
            let issued = async {
                let csr_pem = signing_request(&files, out)?;
                issue(admin, caller_with(admin, usual, role).await?, csr_pem, &files, out).await
            };
            issued.await.with_context(|| format!("cannot issue a certificate for `{usual}`"))?;
        }
    }
    Ok(())
}

/// Revokes the role and the certificate of the restore's temporary admin, if it has these files.
pub(in super::super) async fn retire(
    admin: &Client,
    files: &CallerFiles<'_>,
) -> anyhow::Result<()> {
    if !files.path("pem").exists() {
        return Ok(());
    }
    let certificate_pem = input::text(files.path("pem"))?;
    let chain = pem::read_certificates(certificate_pem.as_bytes())?;
    let Identity::Caller { name, .. } = Facts::of(&chain[0])?.identity else {
        bail!("the restore's certificate is not a caller's");
    };
    let caller = name.to_string();
    if has_role(admin, &caller, Role::Admin).await? {
        let grants = vec![grant(Role::Admin)];
        admin.revoke_roles(v1::RevokeRolesRequest { caller, grants, ..Default::default() }).await?;
    }
    let request = v1::RevokeCertificateRequest { certificate_pem, ..Default::default() };
    admin.revoke_certificate(request).await?;
    Ok(fs::remove_dir_all(&files.folder)?)
}

/// Returns the `usual` name if it can still use the role, or else a new name with that role.
/// Granting a revoked role again, or reinstating the name, would give the role to every credential
/// of the name, including a stolen one.
async fn caller_with(admin: &Client, usual: &str, role: Role) -> anyhow::Result<String> {
    if has_role(admin, usual, role).await? && !is_offboarded(admin, usual).await {
        return Ok(usual.to_owned());
    }
    // The restore's admin has a random suffix.
    let own = admin.get_caller_identity(Default::default()).await?.caller;
    let caller = format!("{usual}-{}", own.rsplit('-').next().unwrap_or_default());
    if !has_role(admin, &caller, role).await? {
        let name = role.as_str_name().trim_start_matches("ROLE_");
        say!("the caller {usual} cannot act as {name}; creating {caller} with only that role");
        let (caller, grants) = (caller.clone(), vec![grant(role)]);
        admin.grant_roles(v1::GrantRolesRequest { caller, grants, ..Default::default() }).await?;
    }
    Ok(caller)
}

async fn has_role(admin: &Client, caller: &str, role: Role) -> anyhow::Result<bool> {
    let request = v1::ListRoleBindingsRequest { caller: caller.to_owned(), ..Default::default() };
    let bindings = admin.list_role_bindings(request).await?.bindings;
    Ok(bindings.iter().any(|one| one.caller == caller && one.grants.contains(&grant(role))))
}

/// Nodes of release 0.5.0 lack this call. After any failure, the cluster still refuses to issue a
/// certificate to an offboarded caller.
async fn is_offboarded(admin: &Client, caller: &str) -> bool {
    let all = admin.all_offboardings(Default::default()).await.unwrap_or_default();
    all.into_iter().filter_map(|one| one.who).any(|who| who.caller == caller)
}

fn grant(role: Role) -> v1::Grant {
    v1::Grant { role: role.into(), ..Default::default() }
}

/// Returns the saved request, or creates it with its key. An approval fits only the same request.
fn signing_request(files: &CallerFiles<'_>, out: &OutputDir) -> anyhow::Result<String> {
    if !files.path("csr").exists() {
        let key = PrivateKey::generate()?;
        out.write(&files.path("key"), &pem::danger_private_key(&key))?;
        out.write(&files.path("csr"), &pem::certificate_request(&key.certificate_request()?))?;
    }
    Ok(input::text(files.path("csr"))?)
}

async fn issue(
    admin: &Client,
    caller: String,
    csr_pem: String,
    files: &CallerFiles<'_>,
    out: &OutputDir,
) -> anyhow::Result<()> {
    let request = v1::IssueCallerCertificateRequest {
        caller,
        csr_pem,
        lifetime_s: LIFETIME_S,
        ..Default::default()
    };
    let issued = admin.issue_caller_certificate(request).await?;
    out.write(&files.folder.join(CallerFiles::ROOT), &issued.endpoint_trust_pem)?;
    out.write(&files.path("pem"), &issued.certificate_chain_pem)?;
    Ok(fs::remove_file(files.path("csr"))?)
}
