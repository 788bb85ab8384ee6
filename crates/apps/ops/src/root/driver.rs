//! Writes a ceremony's order, and carries out the planner's looks and steps.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep};
use twinkeep_cli_base::service::admission::{approvals_of, now_ms};
use twinkeep_cli_base::service::idempotent;
use twinkeep_cli_base::ui::effect::Effect;
use twinkeep_cli_base::ui::error::{Advice, Usage};
use twinkeep_cli_base::ui::output::{plain, shown, time};
use twinkeep_cli_base::view::rewrap::Rewrap;
use twinkeep_client::{Client, v1};
use twinkeep_core::admission::Approval;
use twinkeep_core::root::{Handout, RootLabel, RootOrder};
use twinkeep_orders::{RootOrderFile, handout};

use super::CeremonyOptions;
use super::compromised::Recovery;
use super::describe::latest;
use super::directory::{Directory, Signatures};
use super::nodes::{Survey, data_node_keys, not_switched};
use super::order::Wish;
use super::plan::{Facts, Goal, Look, Step, conflict, is_long_past, rotation, staged};
use super::report::{Report, State};
use crate::context::Context;
use crate::procedure::{self, Hosts};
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
    report: Report,
    /// The staged key's handout, once it is saved.
    handout: Option<Handout>,
    /// A client of a node that holds the staged key, and the handout that it returned.
    holder: Option<(Client, String)>,
    /// The nodes of `--without` that lack the staged key.
    lacking: Vec<u64>,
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
        let (report, lacking) = (Report::new(file.order(), &dir), Vec::new());
        Ok(Self {
            context,
            options,
            dir,
            file,
            client,
            without,
            report,
            handout: None,
            holder: None,
            lacking,
        })
    }

    pub(super) async fn advance(&mut self) -> anyhow::Result<Report> {
        let (order, path) = (self.order().clone(), self.dir.path(Directory::ORDER));
        let (restage, yes) = (self.options.restage, self.options.compromise.yes);
        let goal = Goal { order: &order, path: &path, restage, yes };
        if let (_, Some(state)) = procedure::run(&goal, self).await? {
            self.report.state = state;
        }
        Ok(self.report.clone())
    }

    /// Records that a report was shown. A run that is killed earlier leaves that to the next.
    pub(super) fn record_shown(&self, report: &Report) -> anyhow::Result<()> {
        match report.state {
            State::Complete => self.dir.mark(Directory::COMPLETE, self.order()),
            _ => Ok(()),
        }
    }

    pub(super) async fn cancel(&self) -> anyhow::Result<Report> {
        let (root, number) = (self.describe().await?, self.order().number);
        if rotation(self.order(), &root).is_some() {
            return Err(conflict("the root key was already switched, which cannot be undone"));
        }
        if root.staged.is_some() {
            staged(self.order(), &root)?;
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

    async fn stage(&self, approvals: Vec<v1::Approval>, restage: bool) -> anyhow::Result<()> {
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
        Ok(())
    }

    /// Waits until the data nodes hold the staged key.
    async fn wait_for_nodes(&mut self, root: &v1::DescribeRootResponse) -> anyhow::Result<()> {
        let key = staged(self.order(), root)?.root_key.clone().unwrap_or_default();
        let deadline = Instant::now() + Duration::from_secs(self.options.wait).max(FETCH_WAIT_MIN);
        let mut report_at = Instant::now() + PROGRESS_INTERVAL;
        loop {
            let mut survey = Survey::of(&self.client, &root.members, &key).await;
            let Some(holder) = survey.holder.take() else { return Err(conflict(lost(&survey))) };
            let Some(missing) = survey.missing(&self.without) else {
                (self.holder, self.lacking) = (Some(holder), survey.lacking.into_keys().collect());
                return Ok(());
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

    async fn switch(&mut self, Facts { root, confirmations, .. }: &Facts) -> anyhow::Result<()> {
        let found = self.holder.as_ref().zip(self.handout.as_ref());
        let ((holder, _), handout) = found.context("the plan has not found the staged key")?;
        let request = v1::SwitchRootRequest {
            command_key: handout.keys.command_key.public.to_vec().into(),
            confirmations: confirmations.values().map(signature).collect(),
            without_node_ids: self.without.clone(),
            ..Default::default()
        };
        let client = self.context.slow(holder);
        let switched = idempotent::send(|| client.switch_root(request.clone())).await;
        let switched = switched.context(retry_advice("the switch to the new root key failed"))?;
        say!("switched to root key {}", RootLabel::of(&handout.keys.command_key));
        if !switched.effective_everywhere {
            let mut text = Vec::new();
            Effect::for_now(false, switched.pending_in).table(&mut text)?;
            String::from_utf8(text)?.lines().for_each(|line| say!("{line}"));
        }
        let report = &mut self.report;
        report.switch_index = Some(switched.state_index);
        report.nodes_without_key = std::mem::take(&mut self.lacking);
        report.former_hsm_object = Some(root.hsm_object_id.clone()).filter(|id| !id.is_empty());
        Ok(())
    }

    /// Shows the progress after the switch until the old keys are retired or `--wait` has passed.
    async fn follow_rewrap(&self, mut root: v1::DescribeRootResponse) -> anyhow::Result<Report> {
        let mut report = self.report.clone();
        let rotation =
            rotation(self.order(), &root).context("the node does not show the switch")?.clone();
        let finished = format!(
            "this run changed nothing: the ceremony in {} is already complete, and switched to \
             root key {} at {}; for another ceremony, use a new directory",
            shown(self.dir.root()),
            plain(&rotation.label),
            time(rotation.switched_unix_ms)
        );
        if self.dir.is_marked(Directory::COMPLETE, self.order())? {
            return Err(conflict(finished));
        }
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
        report.state = match report.rewrap {
            _ if !report.nodes_not_switched.is_empty() => State::WaitingForNodes,
            Some(_) => State::Rewrapping,
            None if is_long_past(self.order(), now_ms()?) => return Err(conflict(finished)),
            None => State::Complete,
        };
        if let Some(recovery) = self.recovery() {
            recovery.save_exposure(&self.client, report.nodes_not_switched.is_empty()).await?;
        }
        Ok(report)
    }

    /// Waits for the nodes to show the switch, and returns those that are still needed. Once they
    /// have shown it, a later outage does not reopen the ceremony.
    async fn wait_for_switch(&self, members: &[v1::Member]) -> anyhow::Result<Vec<u64>> {
        let deadline = Instant::now() + SWITCH_WAIT_MAX;
        while !self.dir.is_marked(Directory::SWITCHED, self.order())? {
            let nodes = not_switched(&self.client, members, self.order()).await;
            if nodes.is_empty() {
                self.dir.mark(Directory::SWITCHED, self.order())?;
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

impl<'g> Hosts<Goal<'g>> for Ceremony<'_> {
    async fn look(&mut self, look: Look, facts: &mut Facts) -> anyhow::Result<()> {
        let names = |signed: &Signatures| signed.keys().map(ToString::to_string).collect();
        match (look, Recovery::of(self.context, &self.dir, self.file.order())) {
            (Look::Root, _) => (facts.root, facts.now_ms) = (self.describe().await?, now_ms()?),
            (Look::Approvals, _) => {
                facts.approvals = self.dir.approvals(self.order())?;
                self.report.approved(names(&facts.approvals));
            }
            (Look::StagedKey, _) => {
                let staged = staged(self.order(), &facts.root)?;
                let key = staged.root_key.clone().unwrap_or_default();
                let is_current =
                    |one: &Handout| one.keys.command_key.public[..] == key.command_key[..];
                self.handout = self.dir.handout(self.order())?.filter(is_current);
                let survey = Survey::of(&self.client, &facts.root.members, &key).await;
                facts.lost = survey.holder.is_none().then(|| lost(&survey));
                facts.has_handout = self.handout.is_some();
                self.report
                    .approved(staged.approvals.iter().map(|one| one.operator.clone()).collect());
            }
            (Look::Confirmations, _) => {
                let handout = self.handout.as_ref().context("the plan has saved no handout")?;
                facts.confirmations = self.dir.confirmations(handout)?;
                self.report.label = Some(RootLabel::of(&handout.keys.command_key).to_string());
                self.report.handout = Some(self.dir.path(Directory::HANDOUT));
                self.report.confirmed(names(&facts.confirmations));
            }
            (Look::Nodes, _) => self.wait_for_nodes(&facts.root).await?,
            (Look::AdminKey, Some(recovery)) => recovery.check_key()?,
            (Look::AdminHasKey, Some(recovery)) => {
                recovery.check_admin_has_key(self.options.compromise.admin_csr.as_deref())?;
            }
            (Look::NewAdmin, Some(recovery)) => match recovery.client_after_switch().await? {
                Some(client) => self.client = client,
                None => {
                    facts.is_admin_elsewhere = true;
                    self.report.rewrap = Some(v1::RewrapProgress::default().into());
                }
            },
            (Look::AdminKey | Look::AdminHasKey | Look::NewAdmin, None) => {}
        }
        Ok(())
    }

    async fn perform(&mut self, step: Step, facts: &Facts) -> anyhow::Result<Option<State>> {
        match step {
            Step::Stage => {
                self.stage(facts.approvals.values().map(signature).collect(), false).await?
            }
            Step::Restage => {
                let staged = staged(self.order(), &facts.root)?;
                let label = plain(&staged.root_key.clone().unwrap_or_default().label);
                say!("no node holds the staged key {label}; staging another");
                self.stage(staged.approvals.clone(), true).await?;
                say!(
                    "warning: root key {label} will never be used. Whoever confirmed it must \
                     confirm again, delete share-{label}.txt, recovery-bundle-{label} and \
                     audit-key-{label}.pem, and replace their off-site copies"
                );
            }
            Step::SaveHandout => {
                let (_, text) = self.holder.as_ref().context("the plan has asked no node")?;
                let handout = handout::parse(text)?;
                ensure!(handout.order == *self.order(), "the node's handout is for another order");
                self.dir.write(&self.dir.path(Directory::HANDOUT), text)?;
                self.handout = Some(handout);
            }
            Step::SaveCredential => {
                let staged = staged(self.order(), &facts.root)?;
                self.recovery().iter().try_for_each(|recovery| recovery.save_credential(staged))?;
            }
            Step::Switch => self.switch(facts).await?,
            Step::Follow => self.report = self.follow_rewrap(facts.root.clone()).await?,
        }
        Ok(None)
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

fn signature(approval: &Approval) -> v1::Approval {
    v1::Approval {
        operator: approval.operator.to_string(),
        signature: approval.signature.to_vec().into(),
    }
}

fn lost(survey: &Survey) -> String {
    let nodes = survey.missing(&[]).unwrap_or_default();
    match survey.is_incomplete {
        true => format!(
            "no node that responds holds the staged root key ({nodes}); run the command again \
             when the others respond. Add --restage only if they have stopped, because everybody \
             must then confirm again"
        ),
        false => format!(
            "no node holds the staged root key, as after a restart of all data nodes ({nodes}); \
             run the command with --restage, and have everybody confirm the new handout"
        ),
    }
}

fn retry_advice(what: &'static str) -> Advice {
    Advice { what, hint: "fix the cause, then run the command again; it finds out what was done" }
}
