//! What a page gets and returns.

use twinkeep_client::{Builder, Client, v1};
use twinkeep_core::access::{Permission, Role};

use crate::Clusters;
use crate::input::Input;
use crate::need::{ANY_INSTANCE, Need};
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
    /// The path and query, relative to the context.
    pub(crate) here: &'a str,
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

/// Reports a change of a tag, alias or secret, and the zones that may not have it yet.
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
    /// Tells whether a role or policy may allow an action. It only greys out controls: the nodes
    /// decide each call.
    pub(crate) fn may(&self, permission: Permission, on: On<'_>) -> bool {
        let covers = |grant: &&v1::Grant| match on {
            _ if grant.instance_id.is_empty() && grant.key_id.is_empty() => true,
            On::Cluster => false,
            On::Instance(id) => !id.is_empty() && grant.instance_id == id,
            On::Key(key) => grant.instance_id == key.instance_id || grant.key_id == key.key_id,
            On::Any => true,
        };
        let permits = |grant: &v1::Grant| {
            Role::ALL.iter().any(|role| *role as i32 == grant.role && role.permits(permission))
        };
        self.identity.grants.iter().filter(covers).any(permits)
            || self.identity.policy_permissions.iter().any(|name| name == permission.as_str())
    }

    fn need(&self, permission: Permission, on: On<'_>, next: &str) -> Option<Need> {
        let scope = match on {
            _ if self.may(permission, on) => return None,
            On::Cluster => "",
            On::Any | On::Instance("") => ANY_INSTANCE,
            On::Instance(id) => id,
            On::Key(key) => &key.instance_id,
        };
        Some(Need { permission, scope: scope.to_owned(), next: next.to_owned() })
    }

    /// Says which permission is missing, and how to get it.
    pub(crate) fn require(&self, permission: Permission, on: On<'_>) -> Result<()> {
        let Some(need) = self.need(permission, on, self.here) else { return Ok(()) };
        let problem = Problem::new(http::StatusCode::FORBIDDEN, need.message());
        Err(Problem { need: Some(Box::new(need)), ..problem })
    }

    /// Adds this page and its instance to a node's refusal, which names only the permission.
    pub(crate) fn located(&self, mut problem: Problem) -> Problem {
        if let Some(need) = problem.need.as_mut().filter(|need| need.next.is_empty()) {
            self.here.clone_into(&mut need.next);
            let is_in_instance =
                need.scope == ANY_INSTANCE || need.permission == Permission::DescribeInstance;
            if is_in_instance && self.query.has("instance") {
                need.scope = self.query.text("instance");
            }
        }
        problem
    }

    /// Returns the same user's GET request with another query, to show a part of another page.
    pub(crate) fn with_query(&self, fields: &[(&str, &str)]) -> Result<Self> {
        Ok(Self {
            query: Input::parse(url("", fields).trim_start_matches('?').as_bytes())?,
            last_instance: self.last_instance.clone(),
            form: Input::default(),
            is_post: false,
            ..*self
        })
    }

    /// Returns a link to `href`, or for a user without the permission to the page that gets it.
    pub(crate) fn action(
        &self,
        label: &str,
        href: impl Into<String>,
        permission: Permission,
        on: On<'_>,
    ) -> Action {
        let link = Action::link(label, href);
        Action { needs: self.need(permission, on, &link.href), ..link }
    }

    /// Makes an action a POST of its own, without a form to fill in.
    pub(crate) fn at_once(&self, action: Action) -> Action {
        let needs = action.needs.map(|need| Need { next: self.here.to_owned(), ..need });
        Action { post: Some(self.csrf.to_owned()), needs, ..action }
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
