//! Builds a ceremony's order from the options and the cluster's state.

use anyhow::Context as _;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_client::v1;
use twinkeep_core::id::{Epoch, Incarnation, NodeId};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{ClusterRecord, CommandKey, Operator};
use twinkeep_core::root::{Group, Member, RootOrder};
use twinkeep_core::topology::NodeRole;
use twinkeep_orders::root_order::parse_operator;

/// The options that describe an order.
#[derive(Debug, Default)]
pub(super) struct Wish {
    pub(super) add: Vec<Operator>,
    pub(super) remove: Vec<CallerName>,
    pub(super) threshold: Option<u8>,
    pub(super) must_change_operators: bool,
    pub(super) holders: Vec<Operator>,
    pub(super) share_threshold: Option<u8>,
    pub(super) drop_hsm_seal: bool,
    /// The new admin of `--compromised`.
    pub(super) admin: Option<CallerName>,
}

impl Wish {
    /// Returns the order for the cluster that `root` describes.
    pub(super) fn order(
        &self,
        root: &v1::DescribeRootResponse,
        expires_ms: u64,
    ) -> anyhow::Result<RootOrder> {
        let unchanged = unchanged(root, expires_ms)?;
        let operators = self.operators(&unchanged.approvers)?;
        check_group(&operators, "operators", "--threshold", if root.dev { 1 } else { 2 })?;
        let holders = self.holders(&operators, unchanged.holders.is_some())?;
        let hsm_seal = unchanged.hsm_seal && !self.drop_hsm_seal;
        Ok(RootOrder { operators, holders, hsm_seal, ..unchanged })
    }

    /// Returns an option that an existing order contradicts.
    pub(super) fn contradiction(&self, order: &RootOrder) -> Option<&'static str> {
        let (operators, holders) = (&order.operators, order.holders.as_ref());
        let is_kept = |name: &CallerName| {
            order
                .approvers
                .members
                .iter()
                .any(|old| old.name == *name && operators.members.contains(old))
        };
        let has_holders = holders.is_some_and(|group| {
            group.members.len() == self.holders.len()
                && self.holders.iter().all(|holder| group.members.contains(holder))
        });
        let share_threshold = holders.map(|group| group.threshold);
        let admin = order.compromised.as_ref().map(|admin| &admin.caller);
        [
            ("--add", !self.add.iter().all(|new| operators.members.contains(new))),
            ("--remove", self.remove.iter().any(is_kept)),
            ("--threshold", self.threshold.is_some_and(|k| k != operators.threshold)),
            ("--holder", !self.holders.is_empty() && !has_holders),
            ("--share-threshold", self.share_threshold.is_some_and(|k| Some(k) != share_threshold)),
            ("--drop-hsm-seal", self.drop_hsm_seal && order.hsm_seal),
            ("--compromised --admin", self.admin.is_some() && self.admin.as_ref() != admin),
        ]
        .into_iter()
        .find_map(|(option, differs)| differs.then_some(option))
    }

    fn operators(&self, current: &Group) -> Result<Group, Usage> {
        let is_current = |name: &&CallerName| current.members.iter().any(|old| old.name == **name);
        if let Some(name) = self.remove.iter().find(|name| !is_current(name)) {
            let hint = "`twinkeep cluster root-key` lists them";
            return Err(Usage(format!("--remove: {name} is not an operator; {hint}")));
        }
        if let Some(same) = self.add.iter().find(|new| current.members.contains(new)) {
            return Err(Usage(format!(
                "--add: {} is already an operator with this key",
                same.name
            )));
        }
        let kept = current.members.iter().filter(|old| !self.remove.contains(&old.name));
        let operators = Group {
            threshold: self.threshold.unwrap_or(current.threshold),
            members: kept.chain(&self.add).cloned().collect(),
        };
        if self.must_change_operators && operators == *current {
            return Err(Usage(
                "nothing would change: pass --add, --remove or another --threshold, or run \
                 `twinkeep cluster rotate-root`"
                    .to_owned(),
            ));
        }
        Ok(operators)
    }

    fn holders(&self, operators: &Group, has_shares: bool) -> Result<Option<Group>, Usage> {
        if !has_shares {
            if self.share_threshold.is_none() {
                return Ok(None);
            }
            let why = "a passphrase unseals this cluster, so it has no shares";
            return Err(Usage(format!("{why}; omit --holder and --share-threshold")));
        }
        let members = if self.holders.is_empty() { &operators.members } else { &self.holders };
        let threshold = self.share_threshold.unwrap_or(operators.threshold);
        let holders = Group { threshold, members: members.clone() };
        check_group(&holders, "share holders", "--share-threshold", 2)?;
        for holder in &holders.members {
            if let Some(other) =
                operators.members.iter().find(|o| *o != holder && overlap(o, holder))
            {
                return Err(Usage(format!(
                    "--holder: holder {} and operator {} must have the same name and key, or \
                     differ in both",
                    holder.name, other.name
                )));
            }
        }
        Ok(Some(holders))
    }
}

