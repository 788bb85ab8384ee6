//! Sorted lists of keys and secrets, in one instance or in all.

use std::time::{Duration, Instant};

use http::StatusCode;
use parking_lot::Mutex;
use twinkeep_client::v1::{self, ListOrder};
use twinkeep_core::access::Permission;

use super::PAGE_SIZE;
use super::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Request};
use crate::view::{Action, Block, Cell, Choice, Field, Tone};

/// After this a search shows what it has found, and offers to go on.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);
/// The query's `instance` for all instances.
pub(super) const ALL: &str = "*";

/// The fields that ListKeys and ListSecrets have in common.
pub(super) struct Wanted {
    pub(super) instance_id: String,
    pub(super) order: i32,
    pub(super) page_size: u32,
    pub(super) page_token: String,
    pub(super) include_total: bool,
}

/// Entries, and the `next_page_token` and `sorted` of their response.
pub(super) struct Found<T> {
    pub(super) entries: Vec<T>,
    pub(super) next: String,
    pub(super) sorted: Option<v1::SortedPage>,
}

impl<T> Found<T> {
    pub(super) fn complete(entries: Vec<T>) -> Self {
        let sorted = v1::SortedPage { total: Some(entries.len() as u64), ..Default::default() };
        Self { entries, next: String::new(), sorted: Some(sorted) }
    }

    fn previous(&self) -> &str {
        self.sorted.as_ref().map_or("", |sorted| &sorted.previous_page_token)
    }
}

pub(super) struct Listing<'a> {
    r: &'a Request<'a>,
    directory: Directory,
    /// `None` for all instances.
    pub(super) instance: Option<String>,
    order: i32,
    deadline: Instant,
    /// The instances that refused a search of all instances.
    skipped: Mutex<Vec<String>>,
}

impl<'a> Listing<'a> {
    pub(super) async fn load(r: &'a Request<'a>, default: ListOrder) -> Result<Self> {
        let directory = Directory::load(r).await?;
        let instance = (r.query.raw("instance") != ALL).then(|| directory.selected(r).instance_id);
        let order = if r.query.has("order") { r.query.variant("order")? } else { default.into() };
        Ok(Self {
            r,
            directory,
            instance,
            order,
            skipped: Mutex::default(),
            deadline: Instant::now() + SEARCH_TIME_MAX,
        })
    }

    pub(super) fn has_no_instance(&self) -> bool {
        self.instance.as_deref() == Some("") && self.r.may(Permission::ListInstances, On::Cluster)
    }

