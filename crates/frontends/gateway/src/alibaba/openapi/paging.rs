//! Fills a numbered page from RPCs that have page tokens.
//!
//! A page needs the total of each instance in the list, and the position of its first row. The
//! total is read or counted once for each version of the instance's list. The position comes from
//! the page before. Reading N entries in order therefore reads O(N) rows.

use std::ops::Range;

use futures::future::BoxFuture;
use serde_json::Value;
use twinkeep_api::ListKind;
use twinkeep_core::id::InstanceId;
use twinkeep_pipeline::Principal;
use twinkeep_proto::v1;

use super::cursors::{Cursor, KnownList};
use super::error::{Code, Error};
use super::listing::{Page, RPC_PAGE_SIZE, Selection};
use super::session::Session;

/// The entries of an RPC's page, and its token.
type Fetched<T> = Result<(Vec<T>, String), Error>;

/// An entry of a list.
pub(super) trait Entry: Sized + Send {
    const KIND: ListKind;

    /// Calls the list's RPC with an instance, a page token and a page size.
    fn fetch<'a>(
        session: &'a Session<'a>,
        request: (String, String, u32),
    ) -> BoxFuture<'a, Fetched<Self>>;

    fn instance_id(&self) -> &str;

    /// Returns its id, which the RPC accepts as the token of the page after it.
    fn token(&self) -> &str;
}

macro_rules! entries {
    ($(
        $entry:ident $kind:ident $id:ident: $request:ident { $($instance:ident)? } $list:ident;
    )*) => {$(
        impl Entry for v1::$entry {
            const KIND: ListKind = ListKind::$kind;

            fn fetch<'a>(
                session: &'a Session<'a>,
                request: (String, String, u32),
            ) -> BoxFuture<'a, Fetched<Self>> {
                Box::pin(async move {
                    let page = rpc!(session, $request {
                        $($instance: request.0,)?
                        page_token: request.1,
                        page_size: request.2,
                    })?;
                    Ok((page.$list, page.next_page_token))
                })
            }

            fn instance_id(&self) -> &str {
                &self.instance_id
            }

            fn token(&self) -> &str {
                &self.$id
            }
        }
    )*};
}

entries! {
    Key Keys key_id: ListKeysRequest { instance_id } keys;
    Alias Aliases alias: ListAliasesRequest { instance_id } aliases;
    Secret Secrets name: ListSecretsRequest { instance_id } secrets;
    Instance Instances instance_id: ListInstancesRequest {} instances;
}

/// Adds the rows of a list to a page. `rows` returns those of one entry: exactly one, unless the
/// selection has a filter.
pub(super) async fn fill<T: Entry>(
    session: &Session<'_>,
    page: &mut Page,
    selection: Selection,
    rows: impl Fn(&T) -> Vec<Value>,
) -> Result<(), Error> {
    let peer = session.client.peer();
    let Principal::AccessKey(signed) = &peer.principal else {
        return Err(Code::INTERNAL.with("the request has no AccessKey"));
    };
    // Policies may depend on the source address.
    let source = peer.remote.map(|address| address.ip());
    let description = format!("{:?}", (T::KIND, &selection.filter, source, peer.instance));
    let now_ms = session.client.operations().directory().unix_ms();
    let known = session.cursors.list(signed.caller(), &description, now_ms);
    let instances = match T::KIND {
        ListKind::Instances => [InstanceId::CLUSTER.to_string()].into(),
        _ => session.scope(selection.instances, &known).await?,
    };
    let is_filtered = selection.filter.is_some();
    let (mut denial, mut unread, mut is_allowed) = (None, None, false);
    for instance in instances.iter() {
        let reader = Reader { session, instance, known: &known, is_filtered, rows: &rows };
        match reader.part::<T>(page.window()).await {
            Ok((total, shown)) => {
                is_allowed |= shown.is_some();
                unread = Some(instance);
                page.extend(total, shown.unwrap_or_default());
            }
            Err(error) if error.code == Code::DENIED => denial = Some(error),
            Err(error) => return Err(error),
        }
    }
    match unread {
        _ if is_allowed => Ok(()),
        // The totals alone are neither authorized by the RPC nor audited.
        Some(instance) => T::fetch(session, (instance.clone(), String::new(), 1)).await.map(drop),
        None => denial.map_or(Ok(()), Err),
    }
}

/// Reads the part of a list that is in one instance.
struct Reader<'a, F> {
    session: &'a Session<'a>,
    /// As the RPC takes it.
    instance: &'a str,
    known: &'a KnownList,
    is_filtered: bool,
    rows: &'a F,
}

