//! The result of one run of a ceremony, with the next step.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;
use twinkeep_cli_base::ui::outcome::Outcome;
use twinkeep_cli_base::ui::output::{Show, time};
use twinkeep_cli_base::view::rewrap::Rewrap;
use twinkeep_core::record::Operator;
use twinkeep_core::root::{Group, RootLabel, RootOrder};

use super::directory::{Directory, recipients};
use crate::context::shell_word;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    WaitingForApprovals,
    WaitingForConfirmations,
    /// A recovery from a compromise is confirmed, and needs `--yes`.
    WaitingForYes,
    /// A whole zone has not confirmed the switch, or after a compromise, any data node.
    WaitingForNodes,
    Rewrapping,
    Complete,
    Cancelled,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Report {
    pub(super) state: State,
    order_number: u64,
    order: PathBuf,
    expires: String,
    previous_label: String,
    pub(super) label: Option<String>,
    pub(super) handout: Option<PathBuf>,
    approvals_min: u8,
    approved_by: Vec<String>,
    not_approved_by: Vec<String>,
    operators: People,
    holders: Option<People>,
    confirmed_by: Vec<String>,
    not_confirmed_by: Vec<String>,
    pub(super) switch_index: Option<u64>,
    pub(super) rewrap: Option<Rewrap>,
    pub(super) nodes_without_key: Vec<u64>,
    pub(super) nodes_not_switched: Vec<u64>,
    pub(super) former_hsm_object: Option<String>,
    /// The only caller with a credential after a recovery from a compromise.
    #[serde(skip)]
    new_admin: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
struct People {
    threshold: u8,
    names: Vec<String>,
}

impl Report {
    /// Returns the report of an order that nobody has signed.
    pub(super) fn new(order: &RootOrder, dir: &Directory) -> Self {
        let people =
            |group: &Group| People { threshold: group.threshold, names: names(&group.members) };
        Self {
            state: State::WaitingForApprovals,
            order_number: order.number,
            order: dir.path(Directory::ORDER),
            expires: time(order.expires_ms),
            previous_label: RootLabel::of(&order.from).to_string(),
            label: None,
            handout: None,
            approvals_min: order.approvers.threshold,
            approved_by: Vec::new(),
            not_approved_by: names(&order.approvers.members),
            operators: people(&order.operators),
            holders: order.holders.as_ref().map(people),
            confirmed_by: Vec::new(),
            not_confirmed_by: names(recipients(order)),
            switch_index: None,
            rewrap: None,
            nodes_without_key: Vec::new(),
            nodes_not_switched: Vec::new(),
            former_hsm_object: None,
            new_admin: order.compromised.as_ref().map(|admin| admin.caller.to_string()),
        }
    }

    pub(super) fn approved(&mut self, names: Vec<String>) {
        self.approved_by.extend(self.not_approved_by.extract_if(.., |name| names.contains(name)));
    }

    pub(super) fn confirmed(&mut self, names: Vec<String>) {
        self.confirmed_by.extend(self.not_confirmed_by.extract_if(.., |name| names.contains(name)));
    }

    pub(super) fn outcome(&self) -> Outcome {
        match self.state {
            State::Complete | State::Cancelled => Outcome::Done,
            State::WaitingForApprovals
            | State::WaitingForConfirmations
            | State::WaitingForYes
            | State::WaitingForNodes
            | State::Rewrapping => Outcome::Pending,
        }
    }

    fn beside_order(&self, name: &str) -> String {
        word(&self.order.with_file_name(name))
    }

    fn confirm_command(&self) -> String {
        let handout = self.beside_order(Directory::HANDOUT);
        format!("  twinkeep operator confirm --key FILE --name NAME --out FOLDER {handout}")
    }

    fn await_approvals(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "Waiting for approvals: {} of {} received; none yet from {}. Before {}, each operator \
             runs\n  twinkeep operator approve --key FILE --name NAME {} > NAME.approval\nPut \
             their files in {}, and run this command again.",
            self.approved_by.len(),
            self.approvals_min,
            self.not_approved_by.join(", "),
            self.expires,
            word(&self.order),
            self.beside_order(Directory::APPROVALS),
        )
    }

    fn await_confirmations(&self, out: &mut dyn Write) -> io::Result<()> {
        let count = |people: &People, what: &str| {
            let done = people.names.iter().filter(|name| self.confirmed_by.contains(name)).count();
            format!("{done} of {} {what}", people.threshold)
        };
        let holders = self.holders.iter().map(|holders| count(holders, "share holders"));
        let counts: Vec<_> = holders.chain([count(&self.operators, "operators")]).collect();
        writeln!(
            out,
            "Waiting for confirmations: {}; none yet from {}. Before {}, each of them runs\n{} > \
             NAME.confirmation\nPut their files in {}, and run this command again.",
            counts.join(" and "),
            self.not_confirmed_by.join(", "),
            self.expires,
            self.confirm_command(),
            self.beside_order(Directory::CONFIRMATIONS),
        )
    }

    fn advise_snapshot(&self, out: &mut dyn Write) -> io::Result<()> {
        let Some(admin) = &self.new_admin else {
            return writeln!(
                out,
                "- Save a snapshot now, as an OPERATOR, with `twinkeep backup save FILE`."
            );
        };
        let config = self.beside_order(&format!("{admin}.toml"));
        writeln!(
            out,
            "- Save a snapshot now, which needs the role OPERATOR:\n  twinkeep --config {config} \
             access grant {} --role OPERATOR --cluster-wide\n  twinkeep --config {config} backup \
             save FILE",
            shell_word(admin),
        )
    }

    fn after_switch(&self, out: &mut dyn Write) -> io::Result<()> {
        match &self.rewrap {
            Some(rewrap) => writeln!(
                out,
                "The new root key is in use, and the cluster is re-wrapping by itself: {rewrap}. \
                 Run this command again to follow it."
            )?,
            None if self.state == State::WaitingForNodes => {
                writeln!(out, "The new root key is in use, but the ceremony is not complete.")?;
            }
            None => writeln!(out, "The rotation is complete, and the old keys are retired.")?,
        }
        let effect = match self.new_admin {
            Some(_) => {
                "and may still accept the stolen credentials. Stop it now on its host. Then \
                 reconnect and start it"
            }
            None => "so its zone still needs the old shares and bundle. Keep them. Start the node",
        };
        for node in &self.nodes_not_switched {
            writeln!(
                out,
                "- Node {node} has not confirmed the switch, {effect}, or remove it, and run this \
                 command again."
            )?;
        }
        if !self.not_confirmed_by.is_empty() {
            writeln!(
                out,
                "- No confirmation from {}. The cluster has deleted the encrypted shares, so keep \
                 the handout until each has run\n{}",
                self.not_confirmed_by.join(", "),
                self.confirm_command(),
            )?;
        }
        let secret = if self.holders.is_some() { "the new shares" } else { "the passphrase" };
        for node in &self.nodes_without_key {
            writeln!(
                out,
                "- Node {node} did not get the new root key. Unseal it with {secret} when it \
                 returns."
            )?;
        }
        self.advise_snapshot(out)?;
        if let Some(label) = &self.label {
            writeln!(
                out,
                "- Check that the off-site copy is recovery-bundle-{label}. No other bundle \
                 decrypts new snapshots."
            )?;
        }
        writeln!(
            out,
            "- Snapshots with an index below {} need an earlier recovery bundle. Keep bundle {} \
             as long as its snapshots.",
            self.switch_index.unwrap_or_default(),
            self.previous_label,
        )?;
        if let Some(object) = &self.former_hsm_object {
            writeln!(
                out,
                "- The HSM object {object} sealed the old root key. Destroy it once you have \
                 deleted those snapshots."
            )?;
        }
        match self.holders {
            Some(_) => writeln!(
                out,
                "- Keep the old shares until the rotation is complete and both zones are in sync."
            ),
            None => Ok(()),
        }
    }
}

