//! The findings of `twinkeep doctor`: one entry for each kind, with links to its remedy.

use twinkeep_client::v1::{self, InstanceState, InstanceType};

use crate::health::{Backup, Finding, Health};
use crate::pages::help;
use crate::pages::instances::errors::plain;
use crate::view::{Action, Advice, Block, Card, Tone, sentence, url, words};

/// Findings that only follow from `all-sealed`.
const EFFECTS_OF_SEALING: [&str; 2] = ["node-sealed", "state-old"];
/// Links to instances in one entry.
const LINKS_MAX: usize = 5;

/// Returns the warnings, and the notes if there are any.
pub(super) fn cards(health: &Health, instances: &[v1::Instance]) -> (Card, Option<Card>) {
    let all = collected(health, instances);
    let blocks = |is_warning| -> Vec<_> {
        let chosen = all.iter().filter(|one| one.is_warning == is_warning);
        let kinds = grouped(chosen.map(|one| (one.code, one)));
        kinds.iter().map(|(_, kind)| Block::Advice(advice(kind, instances))).collect()
    };
    let (warnings, notes) = (blocks(true), blocks(false));
    let warnings = match warnings.is_empty() {
        true => Card::bare([Block::note(Tone::Good, t!("findings-none"))]),
        false => Card::new(t!("findings-warnings"), warnings),
    };
    (warnings, (!notes.is_empty()).then(|| Card::new(t!("findings-notes"), notes).half()))
}

/// Adds the warnings that `doctor` leaves out, because they would change its exit code.
fn collected(health: &Health, instances: &[v1::Instance]) -> Vec<Finding> {
    let warning = |code, text| Finding { code, is_warning: true, text, remedy: String::new() };
    let mut all = health.findings.clone();
    if all.iter().any(|one| one.code == "all-sealed") {
        all.retain(|one| !EFFECTS_OF_SEALING.contains(&one.code));
    }
    for one in instances {
        if one.r#type() == InstanceType::External && one.state() == InstanceState::Disabled {
            all.push(warning(
                "external-disconnected",
                t!("findings-unusable", name = one.instance_id),
            ));
        }
    }
    if matches!(health.backup, Backup::Unscheduled) {
        all.retain(|one| one.code != "backup-unscheduled");
        all.push(warning("backup-unscheduled", t!("findings-no-backup").to_owned()));
    }
    all
}

/// Groups values by key, in the order of first appearance.
fn grouped<K: PartialEq, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.iter_mut().find(|(known, _)| *known == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}

/// Describes findings that have the same code.
fn advice(kind: &[&Finding], instances: &[v1::Instance]) -> Advice {
    let Finding { code, is_warning, remedy, .. } = kind[0];
    let is_named = |one: &&v1::Instance| {
        let start = format!("instance {} ", one.name);
        kind.iter()
            .any(|found| found.text.contains(&one.instance_id) || found.text.starts_with(&start))
    };
    let named: Vec<_> = instances.iter().filter(is_named).collect();
    let open = |one: &&v1::Instance| {
        let href = url("instances/view", &[("instance", &one.instance_id)]);
        Action::link(t!("findings-open", name = one.name), href)
    };
    let mut actions: Vec<_> = named.iter().take(LINKS_MAX).map(open).chain(page(code)).collect();
    let explained = |text: &String| match text.split_once(": ") {
        Some((subject, cause)) if cause.contains("CKR_PIN_") => {
            format!("{} {}", sentence(subject), plain(cause))
        }
        _ => plain(text),
    };
    let mut lines: Vec<_> = merged(kind).iter().map(explained).collect();
    let has_form = |remedy: &str| {
        code.ends_with("-sealed") || (!named.is_empty() && remedy.contains("`twinkeep instance "))
    };
    let remedies = grouped(kind.iter().map(|one| (help::split(&one.remedy).0, ())));
    lines.extend(remedies.iter().filter(|one| !has_form(one.0)).map(|one| sentence(one.0)));
    actions.extend(help::split(remedy).1.or_else(|| help::runbook(topic(code))));
    let readable = |line: &String| {
        let line = line
            .replace(" voters ", " voting nodes ")
            .replace("a voter", "a voting node")
            .replace("one voter", "one voting node");
        named
            .iter()
            .fold(line, |line, one| line.replace(&one.instance_id, &format!("`{}`", one.name)))
    };
    Advice {
        is_warning: *is_warning,
        title: words(&format!("FINDING_{}", code.to_uppercase().replace('-', "_")), "FINDING_"),
        lines: lines.iter().filter(|line| !line.is_empty()).map(readable).collect(),
        actions,
    }
}

/// Joins texts that differ only in their leading `node N`. The doctor's texts are English.
fn merged(kind: &[&Finding]) -> Vec<String> {
    let parts = kind.iter().map(|one| {
        match one.text.strip_prefix("node ").and_then(|rest| rest.split_once(' ')) {
            Some((id, rest)) if id.parse::<u64>().is_ok() => (rest, id),
            _ => (one.text.as_str(), ""),
        }
    });
    let line = |(rest, mut ids): (&str, Vec<&str>)| {
        ids.dedup();
        match ids[..] {
            [""] => rest.to_owned(),
            [id] => format!("node {id} {rest}"),
            _ => format!("each of nodes {} {rest}", ids.join(", ")),
        }
    };
    grouped(parts).into_iter().map(line).collect()
}

/// Returns the page on which a finding is fixed or followed.
fn page(code: &str) -> Option<Action> {
    let (label, href) = match code {
        "all-sealed" | "node-sealed" => (t!("findings-unseal"), "operations/unseal"),
        "backup-unscheduled" | "backup-paused" => (t!("findings-schedule"), "operations/schedule"),
        "audit-backlog-full" | "audit-delivery-behind" => {
            (t!("findings-delivery"), "audit/delivery")
        }
        "no-default-instance" => (t!("access"), "access"),
        _ if code.starts_with("backup-") => (t!("findings-backups"), "operations/backups"),
        _ if code.starts_with("root-") => (t!("findings-trust"), "operations/trust"),
        _ => return None,
    };
    Some(Action::link(label, href))
}

/// Returns the runbook's section for a finding whose remedy names none.
fn topic(code: &str) -> &str {
    match code {
        "dead-voter" | "node-silent" | "node-unknown" | "node-deaf" | "no-slack" => "node-down",
        "no-majority" => "no-leader",
        "zone-needed" => "zone-down",
        "slow-link" => "leader-unstable",
        same => same,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_finding_of_several_nodes_is_one_line_with_the_instances_name() {
        let [one, two] = [1, 2].map(|node| Finding {
            code: "hsm-down",
            is_warning: true,
            text: format!("node {node} cannot reach the HSM of kst-1"),
            remedy: "see runbook.md, hsm-down".to_owned(),
        });
        let instance =
            v1::Instance { instance_id: "kst-1".into(), name: "pay".into(), ..Default::default() };
        let advice = advice(&[&one, &two], &[instance]);
        assert_eq!(advice.title, "An HSM is unreachable");
        assert_eq!(advice.lines, ["Each of nodes 1, 2 cannot reach the HSM of `pay`."]);
        let links: Vec<_> = advice.actions.iter().map(|action| &action.href).collect();
        assert_eq!(
            links,
            ["instances/view?instance=kst-1", "help?page=runbook.md&section=hsm-down"]
        );
    }
}
