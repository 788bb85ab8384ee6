//! Runs a ceremony. Each run finds the completed steps in the directory and in the cluster, and
//! performs every further step that it can.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep};
use twinkeep_cli_base::service::admission::{approvals_of, now_ms};
use twinkeep_cli_base::service::idempotent;
use twinkeep_cli_base::ui::effect::Effect;
use twinkeep_cli_base::ui::error::{Advice, Usage};
use twinkeep_cli_base::ui::output::{plain, shown};
use twinkeep_cli_base::view::rewrap::Rewrap;
use twinkeep_client::{Client, Error, v1};
use twinkeep_core::admission::Approval;
use twinkeep_core::root::{Group, Handout, RootLabel, RootOrder};
use twinkeep_orders::{RootOrderFile, handout, root_order};

use super::CeremonyOptions;
use super::compromised::Recovery;
use super::describe::latest;
use super::directory::{Directory, Signatures};
use super::nodes::{Survey, data_node_keys, not_switched};
use super::order::{Wish, why_outdated};
use super::report::{Report, State};
use crate::context::Context;
use crate::user::read_line;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Nodes get at least this long to fetch the staged key.
const FETCH_WAIT_MIN: Duration = Duration::from_secs(5);
/// How long the nodes get to show the switch.
const SWITCH_WAIT_MAX: Duration = Duration::from_secs(10);

pub(super) struct Ceremony<'a> {
    context: &'a dyn Context,
    options: &'a CeremonyOptions,
    dir: Directory,
    file: RootOrderFile,
    /// Accepts only the data nodes of the order.
    client: Client,
    /// The ids of the nodes of `--without`.
    without: Vec<u64>,
}

impl<'a> Ceremony<'a> {
    /// Takes the order from the directory. Without one, downloads the staged order or writes a new
    /// one.
    pub(super) async fn open(
        context: &'a dyn Context,
        options: &'a CeremonyOptions,
        wish: &Wish,
        dir: Directory,
    ) -> anyhow::Result<Self> {
        let file = match dir.order()? {
            Some(file) => file,
            None => {
                let client = context.client(None)?;
                let root = latest(context, &client).await?;
                let file = match &root.staged {
                    Some(staged) => download(staged, wish, &dir)?,
                    None if options.cancel => return Err(conflict("no ceremony is staged")),
                    None => {
                        let routine = new_order(&root, options, wish)?;
                        options.compromise.extend(routine, context, &client, &dir).await?
                    }
                };
                dir.write(&dir.path(Directory::ORDER), &file.to_text())?;
                file
            }
        };
        if let Some(option) = wish.contradiction(file.order()) {
            let order = shown(&dir.path(Directory::ORDER));
            let remedy = "omit the option, or use a new directory for another order";
            return Err(Usage(format!("{option} contradicts {order}; {remedy}")).into());
        }
        let switched = match Recovery::of(context, &dir, file.order()) {
            Some(_) if !options.without.is_empty() => {
                let why = "a node that stays behind would trust the stolen keys";
                return Err(Usage(format!("--without: {why}; unseal or remove it")).into());
            }
            Some(recovery) => recovery.client_if_switched().await,
            None => None,
        };
        let client = match switched {
            Some(client) => client,
            None => context.client(Some(data_node_keys(file.order())))?,
        };
        let without = crate::members::ids(&client, &options.without).await?;
        Ok(Self { context, options, dir, file, client, without })
    }

    pub(super) async fn advance(mut self) -> anyhow::Result<Report> {
        let mut report = Report::new(self.order(), &self.dir);
        let mut root = self.describe().await?;
        if self.rotation(&root).is_some() {
            return self.follow_rewrap(root, report).await;
        }
        self.check_current(&root)?;
        if root.staged.is_none() {
            let approvals = self.dir.approvals(self.order())?;
            report.approved(approvals.keys().map(ToString::to_string).collect());
            if !is_quorum(&self.order().approvers, &approvals) {
                return Ok(report);
            }
            root = self.stage(approvals.values().map(signature).collect(), false).await?;
        }
        let handout = self.hand_out(&mut root).await?;
        if let Some(recovery) = self.recovery() {
            recovery.save_credential(self.staged(&root)?)?;
        }
        let approvals = &self.staged(&root)?.approvals;
        report.approved(approvals.iter().map(|approval| approval.operator.clone()).collect());
        report.state = State::WaitingForConfirmations;
        report.label = Some(RootLabel::of(&handout.keys.command_key).to_string());
        report.handout = Some(self.dir.path(Directory::HANDOUT));
        let confirmations = self.dir.confirmations(&handout)?;
        report.confirmed(confirmations.keys().map(ToString::to_string).collect());
        let groups = [Some(&self.order().operators), self.order().holders.as_ref()];
        if !groups.into_iter().flatten().all(|group| is_quorum(group, &confirmations)) {
            return Ok(report);
        }
        if let Some(recovery) = self.recovery() {
            if !self.options.compromise.yes {
                report.state = State::WaitingForYes;
                return Ok(report);
            }
            recovery.check_admin_has_key(self.options.compromise.admin_csr.as_deref())?;
        }
        self.switch(&root, &handout, &confirmations, &mut report).await?;
        if let Some(recovery) = self.recovery() {
            let Some(client) = recovery.client_after_switch().await? else {
                report.state = State::Rewrapping;
                report.rewrap = Some(v1::RewrapProgress::default().into());
                return Ok(report);
            };
            self.client = client;
        }
        self.follow_rewrap(self.describe().await?, report).await
    }