impl Show for Report {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let people =
            |people: &People| format!("{} of {}", people.threshold, people.names.join(", "));
        writeln!(out, "order        {} in {}", self.order_number, word(&self.order))?;
        writeln!(out, "old root key {}", self.previous_label)?;
        if let Some(label) = &self.label {
            writeln!(out, "new root key {label}")?;
        }
        writeln!(out, "operators    {}", people(&self.operators))?;
        if let Some(holders) = &self.holders {
            writeln!(out, "shares       {}", people(holders))?;
        }
        writeln!(out)?;
        match self.state {
            State::WaitingForApprovals => self.await_approvals(out),
            State::WaitingForConfirmations => self.await_confirmations(out),
            State::WaitingForYes => writeln!(
                out,
                "The new keys are confirmed. The switch revokes every credential, and stops every \
                 application.\nRun this command with --yes to switch."
            ),
            State::WaitingForNodes | State::Rewrapping | State::Complete => self.after_switch(out),
            State::Cancelled => writeln!(
                out,
                "The ceremony is cancelled, and the root key is unchanged. Files from its handout \
                 can be deleted, also off site."
            ),
        }
    }
}

fn names<'a>(people: impl IntoIterator<Item = &'a Operator>) -> Vec<String> {
    people.into_iter().map(|person| person.name.to_string()).collect()
}

fn word(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}
