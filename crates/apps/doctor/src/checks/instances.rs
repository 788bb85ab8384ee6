//! Findings about instances that are near their expiry or a quota.

use twinkeep_cli_base::ui::output::time;
use twinkeep_client::v1;

use super::{Facts, Finding, note, warning};

pub(super) fn instances(facts: &Facts) -> Vec<Finding> {
    let own =
        facts.nodes.iter().filter_map(|node| node.own.as_ref()).max_by_key(|own| own.is_fresh);
    let warnings = own.iter().flat_map(|own| &own.instance_warnings);
    warnings.map(|found| instance(found, facts.now_unix).with_instances([&found.name])).collect()
}

fn instance(found: &v1::InstanceWarning, now_unix: u64) -> Finding {
    let v1::InstanceWarning { name, expires_unix_ms, quota, used, limit } = found;
    if !quota.is_empty() {
        let level = if used * 10 >= limit * 9 { warning } else { note };
        let text = format!("instance {name} uses {used} of its quota of {limit} {quota}");
        let raise = format!("raise it with `twinkeep instance upgrade {name} --{quota} N`");
        return level("quota-high", text, raise);
    }
    let end = time(*expires_unix_ms);
    let renew = format!("run `twinkeep instance renew {name} --months N`");
    if expires_unix_ms / 1000 <= now_unix {
        let text = format!("instance {name} expired at {end} and refuses calls");
        return warning("instance-expired", text, renew);
    }
    warning("instance-expires", format!("instance {name} expires at {end}"), renew)
}
