//! Replaces setup's certificates after they have expired or were revoked.
//!
//! Setup has no authority of its own for that. It needs an admin certificate in `new-admin/`, which
//! the operators' quorum or another admin has issued.

use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_cli_base::ui::error::Advice;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::Error;
use twinkeep_files::input;
use twinkeep_pki::Identity;

use super::super::cluster_file::ClusterFile;
use super::super::host::retry;
use super::super::output_dir::OutputDir;
use super::super::{ADMIN, OPS, initialize};
use super::layout::Layout;
use super::renewal::{check, facts, is_refused};
use super::{OUTPUT, WAIT_MAX, endpoints, first_use};
use crate::context::{CallerFiles, Context, announce_approval_wait, shell_word};

pub(super) fn folder(layout: &Layout) -> PathBuf {
    layout.setup.join("new-admin")
}

/// Returns the caller whose certificate is in `new-admin/`.
fn new_caller(layout: &Layout) -> Option<String> {
    let files = fs::read_dir(folder(layout)).ok()?.flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    let certificates = names.filter(|name| name != CallerFiles::ROOT);
    certificates.filter_map(|name| name.strip_suffix(".pem").map(str::to_owned)).min()
}

/// Returns the caller in setup's certificate for the `usual` one. A restore may have replaced it.
fn current_caller(layout: &Layout, usual: &str) -> String {
    let files = CallerFiles { folder: layout.setup.join(OUTPUT).join(usual), caller: usual };
    match facts(&files.path("pem")).map(|facts| facts.identity) {
        Ok(Identity::Caller { name, .. }) => name.to_string(),
        _ => usual.to_owned(),
    }
}

/// If `new-admin/` has a certificate, uses it to replace those that the cluster refuses, and
/// deletes it. Its 30 days would be too short for a host that is off, and for the off-host copy.
pub(super) async fn adopt(
    context: &dyn Context,
    layout: &Layout,
    cluster: &ClusterFile,
    out: &OutputDir,
) -> anyhow::Result<()> {
    let Some(name) = new_caller(layout) else { return Ok(()) };
    let new = CallerFiles { folder: folder(layout), caller: &name };
    let attempt = async || match check(&new, cluster).await {
        Err(error) if !is_refused(&error) => Err(error),
        finished => Ok(finished),
    };
    let admin = retry("the node", WAIT_MAX, attempt).await.and_then(|finished| finished);
    let admin = admin
        .with_context(|| format!("cannot use {}; replace or delete it", shown(&new.folder)))
        .map_err(|error| explain(error, layout, cluster))?
        .waiting_for_approval(announce_approval_wait);
    // A restore may have replaced the CAs.
    let root = input::text(new.folder.join(CallerFiles::ROOT))?;
    for (usual, caller) in [(ADMIN, name.clone()), (OPS, current_caller(layout, OPS))] {
        let files = out.caller(usual);
        out.write(&files.folder.join(CallerFiles::ROOT), &root)?;
        match check(&files, cluster).await {
            Ok(_) => {}
            Err(error)
                if is_refused(&error)
                    || matches!(error.downcast_ref(), Some(Error::CertificateRefused { .. })) =>
            {
                initialize::issue(&admin, out, usual, &caller)
                    .await
                    .with_context(|| format!("cannot issue a certificate for {caller}"))?;
                say!("{caller} has a new key; update your off-host copy of {out}");
            }
            Err(error) => return Err(error),
        }
    }
    first_use::save_context(context, out, endpoints(cluster), false)?;
    fs::remove_dir_all(&new.folder).with_context(|| format!("cannot delete {}", shown(&new.folder)))
}

/// If the cluster has refused a certificate, prints the commands that replace it.
pub(super) fn explain(
    error: anyhow::Error,
    layout: &Layout,
    cluster: &ClusterFile,
) -> anyhow::Error {
    if !error.chain().any(|cause| matches!(cause.downcast_ref(), Some(Error::Unauthenticated(_)))) {
        return error;
    }
    let word = |path: &std::path::Path| shell_word(&path.to_string_lossy());
    let (new, socket) = (word(&folder(layout)), word(&layout.socket()));
    let approvals = cluster.operators.keys().take(cluster.approvals()).map(|name| {
        format!(
            "  twinkeep operator approve --key \"$KEYS\"/{name}.age --name {name} \
             {new}/$CALLER.order.toml >>{new}/approvals\n"
        )
    });
    let approvals = approvals.collect::<Vec<_>>().concat();
    let volume = layout.volume().map(|path| format!(" --volume {}", word(path)));
    let caller = current_caller(layout, ADMIN);
    say!(
        "An expired or revoked certificate cannot be renewed; the operators must approve a new \
         one.\nIf {caller} is offboarded or has lost its role, set CALLER to a new name.\nSet \
         KEYS to the directory with the operators' keys, `recovery` in your off-host copy, and \
         run:\n\n  CALLER={caller}\n  rm -rf {new}\n  twinkeep recover admin-order $CALLER \
         --socket {socket} --out {new}\n{approvals}  twinkeep recover admin \
         {new}/$CALLER.order.toml --socket {socket} --approval {new}/approvals\n  twinkeep \
         setup{}\n\nAn admin who can still sign in needs no operators: run `twinkeep access \
         issue-certificate {caller} --out {new}`, or the same with another admin's name, then \
         setup.\n",
        volume.unwrap_or_default()
    );
    error.context(Advice {
        what: "setup needs a new certificate",
        hint: "if `date -u` shows the right time, run the commands above; see \
               docs/operations/expired-certificates.md",
    })
}