    pub(super) fn on(&self) -> On<'_> {
        self.instance.as_deref().map_or(On::Any, On::Instance)
    }

    fn instance_field(&self) -> Field {
        let instances = [Choice::new(ALL, t!("list-all-instances"))]
            .into_iter()
            .chain(self.directory.choices());
        self.directory.field(None).choices(instances).value(self.instance.as_deref().unwrap_or(ALL))
    }

    /// Returns the search bar of a user who cannot list, and looks one entry up by its name.
    pub(super) fn lookup_fields(&self, search: Field) -> Vec<Field> {
        let has_choice = self.directory.0.len() != 1;
        has_choice.then(|| self.instance_field()).into_iter().chain([search]).collect()
    }

    /// Returns the search bar's fields: the instance, the filters and the order.
    pub(super) fn fields(&self, filters: impl IntoIterator<Item = Field>) -> Vec<Field> {
        let orders = [
            (ListOrder::Newest, t!("list-newest")),
            (ListOrder::Oldest, t!("list-oldest")),
            (ListOrder::Name, t!("list-name")),
            (ListOrder::NameDescending, t!("list-name-descending")),
        ];
        let orders = orders.map(|(order, label)| Choice::new(order as i32, label));
        let order = Field::select("order", t!("list-order"), orders).value(self.order);
        [self.instance_field()].into_iter().chain(filters).chain([order]).collect()
    }

    /// Returns the query's page. `fetch` calls the RPC that needs `permission`.
    pub(super) async fn find<T, F: Future<Output = Result<Found<T>>>>(
        &self,
        permission: Permission,
        fetch: impl Fn(Wanted) -> F,
    ) -> Result<Found<T>> {
        let token = self.r.query.raw("page");
        if let Some(instance) = &self.instance {
            return self.fill(instance, token, PAGE_SIZE, &fetch).await;
        }
        // Instances follow each other by name. A token is a name and the token within that
        // instance.
        let (start, inner) = token.split_once(' ').unwrap_or_default();
        let (mut entries, mut next) = (Vec::new(), String::new());
        for v1::Instance { name, instance_id, .. } in &self.directory.0 {
            if name.as_str() < start || !self.r.may(permission, On::Instance(instance_id)) {
                continue;
            }
            let room = PAGE_SIZE.saturating_sub(entries.len() as u32);
            if room == 0 || (name != start && Instant::now() > self.deadline) {
                next = format!("{name} ");
                break;
            }
            let found = match self
                .fill(instance_id, if name == start { inner } else { "" }, room, &fetch)
                .await
            {
                Err(problem)
                    if [StatusCode::FORBIDDEN, StatusCode::NOT_FOUND].contains(&problem.status) =>
                {
                    self.skipped.lock().push(name.clone());
                    continue;
                }
                found => found?,
            };
            entries.extend(found.entries);
            if !found.next.is_empty() {
                next = format!("{name} {}", found.next);
                break;
            }
        }
        let total = (token.is_empty() && next.is_empty()).then_some(entries.len() as u64);
        Ok(Found { entries, next, sorted: Some(v1::SortedPage { total, ..Default::default() }) })
    }

    /// Joins responses until they have `size` entries: with a filter, each may be short or empty.
    async fn fill<T, F: Future<Output = Result<Found<T>>>>(
        &self,
        instance: &str,
        token: &str,
        size: u32,
        fetch: &impl Fn(Wanted) -> F,
    ) -> Result<Found<T>> {
        let wanted = |token: &str, page_size, is_first: bool| {
            let include_total = is_first && self.order != 0 && self.instance.is_some();
            Wanted {
                instance_id: instance.to_owned(),
                order: self.order,
                page_size,
                page_token: token.to_owned(),
                include_total,
            }
        };
        let (mut found, goes_back) =
            (fetch(wanted(token, size, true)).await?, self.r.query.has("back"));
        loop {
            let token = if goes_back { found.previous() } else { &found.next };
            let room = size.saturating_sub(found.entries.len() as u32);
            if room == 0 || token.is_empty() || Instant::now() > self.deadline {
                return Ok(found);
            }
            let more = fetch(wanted(token, room, false)).await?;
            if goes_back {
                found.sorted.get_or_insert_default().previous_page_token =
                    more.previous().to_owned();
                found.entries.splice(..0, more.entries);
            } else {
                found.next = more.next;
                found.entries.extend(more.entries);
            }
        }
    }

    /// Returns a table of rows with their instance's id. A list of all instances gets a column for
    /// it.
    pub(super) fn table<'i>(
        &self,
        headings: &[&'static str],
        rows: impl Iterator<Item = (&'i String, Vec<Cell>)>,
    ) -> Block {
        if self.instance.is_some() {
            return Block::table(headings, rows.map(|(_, row)| row));
        }
        let rows =
            rows.map(|(id, row)| row.into_iter().chain([self.directory.name(id).into()]).collect());
        Block::table(&[headings, &[t!("instance")]].concat(), rows)
    }

    /// Turns the headings of the name and the creation time into links that sort by them.
    fn link_headings(&self, table: &mut Block, path: &str, filters: &[&str]) {
        let Block::Table(headings, _) = table else { return };
        for heading in headings {
            let (up, down) = match heading.label {
                label if label == t!("created") => (ListOrder::Oldest, ListOrder::Newest),
                label if [t!("key"), t!("secret")].contains(&label) => {
                    (ListOrder::Name, ListOrder::NameDescending)
                }
                _ => continue,
            };
            let (order, next) = match self.order {
                now if now == up as i32 => ("ascending", down),
                now if now == down as i32 => ("descending", up),
                _ => ("", up),
            };
            let (instance, next) =
                (self.instance.as_deref().unwrap_or(ALL), (next as i32).to_string());
            heading.href = self.r.link(path, filters, &[("instance", instance), ("order", &next)]);
            heading.order = order;
        }
    }

    /// Puts a table between its total and its page links. `empty` replaces a list without entries.
    pub(super) fn blocks<T>(
        &self,
        (path, filters): (&str, &[&str]),
        found: &Found<T>,
        (mut table, empty): (Block, Block),
        actions: Vec<Action>,
    ) -> Vec<Block> {
        let (r, previous, count) = (self.r, found.previous(), found.entries.len());
        self.link_headings(&mut table, path, filters);
        let is_whole = !r.query.has("page") && found.next.is_empty();
        let total = match found
            .sorted
            .as_ref()
            .and_then(|sorted| sorted.total)
            .or(is_whole.then_some(count as u64))
        {
            Some(total) => t!("list-total", count = count, total = total),
            None => t!("list-shown", count = count),
        };
        let mut blocks = match count {
            1.. => vec![Block::Toolbar(total, actions), table],
            _ if !found.next.is_empty() => {
                vec![Block::empty(t!("list-unfinished"), t!("list-unfinished-next"))]
            }
            _ if is_whole && !filters.iter().any(|name| r.query.has(name)) => vec![empty],
            _ => vec![Block::empty(t!("list-no-match"), t!("list-no-match-next"))],
        };
        let skipped = self.skipped.lock().join(", ");
        if !skipped.is_empty() {
            blocks.insert(0, Block::note(Tone::Warn, t!("list-skipped", names = skipped)));
        }
        let kept = [filters, &["order"]].concat();
        let Some(instance) = &self.instance else {
            blocks.push(r.pager(path, &[&kept[..], &["instance"]].concat(), &found.next));
            return blocks;
        };
        let link = |page, back| {
            r.link(path, &kept, &[("instance", instance), ("page", page), ("back", back)])
        };
        blocks.push(Block::pager([
            (!previous.is_empty()).then(|| link("", "")),
            (!previous.is_empty()).then(|| link(previous, "1")),
            (!found.next.is_empty()).then(|| link(&found.next, "")),
        ]));
        blocks
    }
}
