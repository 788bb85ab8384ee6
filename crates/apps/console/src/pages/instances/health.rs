//! Whether an instance can serve now, and why not.

use twinkeep_client::v1::{self, InstanceState as State, InstanceType, when_stale};

use crate::view::{Tone, time};

pub(crate) struct Verdict {
    pub(crate) tone: Tone,
    pub(crate) label: &'static str,
    /// Empty if every node serves.
    pub(crate) reason: String,
}

impl Verdict {
    pub(crate) fn of(instance: &v1::Instance, health: Option<v1::InstanceHealth>) -> Self {
        let idle = |reason| Self { tone: Tone::Info, ..Self::down(reason) };
        match (instance.state(), health) {
            (State::Enabled, Some(health)) => Self::of_enabled(instance, health),
            (State::Enabled | State::Unspecified, _) => {
                Self { label: t!("unknown"), ..idle(t!("health-unknown")) }
            }
            (State::NotEnabled, _) => idle(t!("health-not-enabled")),
            (State::Creating, _) => {
                Self { label: t!("health-starting"), ..idle(t!("health-connecting")) }
            }
            (State::Releasing | State::Released, _) => idle(t!("health-released")),
            (State::Disabled, _) if is_external(instance) => {
                Self::down(t!("health-proxy-disconnected"))
            }
            (State::Disabled, _) => Self::down(t!("health-hsm-disconnected")),
            (State::Failed, _) => Self::down(t!("health-failed")),
            (State::Expired, _) => Self::down(t!("health-expired")),
            (State::PendingRelease, _) => {
                Self::down(&t!("health-pending-release", time = time(instance.release_unix_ms)))
            }
        }
    }

    fn of_enabled(instance: &v1::Instance, health: v1::InstanceHealth) -> Self {
        use v1::InstanceHealth as Health;
        let when_stale = instance.when_stale.and_then(|policy| policy.choice);
        let fails_closed = matches!(when_stale, Some(when_stale::Choice::FailClosed(_)));
        match health {
            Health { ready_nodes: 0, sealed: true, .. } => Self::down(t!("health-sealed")),
            Health { ready_nodes: 0, .. } => Self::down(t!("health-no-nodes")),
            Health { healthy_nodes: 0, .. } if is_external(instance) => {
                Self::down(t!("health-no-proxy"))
            }
            Health { healthy_nodes: 0, .. } => Self::down(t!("health-no-hsm")),
            Health { audit_backlog_full: true, .. } => Self::down(t!("health-backlog")),
            Health { fresh_nodes: 0, .. } if fails_closed => Self::down(t!("health-fail-closed")),
            Health { fresh_nodes: 0, .. } => Self::degraded(t!("health-grace")),
            Health { ready_nodes, nodes, .. } if ready_nodes < nodes => {
                Self::degraded(&t!("health-some-down", count = nodes - ready_nodes, total = nodes))
            }
            Health { healthy_nodes, nodes, .. } if healthy_nodes < nodes => Self::degraded(&t!(
                "health-some-backend",
                count = nodes - healthy_nodes,
                total = nodes
            )),
            Health { fresh_nodes, nodes, .. } if fresh_nodes < nodes => {
                Self::degraded(&t!("health-some-stale", count = nodes - fresh_nodes, total = nodes))
            }
            _ => Self { tone: Tone::Good, label: t!("health-serving"), reason: String::new() },
        }
    }

    fn down(reason: &str) -> Self {
        Self { tone: Tone::Bad, label: t!("health-down"), reason: reason.to_owned() }
    }

    fn degraded(reason: &str) -> Self {
        Self { tone: Tone::Warn, label: t!("health-degraded"), reason: reason.to_owned() }
    }
}

fn is_external(instance: &v1::Instance) -> bool {
    instance.r#type() == InstanceType::External
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enabled_instance_is_green_only_if_every_node_serves() {
        let mut instance = v1::Instance { state: State::Enabled.into(), ..Default::default() };
        let all = v1::InstanceHealth {
            nodes: 4,
            ready_nodes: 4,
            healthy_nodes: 4,
            fresh_nodes: 4,
            ..Default::default()
        };
        let stale = v1::InstanceHealth { fresh_nodes: 0, ..all };
        for (health, label) in [
            (Some(all), "Serving"),
            (None, "Unknown"),
            (Some(stale), "Degraded"),
            (Some(v1::InstanceHealth { fresh_nodes: 3, ..all }), "Degraded"),
            (Some(v1::InstanceHealth { healthy_nodes: 3, sealed: true, ..all }), "Degraded"),
            (Some(v1::InstanceHealth { healthy_nodes: 0, ..stale }), "Not serving"),
            (Some(v1::InstanceHealth { audit_backlog_full: true, ..all }), "Not serving"),
        ] {
            assert_eq!(Verdict::of(&instance, health).label, label, "{health:?}");
        }
        let choice = Some(when_stale::Choice::FailClosed(v1::FailClosed {}));
        instance.when_stale = Some(v1::WhenStale { choice });
        assert_eq!(Verdict::of(&instance, Some(stale)).label, "Not serving");
    }
}
