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

use super::super::cluster_file::ClusterFile;
use super::super::host::retry;
use super::super::output_dir::OutputDir;
use super::super::{ADMIN, OPS, initialize};
use super::layout::Layout;
use super::renewal::{check, is_refused};
use super::{WAIT_MAX, endpoints, first_use};
use crate::context::{CallerFiles, Context, announce_approval_wait, shell_word};

pub(super) fn folder(layout: &Layout) -> PathBuf {
    layout.setup.join("new-admin")
}

/// If `new-admin/` has a certificate, uses it to replace those that the cluster refuses, and
/// deletes it. Its 30 days would be too short for a host that is off, and for the off-host copy.
pub(super) async fn adopt(
    context: &dyn Context,
    layout: &Layout,
    cluster: &ClusterFile,
    out: &OutputDir,
) -> anyhow::Result<()> {
    let new = CallerFiles { folder: folder(layout), caller: ADMIN };
    if !new.path("pem").exists() {
        return Ok(());
    }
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
    for caller in [ADMIN, OPS] {
        let files = out.caller(caller);
        out.write(&files.folder.join(CallerFiles::ROOT), &root)?;
        match check(&files, cluster).await {
            Ok(_) => {}
            Err(error)
                if is_refused(&error)
                    || matches!(error.downcast_ref(), Some(Error::CertificateRefused { .. })) =>
            {
                initialize::issue(&admin, out, caller)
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
             {new}/admin.order.toml >>{new}/approvals\n"
        )
    });
    let approvals = approvals.collect::<Vec<_>>().concat();
    let volume = layout.volume().map(|path| format!(" --volume {}", word(path)));
    say!(
        "An expired or revoked certificate cannot be renewed; the operators must approve a new \
         one.\nSet KEYS to the directory with their keys, `recovery` in your off-host copy, and \
         run:\n\n  rm -rf {new}\n  twinkeep recover admin-order admin --socket {socket} --out \
         {new}\n{approvals}  twinkeep recover admin {new}/admin.order.toml --socket {socket} \
         --approval {new}/approvals\n  twinkeep setup{}\n\nAn admin who can still sign in needs \
         no operators: run `twinkeep access issue-certificate admin --out {new}`, then setup.\n",
        volume.unwrap_or_default()
    );
    error.context(Advice {
        what: "setup needs a new certificate",
        hint: "if `date -u` shows the right time, run the commands above; see \
               docs/operations/expired-certificates.md",
    })
}
