//! The keys and secrets that the user can use, for a user who cannot list them.

use std::time::{Duration, Instant};

use twinkeep_client::v1;

use super::PAGE_SIZE;
use crate::problem::Result;
use crate::request::Request;
use crate::view::{Block, Cell, row, shortened, url};

/// After this a list shows what it has found, and offers to go on.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Keys,
    Secrets,
}

impl Kind {
    /// Returns the field of the query that holds its page token. A page can show both kinds.
    const fn field(self) -> &'static str {
        match self {
            Self::Keys => "keys_page",
            Self::Secrets => "secrets_page",
        }
    }

    fn link(self, one: &v1::UsableResource) -> Cell {
        let v1::UsableResource { instance_id, id, alias, .. } = one;
        let href = match self {
            Self::Keys => url("keys/view", &[("key", id)]),
            Self::Secrets => url("secrets/view", &[("instance", instance_id), ("secret", id)]),
        };
        if alias.is_empty() { Cell::name(id, "", &href) } else { Cell::name(alias, id, &href) }
    }
}

/// Lists a page of them in all instances, with links that stay on `path`. Returns `None` if there
/// are none.
pub(super) async fn list(r: &Request<'_>, kind: Kind, path: &str) -> Result<Option<Vec<Block>>> {
    let deadline = Instant::now() + SEARCH_TIME_MAX;
    let (mut found, mut page_token) = (Vec::new(), r.query.text(kind.field()));
    let is_first = page_token.is_empty();
    loop {
        let request = v1::ListUsableResourcesRequest {
            secrets: kind == Kind::Secrets,
            page_size: PAGE_SIZE.saturating_sub(found.len() as u32),
            page_token,
            ..Default::default()
        };
        let page = match r.client.list_usable_resources(request).await {
            // A node of the previous release does not know the call.
            Err(twinkeep_client::Error::Other { .. }) => return Ok(None),
            page => page?,
        };
        found.extend(page.resources);
        page_token = page.next_page_token;
        if page_token.is_empty() || found.len() >= PAGE_SIZE as usize || Instant::now() > deadline {
            break;
        }
    }
    if found.is_empty() && page_token.is_empty() && is_first {
        return Ok(None);
    }
    let line = |one: &v1::UsableResource| {
        row![kind.link(one), &one.instance_name, shortened(&one.description)]
    };
    let name = if kind == Kind::Keys { t!("key") } else { t!("secret") };
    let table = Block::table(&[name, t!("instance"), t!("description")], found.iter().map(line));
    let next = url(path, &[(kind.field(), &page_token)]);
    let links =
        [(!is_first).then(|| path.to_owned()), None, (!page_token.is_empty()).then_some(next)];
    let table = table.or_empty(t!("list-unfinished"), t!("list-unfinished-next"));
    Ok(Some(vec![table, Block::pager(links)]))
}
