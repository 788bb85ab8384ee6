//! `twinkeep approval approve`: shows requests, and signs them.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use twinkeep_client::{Client, v1};

use super::view::{Listed, Request, Signed};
use super::{keys, parse_id};
use crate::ui::exit::Usage;
use crate::ui::output::{Format, show};
use crate::ui::prompt;

/// Review requests, and sign them with your approver key.
#[derive(Debug, clap::Args)]
pub(crate) struct Approve {
    /// The requests' ids, which start with `apr-`.
    #[arg(value_name = "ID", value_parser = parse_id)]
    #[arg(required_unless_present = "requester", conflicts_with = "requester")]
    ids: Vec<String>,
    /// Review all requests of this caller that wait for you, such as those of a Terraform run.
    #[arg(long, value_name = "CALLER", conflicts_with = "yes")]
    requester: Option<String>,
    /// Your key file. It does not leave this machine.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Your name in the rule, or as an operator. Default: the caller that you are signed in as.
    #[arg(long)]
    name: Option<String>,
    /// Sign without asking. Read the changes with `twinkeep approval show` first.
    #[arg(long)]
    yes: bool,
}

impl Approve {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let identity = keys::read(&self.key)?;
        ensure!(
            self.yes || prompt::is_interactive(),
            Usage(
                "there is no terminal to confirm on; read each change with `twinkeep approval \
                 show`, then pass its id and --yes"
                    .to_owned()
            )
        );
        let approver = match &self.name {
            Some(name) => name.clone(),
            None => client.get_caller_identity(Default::default()).await?.caller,
        };
        let requests = self.requests(client, &approver).await?;
        for request in &requests {
            // The same key may be registered in a test cluster and in production.
            let cluster = request.statement.cluster.to_string();
            ensure!(
                client.cluster().is_some_and(|(connected, _)| connected == cluster),
                "the request belongs to cluster {cluster}, which is not the one that you are \
                 connected to"
            );
            crate::service::caller_names::load(client, request).await;
            eprintln!("{}\n", request.change());
        }
        let question = match requests.len() {
            1 => format!("Approve this change as {approver}?"),
            count => format!("Approve these {count} changes as {approver}?"),
        };
        ensure!(self.yes || prompt::confirm_on_terminal(&question)?, "nothing was signed");
        let mut signed = Vec::new();
        for Request { statement, .. } in &requests {
            let request = v1::ApproveChangeRequest {
                approval_id: statement.id.to_string(),
                approver: approver.clone(),
                signature: identity.approve_change(statement).to_vec().into(),
                ..Default::default()
            };
            let response = match client.approve_change(request).await {
                Err(error) if requests.len() > 1 => Err(error).with_context(|| {
                    let (done, all) = (signed.len(), requests.len());
                    format!("signed the first {done} of {all} requests, but not {}", statement.id)
                })?,
                result => result?,
            };
            signed.push(response.approval.unwrap_or_default());
        }
        match self.ids.len() {
            1 => show(format, &Signed(Request::of(signed.remove(0))?)),
            _ => show(format, &Listed::of(signed)?),
        }
    }

    /// Reads all requests first, so that a wrong id stops the command before it signs any.
    async fn requests(&self, client: &Client, approver: &str) -> anyhow::Result<Vec<Request>> {
        let mut found: Vec<v1::PendingApproval> = Vec::new();
        for id in &self.ids {
            if found.iter().all(|one| one.approval_id != *id) {
                found.push(client.approval(id).await?);
            }
        }
        if let Some(requester) = &self.requester {
            found = client.all_approvals(Default::default()).await?;
            found.retain(|one| {
                let mut waiting = one.rules.iter().flat_map(|rule| &rule.waiting_for);
                one.requester == *requester && !one.approved && waiting.any(|name| name == approver)
            });
            found.sort_by_key(|one| one.created_unix_ms);
            ensure!(
                !found.is_empty(),
                "no request of {requester} waits for {approver}; see `twinkeep approval list`"
            );
        }
        found.into_iter().map(Request::of).collect()
    }
}
