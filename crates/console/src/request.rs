//! What a page gets and returns.

use twinkeep_client::{Builder, Client, v1};
use twinkeep_core::access::{Permission, Role};

use crate::Clusters;
use crate::input::Input;
use crate::problem::{Problem, Result};
use crate::view::{Action, Block, Page, Tone, time, url};

/// A request of a signed-in user.
pub(crate) struct Request<'a> {
    pub(crate) client: &'a Client,
    pub(crate) identity: &'a v1::GetCallerIdentityResponse,
    pub(crate) clusters: &'a dyn Clusters,
    pub(crate) csrf: &'a str,
    /// The id or name that the session last had in a query.
    pub(crate) last_instance: String,
    pub(crate) query: Input,
    /// Empty unless `is_post`.
    pub(crate) form: Input,
    pub(crate) is_post: bool,
    /// Describes another client with the same credential.
    pub(crate) builder: &'a (dyn Fn() -> Result<Builder> + Sync),
}

pub(crate) enum Reply {
    Page(Box<Page>),
    /// An action succeeded: go to this page and show the notice there.
    Done(String, Box<Block>),
    File {
        name: String,
        media_type: &'static str,
        content: Vec<u8>,
    },
}

impl From<Page> for Reply {
    fn from(page: Page) -> Self {
        Self::Page(Box::new(page))
    }
}

pub(crate) fn done(next: &str, message: impl Into<String>) -> Result<Reply> {
    Ok(Reply::Done(next.to_owned(), Box::new(Block::note(Tone::Good, message))))
}

/// Reports a change of a tag, alias or secret. Older nodes report no pending zones for those.
pub(crate) fn changed(next: &str, message: &str, pending: &[v1::PendingZone]) -> Result<Reply> {
    revoked(next, message, pending.is_empty(), pending)
}

/// Reports a change that takes access away, and where it is not enforced yet.
pub(crate) fn revoked(
    next: &str,
    message: &str,
    is_everywhere: bool,
    pending: &[v1::PendingZone],
) -> Result<Reply> {
    if is_everywhere {
        return done(next, message);
    }
    let zone =
        |one: &v1::PendingZone| t!("pending-zone", zone = one.zone, time = time(one.until_unix_ms));
    let zones: Vec<_> = pending.iter().map(zone).collect();
    let text = format!("{message} {} {}", t!("pending-nodes"), zones.join(" "));
    Ok(Reply::Done(next.to_owned(), Box::new(Block::note(Tone::Warn, text))))
}

/// What an action applies to, by id.
#[derive(Clone, Copy)]
pub(crate) enum On<'a> {
    Cluster,
    Instance(&'a str),
    Key(&'a v1::Key),
    /// Whichever resource the user picks.
    Any,
}

impl Request<'_> {
    /// Tells whether a role or policy may allow an action. It only greys out controls: the nodes decide each call.
    pub(crate) fn may(&self, permission: Permission, on: On<'_>) -> bool {
        let covers = |grant: &&v1::Grant| match on {
            _ if grant.instance_id.is_empty() && grant.key_id.is_empty() => true,
            On::Cluster => false,
            On::Instance(id) => grant.instance_id == id,
            On::Key(key) => grant.instance_id == key.instance_id || grant.key_id == key.key_id,
            On::Any => true,
        };
        let permits = |grant: &v1::Grant| {
            Role::ALL.iter().any(|role| *role as i32 == grant.role && role.permits(permission))
        };
        self.identity.grants.iter().filter(covers).any(permits)
            || self.identity.policy_permissions.iter().any(|name| name == permission.as_str())
    }

    /// Says which permission is missing, and how to get it.
    pub(crate) fn require(&self, permission: Permission, on: On<'_>) -> Result<()> {
        if self.may(permission, on) {
            return Ok(());
        }
        let roles = Role::ALL.iter().filter(|role| role.permits(permission));
        let roles: Vec<_> =
            roles.map(|role| role.as_str().to_uppercase().replace('-', "_")).collect();
        let roles = roles.join(&format!(" {} ", t!("needs-or")));
        let permission = permission.to_string();
        let message = match on {
            _ if roles.is_empty() => t!("needs-policy", permission = permission),
            On::Cluster => t!("needs-cluster-role", permission = permission, roles = roles),
            _ => t!("needs-role", permission = permission, roles = roles),
        };
        Err(Problem::new(http::StatusCode::FORBIDDEN, message))
    }

    pub(crate) fn action(
        &self,
        label: &str,
        href: impl Into<String>,
        permission: Permission,
        on: On<'_>,
    ) -> Action {
        Action {
            needs: self.require(permission, on).err().map(|problem| problem.message),
            ..Action::link(label, href)
        }
    }

    /// Makes an action a POST of its own, without a form to fill in.
    pub(crate) fn at_once(&self, action: Action) -> Action {
        Action { post: Some(self.csrf.to_owned()), ..action }
    }

    /// Returns a link that keeps these fields of the query.
    pub(crate) fn link(&self, path: &str, kept: &[&str], added: &[(&str, &str)]) -> String {
        let kept = kept.iter().map(|name| (*name, self.query.raw(name)));
        url(path, &kept.chain(added.iter().copied()).collect::<Vec<_>>())
    }

    /// Returns the links below a list whose page token is the query's `page`. Most RPCs only page
    /// forward, so `trail` carries the latest of the earlier tokens, each after a comma.
    pub(crate) fn pager(&self, path: &str, kept: &[&str], next: &str) -> Block {
        const TRAIL_BYTES_MAX: usize = 2000;
        let link =
            |page: &str, trail: &str| self.link(path, kept, &[("page", page), ("trail", trail)]);
        let longer = format!("{},{}", self.query.raw("trail"), self.query.raw("page"));
        let longer =
            &longer[longer.floor_char_boundary(longer.len().saturating_sub(TRAIL_BYTES_MAX))..];
        Block::pager([
            self.query.has("page").then(|| link("", "")),
            self.query.raw("trail").rsplit_once(',').map(|(trail, page)| link(page, trail)),
            (!next.is_empty()).then(|| link(next, longer)),
        ])
    }
}
