//! The findings about credentials that expire soon, and about the limits on token records.

use std::collections::BTreeSet;

use twinkeep_cli_base::ui::output::{plain, time};
use twinkeep_client::v1;

use super::super::facts::Facts;
use super::{DAY_S, Finding, Remedy, warning};

/// The kinds that each node observes for itself. The others are in the replicated state.
const OBSERVED: [&str; 3] = ["agent-token", "agent-certificate", "jwks"];

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let reports = || facts.nodes.iter().filter_map(|node| node.own.as_ref());
    let Some(freshest) = reports().max_by_key(|own| own.is_fresh) else { return Vec::new() };
    let observed = reports().flat_map(|own| &own.expiring);
    let observed = observed.filter(|one| OBSERVED.contains(&one.kind.as_str()));
    let mut seen = BTreeSet::new();
    let mut all: Vec<_> = freshest.expiring.iter().chain(observed).collect();
    all.retain(|&one| seen.insert((&one.kind, &one.instance_id, &one.owner, &one.agent, &one.id)));
    all.sort_by_key(|one| one.expires_unix_ms);
    let mut found: Vec<_> = all.into_iter().map(|one| expiring(one, facts.now_unix)).collect();
    if freshest.expiring_omitted > 0 {
        let text = format!("at least {} more credentials expire soon", freshest.expiring_omitted);
        found.push(warning("credential-expires", text, see("replace the listed ones first")));
    }
    found.extend(freshest.token_records.iter().map(token_records));
    found
}

fn see(action: impl Into<Remedy>) -> Remedy {
    let remedy: Remedy = action.into();
    remedy.see("runbook.md", "credential-expires")
}

fn expiring(entry: &v1::ExpiringCredential, now_unix: u64) -> Finding {
    let [owner, id, agent] = [&entry.owner, &entry.id, &entry.agent].map(|text| plain(text));
    let (at, instance) = (time(entry.expires_unix_ms), &entry.instance_id);
    let ends = match (entry.expires_unix_ms / 1000).saturating_sub(now_unix) {
        0 => format!("has expired: {at}"),
        left => format!("expires in {} days: {at}", left / DAY_S),
    };
    let stored = |what: &str, whose: &str, action: &str| {
        let text = format!("{what} {id} of {whose} has no successor, and {ends}");
        warning("credential-expires", text, see(format!("{action}; if it is unused, revoke it")))
    };
    let of_agent = |what: String, action: &str| {
        let text = format!("the agent `{agent}` of the caller {owner} uses {what}, which {ends}");
        warning("agent-credential-expires", text, see(action))
    };
    let caller = format!("the caller {owner}");
    let finding = match entry.kind.as_str() {
        "certificate" => stored(
            "the certificate",
            &caller,
            "an admin can run `twinkeep access issue-certificate`, or the holder of a renewable \
             one `twinkeep access renew-certificate`",
        ),
        "token" => stored("the token", &caller, "replace it with `twinkeep access create-token`"),
        "secret-id" => stored(
            "the secret id",
            &format!("the login role {owner} in {}", scope(instance)),
            "replace it with `twinkeep access secret-id create`",
        ),
        "client-key" => stored(
            "the client key",
            &format!("the access point {owner}"),
            "create a new client key",
        ),
        "agent-token" => of_agent(
            format!("the token {id}"),
            "write a new token to the agent's token file, or let the agent sign in with a \
             login role",
        ),
        "agent-certificate" => of_agent(
            format!("the certificate `{id}`"),
            "replace the certificate on the agent's host",
        ),
        "jwks" => warning(
            "jwks-outdated",
            format!(
                "the stored keys of the JWT issuer {owner} did not verify an unexpired JWT at \
                 {at}: the issuer has new keys, or that JWT was not from this issuer"
            ),
            see("run `twinkeep access put-jwt-issuer` again, with discovery or the current keys"),
        ),
        newer => stored(&plain(newer), &owner, "replace it"),
    };
    finding.with_instances(Some(instance).filter(|id| !id.is_empty()))
}

fn scope(instance_id: &str) -> &str {
    if instance_id.is_empty() { "the cluster" } else { instance_id }
}

fn token_records(usage: &v1::TokenRecordUsage) -> Finding {
    let v1::TokenRecordUsage { kind, instance_id, caller, used, limit } = usage;
    let whose = match caller.as_str() {
        "" => scope(instance_id).to_owned(),
        caller => format!("the caller {caller} in {}", scope(instance_id)),
    };
    let effect = if kind == "renewed" { "be renewed" } else { "revoke themselves" };
    let text = format!(
        "{whose} uses {used} of {limit} records of {kind} tokens; at the limit, further tokens \
         cannot {effect}"
    );
    let remedy = Remedy::from("shorten the login role's --ttl, or have its clients reuse tokens")
        .see("runbook.md", "token-records-high");
    warning("token-records-high", text, remedy)
        .with_instances(Some(instance_id).filter(|id| !id.is_empty()))
}
