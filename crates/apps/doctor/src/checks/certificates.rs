//! The finding about a certificate that expires soon.

use twinkeep_cli_base::ui::output::time;

use super::{Certificate, DAY_S, Finding, warning};

pub(super) fn certificate(
    certificate: &Certificate,
    node: Option<u64>,
    now_unix: u64,
) -> Option<Finding> {
    let Certificate { whose, not_after_unix, notice_days, hint, instance } = certificate;
    let left = not_after_unix.saturating_sub(now_unix);
    if left >= notice_days * DAY_S {
        return None;
    }
    let of = node.map(|id| format!(" of node {id}")).unwrap_or_default();
    let end = time(not_after_unix * 1000);
    let text = match left {
        0 => format!("{whose}{of} has expired: {end}"),
        left => format!("{whose}{of} expires in {} days: {end}", left / DAY_S),
    };
    Some(warning("certificate-ends", text, hint.clone()).with_node(node).with_instances(instance))
}
