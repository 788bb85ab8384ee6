//! `twinkeep access revoke`.

use std::time::Instant;

use twinkeep_client::{Client, Error, v1};

use super::bindings::{Binding, Bindings, Grant, Revoked};
use super::{GrantScope, own_allows};
use crate::context::Context;
use crate::service::{instance_names, lookup};
use crate::ui::effect::Effect;
use crate::ui::names::Named;
use crate::ui::output::show;

/// The roles to revoke, their caller and their scope.
#[derive(Debug, clap::Args)]
pub(crate) struct Revoke {
    /// The caller's name, or group:ISSUER:NAME.
    caller: String,
    /// ADMIN, OPERATOR, UNSEALER, KEY_ADMIN, KEY_USER or AUDITOR. Can be repeated.
    #[arg(long = "role", value_parser = v1::Role::parse, required_unless_present = "all")]
    roles: Vec<v1::Role>,
    #[command(flatten)]
    scope: GrantScope,
    /// Revoke the roles in every scope. Without --role, revoke every role and every Allow in the
    /// caller's policies, and fail while another policy allows it. Requires a cluster-wide admin.
    #[arg(long, conflicts_with_all = ["instance", "cluster_wide", "key"])]
    all: bool,
}

impl Revoke {
    pub(super) async fn run(self, context: &Context, client: &Client) -> anyhow::Result<()> {
        let (before, grants) = match self.all {
            true => {
                let held = held(client, &self.caller).await?;
                let mut grants: Vec<_> =
                    held.grants.iter().filter(|grant| self.names(grant.role)).cloned().collect();
                if grants.is_empty() {
                    // Takes nothing, and returns the binding as the leader has it.
                    grants.push(v1::Grant {
                        role: self.roles.first().copied().unwrap_or(v1::Role::KeyUser).into(),
                        ..Default::default()
                    });
                }
                (Some(held), grants)
            }
            // An administrator of one instance cannot list bindings.
            false => (
                held(client, &self.caller).await.ok(),
                self.scope.grants(client, &self.roles).await?,
            ),
        };
        let ends_all_access = self.all && self.roles.is_empty();
        if before.as_ref().is_some_and(|held| held.revision == 0) {
            if ends_all_access {
                own_allows::check_assumes_no_role(client, &self.caller).await?;
            }
            let text = format!(
                "{} has never had a role; check the name with `twinkeep access list`",
                self.caller
            );
            return Err(Error::Precondition(text.into()).into());
        }
        let before = before.as_ref().map(Binding::of);
        let request = v1::RevokeRolesRequest {
            caller: self.caller.clone(),
            grants: grants.clone(),
            ..Default::default()
        };
        // Together, so that each removal is stored while the others wait for a lost node.
        let (response, reach) = tokio::join!(client.revoke_roles(request), async {
            match ends_all_access {
                true => own_allows::remove(client, &self.caller).await,
                false => Ok(None),
            }
        });
        let (reach, mut response) = (reach?, response?);
        let mut policy_count = before.as_ref().and_then(|before| before.policy_count);
        let lost_allows = reach.is_some();
        if let Some(reach) = reach.filter(|_| response.effective_everywhere) {
            (response.effective_everywhere, response.pending_in) = reach;
        }
        if ends_all_access {
            policy_count = Binding::of(&held(client, &self.caller).await?).policy_count;
        }
        instance_names::load(client, context.format()).await;
        let left = response.binding.iter().flat_map(|binding| &binding.grants);
        let left: Vec<_> = left.filter(|grant| self.names(grant.role)).map(Grant::of).collect();
        if let Some(count) = policy_count.filter(|_| ends_all_access) {
            own_allows::check_none_left(client, &self.caller, count).await?;
        }
        if ends_all_access {
            own_allows::check_assumes_no_role(client, &self.caller).await?;
        }
        let after =
            response.binding.as_ref().map(|after| Binding { policy_count, ..Binding::of(after) });
        let taken =
            before.as_ref().zip(after.as_ref()).and_then(|(before, after)| before.lost(after));
        let revoked = Some(Revoked {
            taken: if lost_allows { Some(true) } else { taken },
            effect: Effect::of(response.effective_everywhere, response.pending_in),
        });
        let durability = Some(v1::Durability::name(response.durability));
        show(
            context.format(),
            &Bindings { bindings: after.into_iter().collect(), durability, revoked },
        )?;
        if policy_count.is_some() && !ends_all_access {
            eprintln!(
                "twinkeep: policies may still allow {} access; see `twinkeep access list-policies`",
                self.caller
            );
        }
        // Only the node can tell an instance's admin that the caller lacked this role.
        if before.is_none() && left.is_empty() {
            response.warnings.iter().for_each(|text| eprintln!("twinkeep: warning: {text}"));
        }
        self.check(before.as_ref(), &grants, &left)?;
        self.check_not_covered(client, &grants, &left).await
    }

