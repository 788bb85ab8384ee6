//! The first steps on a new cluster. Their state is read from the cluster, and stored nowhere.

use twinkeep_client::{Client, v1};
use twinkeep_core::access::Permission as P;

use crate::health::{Backup, Health};
use crate::request::{On, Request};
use crate::view::{Action, Block, Card, Tone, url};

/// Returns the checklist for a cluster's admin, until an application has access.
pub(super) async fn card(
    r: &Request<'_>,
    client: &Client,
    health: &Health,
    instances: &[v1::Instance],
) -> Option<Card> {
    if !health.verdict.service.writes_work || !r.may(P::CreateInstance, On::Cluster) {
        return None;
    }
    let callers = client.list_role_bindings(Default::default()).await.ok()?;
    if !instances.is_empty()
        && (callers.bindings.iter().any(is_application) || !callers.next_page_token.is_empty())
    {
        return None;
    }
    let href = |page, one: &v1::Instance| url(page, &[("instance", &one.instance_id)]);
    let todo =
        |text: &str, link: Action| Block::Remedy(Tone::Info, text.to_owned(), link.primary());
    let backup = match health.backup {
        Backup::Unscheduled => {
            let (label, page) = (t!("findings-schedule"), "operations/schedule");
            let link = r.action(label, page, P::SetSnapshotSchedule, On::Cluster);
            todo(t!("start-backup"), link.inviting())
        }
        _ => Block::note(Tone::Good, t!("start-backup-done")),
    };
    let serving = instances.iter().find(|one| one.state() == v1::InstanceState::Enabled);
    let instance = match (serving, instances.iter().find(|one| one.release_unix_ms == 0)) {
        (Some(one), _) => Block::note(Tone::Good, t!("start-instance-done", name = one.name)),
        (None, Some(one)) => todo(
            t!("start-enable"),
            Action::link(t!("findings-open", name = one.name), href("instances/view", one)),
        ),
        (None, None) => {
            todo(t!("start-instance"), Action::link(t!("instances-create"), "instances/create"))
        }
    };
    let application = match serving {
        Some(one) => todo(
            t!("start-application"),
            Action::link(t!("instances-application"), href("instances/application", one)),
        ),
        None => Block::note(Tone::Info, t!("start-application")),
    };
    Some(Card::new(t!("start-title"), [backup, instance, application]))
}

fn is_application(binding: &v1::RoleBinding) -> bool {
    let has = |role| binding.grants.iter().any(|grant| grant.role() == role);
    !has(v1::Role::Admin) && (binding.policy_count > 0 || has(v1::Role::KeyUser))
}