    pub(super) async fn cancel(&self) -> anyhow::Result<Report> {
        let (root, number) = (self.describe().await?, self.order().number);
        if self.rotation(&root).is_some() {
            return Err(conflict("the root key was already switched, which cannot be undone"));
        }
        if root.staged.is_some() {
            self.staged(&root)?;
            let approval = self.options.approval.as_deref().map(approvals_of).transpose()?;
            let approval = approval.iter().flatten().map(signature).next();
            let request = v1::CancelRootRequest { number, approval, ..Default::default() };
            self.client.cancel_root(request).await.context(Advice {
                what: "the cancellation failed",
                hint: "run it again as the caller that staged the order, or add --approval with \
                       an approver's `twinkeep operator approve --cancel`",
            })?;
        } else if root.next_order_number <= number {
            return Err(conflict(
                "the order is not staged, so there is nothing to cancel; its approvals stay valid \
                 until it expires",
            ));
        }
        let mut report = Report::new(self.order(), &self.dir);
        report.state = State::Cancelled;
        Ok(report)
    }

    fn order(&self) -> &RootOrder {
        self.file.order()
    }

    fn recovery(&self) -> Option<Recovery<'_>> {
        Recovery::of(self.context, &self.dir, self.order())
    }

    async fn describe(&self) -> anyhow::Result<v1::DescribeRootResponse> {
        let described = latest(self.context, &self.client).await;
        described.context(
            "cannot read the root key's state from a data node that the order names (if the \
             cluster was restored since, start again with a new directory)",
        )
    }

    /// Returns the switch that carried out this order.
    fn rotation<'r>(&self, root: &'r v1::DescribeRootResponse) -> Option<&'r v1::RootRotation> {
        let digest = root_order::digest(self.order());
        root.rotations.iter().find(|rotation| rotation.order_sha256[..] == digest[..])
    }

    /// Returns the staged ceremony, which must be this one.
    fn staged<'r>(&self, root: &'r v1::DescribeRootResponse) -> anyhow::Result<&'r v1::StagedRoot> {
        let Some(staged) = &root.staged else {
            return Err(conflict("the order is no longer staged; run the command again"));
        };
        if RootOrderFile::parse(&staged.order)?.order() != self.order() {
            return Err(conflict(format!(
                "{} has staged another order; run this command with an empty directory to \
                 continue or cancel it",
                staged.starter
            )));
        }
        Ok(staged)
    }

    fn check_current(&self, root: &v1::DescribeRootResponse) -> anyhow::Result<()> {
        let remedy = match root.staged {
            Some(_) => self.staged(root).map(|_| "add --cancel, then start again")?,
            None => "start again",
        };
        match why_outdated(self.order(), root, now_ms()?)? {
            None => Ok(()),
            Some(why) => Err(conflict(format!(
                "{} cannot be used, because {why}; {remedy} with a new directory",
                shown(&self.dir.path(Directory::ORDER))
            ))),
        }
    }

    /// Stages a key, and returns the state afterwards.
    async fn stage(
        &self,
        approvals: Vec<v1::Approval>,
        restage: bool,
    ) -> anyhow::Result<v1::DescribeRootResponse> {
        let path = self.options.passphrase_file.clone();
        let passphrase = path.map(|path| read_line(Some(path), "passphrase")).transpose()?;
        let request = || v1::StageRootRequest {
            order: self.file.to_text(),
            approvals: approvals.clone(),
            restage,
            passphrase: passphrase.as_deref().cloned().unwrap_or_default(),
            ..Default::default()
        };
        let client = self.context.slow(&self.client);
        let staged = idempotent::send(|| client.stage_root(request())).await;
        let staged = staged.context(retry_advice("staging the new root key failed"))?;
        say!("staged root key {}", plain(&staged.root_key.unwrap_or_default().label));
        self.describe().await
    }

    /// Returns the staged key's handout, which it first saves if necessary. Stages another key if
    /// the first is lost, and updates `root`.
    async fn hand_out(&self, root: &mut v1::DescribeRootResponse) -> anyhow::Result<Handout> {
        let staged = self.staged(root)?;
        let key = staged.root_key.clone().unwrap_or_default();
        let saved = self.dir.handout(self.order())?;
        let saved = saved.filter(|saved| saved.keys.command_key.public[..] == key.command_key[..]);
        let survey = Survey::of(&self.client, &root.members, &key).await;
        if survey.holder.is_none() {
            if saved.is_some() && !self.options.restage {
                return Err(lost(&survey));
            }
            say!("no node holds the staged key {}; staging another", plain(&key.label));
            let approvals = staged.approvals.clone();
            *root = self.stage(approvals, true).await?;
            say!(
                "warning: root key {0} will never be used. Whoever confirmed it must confirm \
                 again, delete share-{0}.txt, recovery-bundle-{0} and audit-key-{0}.pem, and \
                 replace their off-site copies",
                plain(&key.label)
            );
        } else if let Some(saved) = saved {
            return Ok(saved);
        }
        let (_, text, _) = self.wait_for_nodes(root).await?;
        let handout = handout::parse(&text)?;
        ensure!(handout.order == *self.order(), "the node's handout is for another order");
        self.dir.write(&self.dir.path(Directory::HANDOUT), &text)?;
        Ok(handout)
    }

    /// Waits until the data nodes hold the staged key. Returns a client of one of them, its
    /// handout, and the nodes of `--without` that lack the key.
    async fn wait_for_nodes(
        &self,
        root: &v1::DescribeRootResponse,
    ) -> anyhow::Result<(Client, String, Vec<u64>)> {
        let key = self.staged(root)?.root_key.clone().unwrap_or_default();
        let deadline = Instant::now() + Duration::from_secs(self.options.wait).max(FETCH_WAIT_MIN);
        let mut report_at = Instant::now() + PROGRESS_INTERVAL;
        loop {
            let mut survey = Survey::of(&self.client, &root.members, &key).await;
            let Some((client, handout)) = survey.holder.take() else { return Err(lost(&survey)) };
            let Some(missing) = survey.missing(&self.without) else {
                return Ok((client, handout, survey.lacking.into_keys().collect()));
            };
            if Instant::now() >= deadline {
                return Err(conflict(format!(
                    "not every data node holds the new root key ({missing}); start and unseal \
                     those nodes, or add `--without NODE` for each, and run the command again"
                )));
            }
            if Instant::now() >= report_at {
                say!("waiting for the nodes to hold the new root key ({})", plain(&missing));
                report_at = Instant::now() + 5 * PROGRESS_INTERVAL;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn switch(
        &self,
        root: &v1::DescribeRootResponse,
        handout: &Handout,
        confirmations: &Signatures,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let (holder, _, lacking) = self.wait_for_nodes(root).await?;
        let request = v1::SwitchRootRequest {
            command_key: handout.keys.command_key.public.to_vec().into(),
            confirmations: confirmations.values().map(signature).collect(),
            without_node_ids: self.without.clone(),
            ..Default::default()
        };
        let client = self.context.slow(&holder);
        let switched = idempotent::send(|| client.switch_root(request.clone())).await;
        let switched = switched.context(retry_advice("the switch to the new root key failed"))?;
        say!("switched to root key {}", RootLabel::of(&handout.keys.command_key));
        if !switched.effective_everywhere {
            let mut text = Vec::new();
            Effect::for_now(false, switched.pending_in).table(&mut text)?;
            String::from_utf8(text)?.lines().for_each(|line| say!("{line}"));
        }
        report.switch_index = Some(switched.state_index);
        report.nodes_without_key = lacking;
        report.former_hsm_object = Some(root.hsm_object_id.clone()).filter(|id| !id.is_empty());
        Ok(())
    }

    /// Shows the progress after the switch until the old keys are retired or `--wait` has passed.
    async fn follow_rewrap(
        &self,
        mut root: v1::DescribeRootResponse,
        mut report: Report,
    ) -> anyhow::Result<Report> {
        let rotation = self.rotation(&root).context("the node does not show the switch")?.clone();
        let mut confirmed = rotation.confirmed_by;
        let handout = self.dir.handout(self.order())?;
        let label = |handout: &Handout| RootLabel::of(&handout.keys.command_key).to_string();
        if let Some(handout) = handout.filter(|handout| label(handout) == rotation.label) {
            confirmed.extend(self.dir.confirmations(&handout)?.keys().map(ToString::to_string));
            report.handout = Some(self.dir.path(Directory::HANDOUT));
        }
        report.approved(rotation.approved_by);
        report.confirmed(confirmed);
        (report.label, report.switch_index) = (Some(rotation.label), Some(rotation.index));

        report.nodes_not_switched = self.wait_for_switch(&root.members).await?;
        // Such a node must be stopped at once.
        let is_urgent = self.recovery().is_some() && !report.nodes_not_switched.is_empty();
        let wait_s = if is_urgent { 0 } else { self.options.wait };
        let deadline = Instant::now() + Duration::from_secs(wait_s);
        let mut report_at = Instant::now() + PROGRESS_INTERVAL;
        loop {
            report.rewrap = root.rewrap.map(Rewrap::from);
            let Some(rewrap) = report.rewrap.as_ref().filter(|_| Instant::now() < deadline) else {
                break;
            };
            if Instant::now() >= report_at {
                say!("re-wrapping: {rewrap}");
                report_at = Instant::now() + PROGRESS_INTERVAL;
            }
            sleep(POLL_INTERVAL).await;
            root = self.client.describe_root(v1::DescribeRootRequest::default()).await?;
        }
        if let Some(recovery) = self.recovery() {
            recovery.save_exposure(&self.client, report.nodes_not_switched.is_empty()).await?;
        }
        report.state = match report.rewrap {
            _ if !report.nodes_not_switched.is_empty() => State::WaitingForNodes,
            Some(_) => State::Rewrapping,
            None => State::Complete,
        };
        Ok(report)
    }

    /// Waits for the nodes to show the switch, and returns those that are still needed. Once they
    /// have shown it, a later outage does not reopen the ceremony.
    async fn wait_for_switch(&self, members: &[v1::Member]) -> anyhow::Result<Vec<u64>> {
        let (marker, deadline) =
            (self.dir.path(Directory::SWITCHED), Instant::now() + SWITCH_WAIT_MAX);
        // The directory may have been used for another order.
        let digest = hex::encode(root_order::digest(self.order()));
        while self.dir.read(Directory::SWITCHED)?.as_ref() != Some(&digest) {
            let nodes = not_switched(&self.client, members, self.order()).await;
            if nodes.is_empty() {
                self.dir.write(&marker, &digest)?;
                break;
            }
            if Instant::now() >= deadline {
                return Ok(nodes);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(Vec::new())
    }
}

fn new_order(
    root: &v1::DescribeRootResponse,
    options: &CeremonyOptions,
    wish: &Wish,
) -> anyhow::Result<RootOrderFile> {
    let order = wish.order(root, now_ms()? + options.lifetime * 1000)?;
    if wish.holders.is_empty()
        && let Some(holders) = &order.holders
    {
        say!(
            "the new shares go to the operators, {} of {} (now {} of {}); to choose other \
             holders, start again with --holder in a new directory",
            holders.threshold,
            holders.members.len(),
            root.share_threshold,
            root.shares
        );
    }
    Ok(RootOrderFile::new(order)?)
}

/// Returns the staged order, and saves its approvals.
fn download(
    staged: &v1::StagedRoot,
    wish: &Wish,
    dir: &Directory,
) -> anyhow::Result<RootOrderFile> {
    let file = RootOrderFile::parse(&staged.order)?;
    let starter = plain(&staged.starter);
    if let Some(option) = wish.contradiction(file.order()) {
        return Err(conflict(format!(
            "{starter} has staged an order that contradicts {option}; continue or cancel it \
             first, without that option"
        )));
    }
    say!("continuing order {}, which {starter} has staged", staged.order_number);
    let line = |one: &v1::Approval| format!("{}:{}\n", one.operator, hex::encode(&one.signature));
    let lines: String = staged.approvals.iter().map(line).collect();
    dir.write(&dir.path(Directory::APPROVALS).join("staged"), &lines)?;
    Ok(file)
}

fn is_quorum(group: &Group, signatures: &Signatures) -> bool {
    let signed = group.members.iter().filter(|person| signatures.contains_key(&person.name));
    signed.count() >= usize::from(group.threshold)
}

fn signature(approval: &Approval) -> v1::Approval {
    v1::Approval {
        operator: approval.operator.to_string(),
        signature: approval.signature.to_vec().into(),
    }
}

fn lost(survey: &Survey) -> anyhow::Error {
    let nodes = survey.missing(&[]).unwrap_or_default();
    conflict(match survey.is_incomplete {
        true => format!(
            "no node that responds holds the staged root key ({nodes}); run the command again \
             when the others respond. Add --restage only if they have stopped, because everybody \
             must then confirm again"
        ),
        false => format!(
            "no node holds the staged root key, as after a restart of all data nodes ({nodes}); \
             run the command with --restage, and have everybody confirm the new handout"
        ),
    })
}

/// Returns an error with the exit code of a state conflict.
fn conflict(message: impl Into<twinkeep_client::Detail>) -> anyhow::Error {
    Error::Precondition(message.into()).into()
}

fn retry_advice(what: &'static str) -> Advice {
    Advice { what, hint: "fix the cause, then run the command again; it finds out what was done" }
}