    /// Fails if a wider grant still gives a revoked role in the named scope.
    async fn check_not_covered(
        &self,
        client: &Client,
        asked: &[v1::Grant],
        left: &[Grant],
    ) -> anyhow::Result<()> {
        let key_id = asked.first().map(|grant| grant.key_id.clone()).unwrap_or_default();
        let mut instance = None;
        if !key_id.is_empty() && !left.is_empty() {
            let request = v1::DescribeKeyRequest { key_id, ..Default::default() };
            instance = client.describe_key(request).await?.key.map(|key| key.instance_id);
        }
        let covers = |kept: &&Grant| {
            kept.key_id.is_empty()
                && (kept.instance_id.is_empty() || Some(&kept.instance_id) == instance.as_ref())
        };
        let Some(kept) = left.iter().find(covers) else { return Ok(()) };
        let text = format!(
            "{} keeps this access through {}; revoke that grant too, or pass --all",
            self.caller,
            kept.describe()
        );
        Err(Error::Precondition(text.into()).into())
    }

    fn names(&self, role: i32) -> bool {
        self.roles.is_empty() || self.roles.iter().any(|named| i32::from(*named) == role)
    }

    /// Fails if the caller keeps a role because it was revoked in the wrong scope. `left` are its
    /// grants of the named roles.
    fn check(
        &self,
        before: Option<&Binding>,
        asked: &[v1::Grant],
        left: &[Grant],
    ) -> anyhow::Result<()> {
        let caller = &self.caller;
        let kept = left.iter().map(Grant::describe).collect::<Vec<_>>().join(", ");
        if self.all && !left.is_empty() {
            return Err(Error::Aborted(
                format!("{caller} was granted {kept} concurrently; run the command again").into(),
            )
            .into());
        }
        let is_wrong_scope = |grant: &Grant| {
            let mut same_role = left.iter().filter(|kept| kept.role == grant.role);
            match before {
                Some(before) => !before.grants.contains(grant) && same_role.next().is_some(),
                // What was held is unknown. A key was named where the grant is on an instance, or
                // the other way round.
                None => same_role.any(|kept| kept.key_id.is_empty() != grant.key_id.is_empty()),
            }
        };
        if let Some(grant) = asked.iter().map(Grant::of).find(is_wrong_scope) {
            let text = format!(
                "{caller} does not have {}, but still has {kept}; name that scope with --key, \
                 --instance or --cluster-wide, or pass --all",
                grant.describe()
            );
            return Err(Error::Precondition(text.into()).into());
        }
        if !left.is_empty() {
            eprintln!("twinkeep: {caller} still has {kept}");
        } else if let Some(missing) =
            before.filter(|_| !self.all).and_then(|before| before.missing(asked))
        {
            eprintln!("twinkeep: {missing}");
        }
        Ok(())
    }
}

/// Returns what a caller holds, as far as the node that is asked knows. It waits briefly for a
/// first grant that another node has acknowledged.
async fn held(client: &Client, caller: &str) -> anyhow::Result<v1::RoleBinding> {
    let request = v1::ListRoleBindingsRequest { caller: caller.to_owned(), ..Default::default() };
    let began = Instant::now();
    loop {
        if let Some(found) = client.list_role_bindings(request.clone()).await?.bindings.pop() {
            return Ok(found);
        }
        if began.elapsed() >= lookup::REPLICATION_WAIT_MAX {
            return Ok(v1::RoleBinding { caller: request.caller, ..Default::default() });
        }
        tokio::time::sleep(lookup::POLL_INTERVAL).await;
    }
}
