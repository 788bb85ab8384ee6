//! How to get a missing permission. An admin takes it here, and others get the command to ask for.
//!
//! Anybody can send a link to this page, so the command contains only parsed names, and the button
//! says exactly what it grants.

use twinkeep_client::v1;
use twinkeep_core::access::{Permission as P, Role};
use twinkeep_core::id::InstanceId;

use super::policies;
use crate::need::{ANY_INSTANCE, Need, role_name};
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done};
use crate::view::{Action, Block, Card, Field, Form, Kind, Page, Tone};

/// The least access that includes a permission.
#[derive(Clone, Copy)]
enum Access {
    Role(Role),
    Template(&'static str),
}

impl Access {
    fn least(need: &Need) -> Self {
        match (need.roles().next(), need.permission) {
            (Some(role), _) => Self::Role(role),
            (None, P::GetSecretValue) => Self::Template("secret-reader"),
            (None, _) => Self::Template("secret-admin"),
        }
    }

    fn name(self) -> String {
        match self {
            Self::Role(role) => role_name(role),
            Self::Template(name) => name.to_owned(),
        }
    }

    fn command(self, caller: &str, instance: &str) -> String {
        let name = self.name();
        let command = match self {
            Self::Role(_) => format!("twinkeep access grant {caller} --role {name}"),
            Self::Template(_) => format!(
                "twinkeep access put-policy --caller {caller} --name {name} --template {name}"
            ),
        };
        match instance {
            "" => format!("{command} --cluster-wide"),
            _ => format!("{command} --instance {instance}"),
        }
    }

    async fn take(self, r: &Request<'_>, instance_id: String) -> Result<()> {
        let caller = r.identity.caller.clone();
        if let Self::Role(role) = self {
            let grants = vec![v1::Grant { role: role as i32, instance_id, ..Default::default() }];
            let request = v1::GrantRolesRequest { caller, grants, ..Default::default() };
            r.client.grant_roles(request).await?;
            return Ok(());
        }
        let target =
            v1::PolicyTarget { caller, name: self.name(), instance_id, ..Default::default() };
        if policies::document(r, &target).await?.is_some() {
            return Err(Problem::field("", t!("get-policy-exists", name = target.name)));
        }
        let (target, template) = (Some(target), self.name());
        r.client
            .put_policy(v1::PutPolicyRequest { target, template, ..Default::default() })
            .await?;
        Ok(())
    }
}

/// Returns the id of the instance to get access to: empty for the cluster, and `None` if unknown.
fn scope(r: &Request<'_>, directory: &Directory, need: &Need) -> Option<String> {
    let is_for_cluster = !need.permission.class().has_resource()
        && (r.may(P::GrantRoles, On::Cluster) || directory.0.is_empty());
    let id = match need.scope.as_str() {
        "" => return Some(String::new()),
        ANY_INSTANCE if is_for_cluster => return Some(String::new()),
        ANY_INSTANCE => directory.selected(r).instance_id,
        given => {
            let named = directory.0.iter().find(|one| one.name == given);
            named.map_or(given, |one| &one.instance_id).to_owned()
        }
    };
    id.parse::<InstanceId>().is_ok().then_some(id)
}

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    let need = Need {
        permission: r.query.raw("permission").parse().map_err(|_| Problem::no_page())?,
        scope: r.query.text("scope"),
        next: r.query.next_page("./").to_owned(),
    };
    let directory = Directory::load(r).await.unwrap_or(Directory(Vec::new()));
    let (access, scope) = (Access::least(&need), scope(r, &directory, &need));
    let instance = scope.as_deref().map_or("INSTANCE", |id| directory.name(id));
    let on = scope.as_deref().map_or(On::Cluster, On::Instance);
    let is_sealed = r.identity.sealed() && need.permission == P::Unseal;
    let summary = format!("{} {}", need.message(), if is_sealed { t!("get-sealed") } else { "" });

    if let Some(id) = scope.as_deref().filter(|_| r.may(P::GrantRoles, on)) {
        let button = match id {
            "" => t!("get-on-cluster", access = access.name()),
            _ => t!("get-on-instance", access = access.name(), instance = instance),
        };
        let action = async {
            // Another tab may have changed the selected instance since the button was shown.
            if r.form.raw("scope") != id {
                return Err(Problem::field("", t!("get-changed")));
            }
            access.take(r, id.to_owned()).await?;
            done(&need.next, t!("get-granted", access = access.name()))
        };
        let form = Form::new(&button, summary, &Action::link(t!("overview"), "./"));
        let shown = Field::new(Kind::Hidden, "scope", "").value(id);
        return form.titled(t!("get-access")).with([shown]).run(r, action).await;
    }
    let note = match r.query.has("retry") {
        true if r.may(need.permission, on) => {
            return done(&need.next, t!("get-granted", access = need.permission.as_str()));
        }
        true => Block::Note(Tone::Warn, t!("get-not-yet").into(), t!("get-ask").into()),
        false => Block::note(Tone::Info, t!("get-ask")),
    };
    let blocks = [
        note,
        Block::Code(t!("get-command"), access.command(&r.identity.caller, instance)),
        Block::Actions(vec![Action::link(t!("get-retry"), need.href() + "&retry=1")]),
    ];
    let cards = vec![Card::new("", blocks).narrow()];
    Ok(Page { cards, ..Page::new(t!("get-access"), summary) }.into())
}