impl<F> Reader<'_, F> {
    /// Returns the number of rows, and those in `window`; `None` if no RPC was needed.
    async fn part<T: Entry>(
        &self,
        window: Range<usize>,
    ) -> Result<(usize, Option<Vec<Value>>), Error>
    where
        F: Fn(&T) -> Vec<Value>,
    {
        let client = &self.session.client;
        let (directory, id) = (client.operations().directory(), self.instance_id::<T>().await?);
        let version = id.and_then(|id| directory.list_version(client.peer(), T::KIND, id));
        // An instance's status changes with time, which no version reflects.
        let version = version.filter(|_| !(self.is_filtered && T::KIND == ListKind::Instances));
        let (Some(id), Some(version)) = (id, version) else {
            let mut cursor = Cursor::first(InstanceId::CLUSTER, 0);
            let (total, shown) = self.read::<T>(&mut cursor, &window, true).await?;
            return Ok((total, Some(shown)));
        };
        let stored = || {
            let total =
                (!self.is_filtered).then(|| directory.list_total(client.peer(), T::KIND, id));
            total.flatten().inspect(|total| self.known.set_total(id, version, *total))
        };
        let Some(total) = self.known.total(id, version).or_else(stored) else {
            let mut cursor = Cursor::first(id, version);
            let (total, shown) = self.read::<T>(&mut cursor, &window, true).await?;
            self.known.set_total(id, version, total);
            if !shown.is_empty() {
                self.known.add(cursor);
            }
            return Ok((total, Some(shown)));
        };
        let window = window.start..window.end.min(total);
        if window.is_empty() {
            return Ok((total, None));
        }
        let nearest = self.known.nearest(id, version, window.start);
        Ok((total, Some(self.resume::<T>(nearest, &window).await?)))
    }

    /// Returns the rows in a window that ends within the list.
    async fn resume<T: Entry>(
        &self,
        mut nearest: Cursor,
        window: &Range<usize>,
    ) -> Result<Vec<Value>, Error>
    where
        F: Fn(&T) -> Vec<Value>,
    {
        // After a change, counting the rows before the page again would make a long list under
        // steady writes quadratic. It continues after the previous page instead, unless that leaves
        // the page shorter than the total promises.
        let is_far = window.start - nearest.rows >= RPC_PAGE_SIZE as usize;
        if let Some(mut previous) = self.known.latest()
            && is_far
            && (previous.instance, previous.rows) == (nearest.instance, window.start)
        {
            let (_, shown) = self.read::<T>(&mut previous, window, false).await?;
            if shown.len() == window.len() {
                self.known.add(previous);
                return Ok(shown);
            }
        }
        let (_, shown) = self.read::<T>(&mut nearest, window, false).await?;
        self.known.add(nearest);
        Ok(shown)
    }

    /// Reads from a cursor to the end of the window or of the list, and moves the cursor to the
    /// window's end. Returns the number of rows up to where it stopped, and those in the window.
    async fn read<T: Entry>(
        &self,
        cursor: &mut Cursor,
        window: &Range<usize>,
        to_end: bool,
    ) -> Result<(usize, Vec<Value>), Error>
    where
        F: Fn(&T) -> Vec<Value>,
    {
        let (mut count, mut token, mut shown) = (cursor.rows, cursor.token.clone(), Vec::new());
        let needed = if to_end { usize::MAX } else { window.end - count };
        let mut size = needed.min(RPC_PAGE_SIZE as usize) as u32;
        loop {
            let (entries, next) =
                T::fetch(self.session, (self.instance.to_owned(), token, size)).await?;
            for entry in entries {
                for row in (self.rows)(&entry) {
                    shown.extend(window.contains(&count).then_some(row));
                    count += 1;
                }
                if count <= window.end {
                    (cursor.rows, cursor.token) = (count, entry.token().to_owned());
                }
            }
            if next.is_empty() || (!to_end && count >= window.end) {
                return Ok((count, shown));
            }
            // A filter may leave few rows of many entries.
            (token, size) = (next, RPC_PAGE_SIZE.min(2 * size));
        }
    }

    /// Returns the instance's id. If the RPC chooses the instance, its first entry tells which.
    async fn instance_id<T: Entry>(&self) -> Result<Option<InstanceId>, Error> {
        match (self.instance, self.session.client.peer().instance) {
            ("", Some(endpoint)) => Ok(Some(endpoint)),
            ("", None) => {
                let (entries, _) =
                    T::fetch(self.session, (String::new(), String::new(), 1)).await?;
                Ok(entries.first().and_then(|entry| entry.instance_id().parse().ok()))
            }
            (named, _) => Ok(named.parse().ok()),
        }
    }
}
