//! What a policy's statements allow once its own Deny statements are applied.

use twinkeep_client::v1::StatementSummary;

use crate::view::{Block, Cell, Tone};

pub(super) fn blocks(statements: &[StatementSummary], scope: &str) -> Vec<Block> {
    // An AWS key policy has statements that only defer to roles.
    let effective = statements.iter().filter(|one| !one.actions.is_empty());
    effective.flat_map(|one| statement(one, statements, scope)).collect()
}

/// Tells whether `wide` certainly matches all that `narrow` does.
fn includes(wide: &[String], narrow: &[String]) -> bool {
    let covers = |pattern: &String, other: &String| {
        pattern == other || pattern.strip_suffix('*').is_some_and(|start| other.starts_with(start))
    };
    narrow.iter().all(|other| wide.iter().any(|pattern| covers(pattern, other)))
}

/// Returns the actions that no Deny names, and those that a Deny may take away from some calls.
fn net(one: &StatementSummary, all: &[StatementSummary]) -> (Vec<String>, Vec<String>) {
    let denies = || all.iter().filter(|other| one.allows && !other.allows);
    let is_cancelled = |action: &String| {
        denies().any(|deny| {
            deny.actions.contains(action)
                && deny.condition.is_empty()
                && includes(&deny.resources, &one.resources)
                && includes(&deny.principals, &one.principals)
        })
    };
    let left = one.actions.iter().filter(|action| !is_cancelled(action)).cloned();
    left.partition(|action| denies().all(|deny| !deny.actions.contains(action)))
}

fn statement(one: &StatementSummary, all: &[StatementSummary], scope: &str) -> [Block; 2] {
    let (actions, limited) = net(one, all);
    let (tone, title) = match (one.allows, actions.len() + limited.len()) {
        (true, count) => (Tone::Good, t!("access-allows-count", count = count)),
        (false, count) => (Tone::Bad, t!("access-denies-count", count = count)),
    };
    let mut facts = vec![(t!("actions"), Cell::Chips(actions))];
    if !limited.is_empty() {
        facts.push((t!("access-unless-denied"), Cell::Chips(limited)));
    }
    facts.push(match one.principals.is_empty() {
        true if one.resources == ["*"] => {
            (t!("access-resources"), t!("access-all-resources").into())
        }
        true => (t!("access-resources"), Cell::Chips(one.resources.clone())),
        false => (t!("access-callers"), Cell::Chips(one.principals.clone())),
    });
    if !one.condition.is_empty() {
        facts.push((t!("access-only-if"), Cell::from(&one.condition)));
    }
    [Block::Note(tone, title, scope.to_owned()), Block::Facts(facts)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deny_removes_an_action_only_if_it_applies_to_every_call() {
        let allow = StatementSummary {
            allows: true,
            actions: vec!["Decrypt".into(), "Encrypt".into()],
            resources: vec!["alias/a*".into()],
            ..Default::default()
        };
        for (resource, condition, limited) in
            [("*", "", 0), ("alias/*", "", 0), ("alias/ab", "", 1), ("*", "{}", 1)]
        {
            let deny = StatementSummary {
                actions: vec!["Decrypt".into()],
                resources: vec![resource.into()],
                condition: condition.into(),
                ..Default::default()
            };
            let expected = (vec!["Encrypt".to_owned()], vec!["Decrypt".to_owned(); limited]);
            assert_eq!(net(&allow, &[deny]), expected, "{resource} {condition}");
        }
    }
}