/// Returns why the cluster would refuse an order that was valid when it was written.
pub(super) fn why_outdated(
    order: &RootOrder,
    root: &v1::DescribeRootResponse,
    now_ms: u64,
) -> anyhow::Result<Option<&'static str>> {
    let now = unchanged(root, order.expires_ms)?;
    // Staging uses up the number.
    let number = root.staged.as_ref().map_or(now.number, |staged| staged.order_number);
    let reasons = [
        (order.cluster != now.cluster, "it is for another cluster"),
        (order.incarnation != now.incarnation, "the cluster was recovered or restored since"),
        (order.from != now.from, "the root key was rotated since"),
        (order.expires_ms <= now_ms, "it has expired"),
        (order.number != number, "it was cancelled, or another order has used its number"),
        (order.members != now.members, "the cluster's members have changed"),
    ];
    Ok(reasons.into_iter().find_map(|(applies, why)| applies.then_some(why)))
}

/// Returns the order that changes nothing but the root key, and gives the shares to the operators.
fn unchanged(root: &v1::DescribeRootResponse, expires_ms: u64) -> anyhow::Result<RootOrder> {
    let key = root.root_key.as_ref().context("the response names no root key")?;
    let members = root.operators.iter().map(|one| parse_operator(&one.name, &one.public_key));
    let operators = Group {
        threshold: u8::try_from(root.approvals_min)?,
        members: members.collect::<Result<_, _>>()?,
    };
    let has_seal = |kind: &str| root.seals.iter().any(|seal| seal == kind);
    Ok(RootOrder {
        cluster: root.cluster_id.parse()?,
        incarnation: Incarnation::new(root.incarnation)?,
        number: root.next_order_number,
        from: CommandKey { epoch: Epoch::new(key.epoch)?, public: key.command_key[..].try_into()? },
        approvers: operators.clone(),
        holders: (!has_seal("passphrase")).then(|| operators.clone()),
        operators,
        hsm_seal: has_seal("hsm"),
        members: root.members.iter().map(member).collect::<anyhow::Result<_>>()?,
        expires_ms,
        compromised: None,
    })
}

fn member(member: &v1::Member) -> anyhow::Result<Member> {
    let is_witness = member.role() == v1::NodeRole::Witness;
    Ok(Member {
        node: NodeId::new(member.node_id)?,
        role: if is_witness { NodeRole::Witness } else { NodeRole::Data },
        spki_sha256: member.spki_sha256[..].try_into()?,
    })
}

/// Applies the cluster's rules now, rather than after the operators have approved.
fn check_group(group: &Group, what: &str, option: &str, least: u8) -> Result<(), Usage> {
    let (count, max) = (group.members.len(), ClusterRecord::OPERATORS_MAX);
    if !(usize::from(least)..=max).contains(&count) {
        return Err(Usage(format!("there must be {least} to {max} {what}, not {count}")));
    }
    for (at, person) in group.members.iter().enumerate() {
        if let Some(other) = group.members[..at].iter().find(|other| overlap(other, person)) {
            return Err(Usage(format!(
                "the {what} {} and {} have the same name or key; each needs their own",
                other.name, person.name
            )));
        }
    }
    if group.threshold < least || usize::from(group.threshold) > count {
        return Err(Usage(format!(
            "a threshold of {} does not suit {count} {what}; set {option} to a number from \
             {least} to {count}",
            group.threshold
        )));
    }
    Ok(())
}

fn overlap(one: &Operator, other: &Operator) -> bool {
    one.name == other.name
        || one.recipient == other.recipient
        || one.signing_key == other.signing_key
}
