//! `twinkeep approval …`: approval rules, and the changes that wait under them.

mod credentials;
mod keys;
mod rules;
mod view;

use std::path::PathBuf;

use anyhow::ensure;
use twinkeep_client::{Client, v1};
use twinkeep_core::approvals::ApprovalId;

use self::view::{Listed, Request, Signed};
use crate::context::Context;
use crate::service::instance_names;
use crate::ui::exit::Usage;
use crate::ui::output::{Format, said, show};
use crate::ui::prompt;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Approval {
    /// List the pending requests that you made, can approve or administer.
    List,
    /// Show a request's change, and who has approved it.
    Show(Id),
    Approve(Approve),
    /// Reject a request, or withdraw your own.
    Reject(Id),
    Key(keys::Key),
    #[command(flatten)]
    Rules(rules::Command),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Id {
    /// The request's id, which starts with `apr-`.
    #[arg(value_parser = parse_id)]
    id: String,
}

/// Review a request, and sign it with your approver key.
#[derive(Debug, clap::Args)]
pub(crate) struct Approve {
    #[command(flatten)]
    request: Id,
    /// Your key file. It does not leave this machine.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Your name in the rule, or as an operator. Default: the caller that you are signed in as.
    #[arg(long)]
    name: Option<String>,
    /// Sign without asking. Read the change with `twinkeep approval show` first.
    #[arg(long)]
    yes: bool,
}

fn parse_id(text: &str) -> Result<String, &'static str> {
    let id = text.trim().to_ascii_lowercase().parse::<ApprovalId>();
    id.map(|id| id.to_string())
        .map_err(|_| "give `apr-` and 32 hex digits, as in `twinkeep approval list`")
}

impl Approval {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let format = context.format();
        match self {
            Self::Key(key) => key.run(format),
            Self::Rules(command) => command.run(&connect(context).await?, format).await,
            Self::Approve(approve) => approve.run(&connect(context).await?, format).await,
            Self::List => {
                let all = connect(context).await?.all_approvals(Default::default()).await?;
                show(format, &Listed::of(all)?)
            }
            Self::Show(Id { id }) => {
                show(format, &Request::of(connect(context).await?.approval(&id).await?)?)
            }
            Self::Reject(Id { id }) => {
                let request =
                    v1::RejectChangeRequest { approval_id: id.clone(), ..Default::default() };
                context.client()?.reject_change(request).await?;
                said(format, format!("rejected {id}"))
            }
        }
    }
}

async fn connect(context: &Context) -> anyhow::Result<Client> {
    let client = context.client()?;
    instance_names::load(&client, context.format()).await;
    Ok(client)
}

impl Approve {
    async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let identity = keys::read(&self.key)?;
        ensure!(
            self.yes || prompt::is_interactive(),
            Usage(
                "there is no terminal to confirm on; read the change with `twinkeep approval \
                 show`, then pass --yes"
                    .to_owned()
            )
        );
        let approver = match self.name {
            Some(name) => name,
            None => client.get_caller_identity(Default::default()).await?.caller,
        };
        let request = Request::of(client.approval(&self.request.id).await?)?;
        // The same key may be registered in a test cluster and in production.
        let cluster = request.statement.cluster.to_string();
        ensure!(
            client.cluster().is_some_and(|(connected, _)| connected == cluster),
            "the request belongs to cluster {cluster}, which is not the one that you are \
             connected to"
        );
        eprintln!("{}\n", request.change());
        ensure!(
            self.yes
                || prompt::confirm_on_terminal(&format!("Approve this change as {approver}?"))?,
            "nothing was signed"
        );
        let signed = v1::ApproveChangeRequest {
            approval_id: self.request.id,
            approver,
            signature: identity.approve_change(&request.statement).to_vec().into(),
            ..Default::default()
        };
        let response = client.approve_change(signed).await?;
        show(format, &Signed(Request::of(response.approval.unwrap_or_default())?))
    }
}
