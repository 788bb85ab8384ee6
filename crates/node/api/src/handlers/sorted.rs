//! Sorted pages of ListKeys and ListSecrets.
//!
//! A page token is a direction and a position, which is encrypted if the caller may not see its
//! entry. `after` and `until` name the same gap in the list, and so do `before` and `from`.

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use twinkeep_core::id::InstanceId;
use twinkeep_core::policy::PolicyLocation;
use twinkeep_core::record::Record as _;
use twinkeep_core::secret::Secret;
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::PAGE_ROWS_MAX;
use twinkeep_pipeline::state::orders::{Listed, Sort, id_in};
use twinkeep_pipeline::state::page;
use twinkeep_pipeline::state::page::{Page, Row, Tokens};
use twinkeep_proto::v1::{self, ListOrder};

use super::list_summary::is_allowed_on_all;

/// No token that a node returns is longer.
const TOKEN_BYTES_MAX: usize = 512;

/// The order that a request asks for.
#[derive(Clone, Copy)]
pub(super) struct Sorting {
    sort: Sort,
    descends: bool,
    include_total: bool,
}

impl Sorting {
    /// Returns `None` for the default order.
    pub(super) fn of(number: i32, include_total: bool) -> Result<Option<Self>, Invalid> {
        let field = "order";
        let (sort, descends) = match ListOrder::try_from(number) {
            Ok(ListOrder::Name) => (Sort::Name, false),
            Ok(ListOrder::NameDescending) => (Sort::Name, true),
            Ok(ListOrder::Oldest) => (Sort::Created, false),
            Ok(ListOrder::Newest) => (Sort::Created, true),
            Ok(ListOrder::Unspecified) if include_total => {
                return Err(Invalid::Missing { field, hint: "include_total needs an order" });
            }
            Ok(ListOrder::Unspecified) => return Ok(None),
            Err(_) => return Err(Invalid::UnknownValue { field, number }),
        };
        Ok(Some(Self { sort, descends, include_total }))
    }
}

/// One caller's sorted list in an instance that the call is authorized for.
pub(super) struct SortedList<'a, R> {
    pub(super) call: &'a AdmittedCall,
    pub(super) tokens: &'a Tokens<'a>,
    pub(super) instance: InstanceId,
    pub(super) sorting: Sorting,
    /// The start of every secret's name.
    pub(super) prefix: &'a str,
    /// Whether the list needs the destroyed keys.
    pub(super) with_destroyed: bool,
    pub(super) takes: &'a (dyn Fn(&R) -> bool + Sync),
    /// Whether the request has a filter, so that the stored count does not apply.
    pub(super) is_filtered: bool,
}

impl<R: Listed> SortedList<'_, R> {
    /// Reads the page of a token. `bytes` is as in [`page::scan`].
    pub(super) async fn page(
        &self,
        token: &str,
        size: usize,
        bytes: fn(&R) -> usize,
    ) -> Result<(Page<R>, Option<v1::SortedPage>), CallError> {
        let (direction, at) = token.split_once(':').unwrap_or((token, ""));
        let position: String = self.tokens.read(at)?.unwrap_or_default();
        let is_valid =
            token.len() <= TOKEN_BYTES_MAX && position.starts_with(self.sorting.sort.tag());
        let (from, goes_back, opposite) = match (direction, is_valid) {
            _ if token.is_empty() => (Unbounded, false, ""),
            ("after", true) => (Excluded(&*position), false, "until"),
            ("from", true) => (Included(&*position), false, "before"),
            ("before", true) => (Excluded(&*position), true, "from"),
            ("until", true) => (Included(&*position), true, "after"),
            _ => return Err(CallError::InvalidPageToken),
        };
        let Page { mut shown, next_token: end } =
            self.scan(from, self.sorting.descends != goes_back, size, bytes, |entry| entry).await?;
        let token = |direction: &str, at: &str| {
            if at.is_empty() { String::new() } else { format!("{direction}:{at}") }
        };
        let (previous_page_token, next_token) = if goes_back {
            shown.reverse();
            (token("before", &end), token(opposite, at))
        } else {
            (token(opposite, at), token("after", &end))
        };
        let total = match self.sorting.include_total {
            false => None,
            true if at.is_empty() && end.is_empty() => Some(shown.len() as u64),
            true => self.total().await?,
        };
        Ok((Page { shown, next_token }, Some(v1::SortedPage { previous_page_token, total })))
    }

    async fn scan<T>(
        &self,
        from: Bound<&str>,
        descends: bool,
        size: usize,
        bytes: fn(&T) -> usize,
        keep: fn(R) -> T,
    ) -> Result<Page<T>, CallError> {
        let (control, sort) = (self.call.records().control(), self.sorting.sort);
        // The store has secrets in this order.
        let is_stored = R::KIND == <Secret as Listed>::KIND
            && sort == Sort::Name
            && !descends
            && !matches!(from, Included(_));
        let order = match is_stored {
            true => None,
            false => Some(
                self.call
                    .orders()
                    .current::<R>(&**control, self.instance, sort, self.with_destroyed)
                    .await?,
            ),
        };
        // By date, the prefix is a filter like any other, within the limits of a scan.
        let start = [sort.tag(), if sort == Sort::Name { self.prefix } else { "" }].concat();
        let chunk = |after: Option<String>, limit: usize| -> Result<Vec<_>, CallError> {
            let from = match &after {
                Some(at) => Excluded(at.as_str()),
                None => from,
            };
            let positions = match &order {
                Some(order) => order.walk(from, descends, &start, limit)?,
                None => self.stored_secrets(from, limit)?,
            };
            let (view, mut rows) = (control.view(), Vec::new());
            for position in positions {
                let found = R::find(&*view, self.instance, id_in(&position))?;
                let row = match found.filter(|entry| self.call.allows(entry.subject())) {
                    Some(entry)
                        if id_in(&position).starts_with(self.prefix) && (self.takes)(&entry) =>
                    {
                        Row::Shown(keep(entry))
                    }
                    Some(_) => Row::Excluded,
                    None => Row::Hidden,
                };
                rows.push((position, row));
            }
            Ok(rows)
        };
        page::scan(None, size, Some(self.tokens), bytes, chunk).await
    }

    fn stored_secrets(&self, from: Bound<&str>, limit: usize) -> Result<Vec<String>, CallError> {
        let after = match from {
            Excluded(at) => Some(id_in(at).parse().map_err(|_| CallError::InvalidPageToken)?),
            _ => None,
        };
        let view = self.call.records().control().view();
        let secrets = Secret::page(&*view, self.instance, self.prefix, after.as_ref(), limit)?;
        Ok(secrets.iter().map(|secret| secret.position(Sort::Name)).collect())
    }

    async fn total(&self) -> Result<Option<u64>, CallError> {
        if !self.is_filtered && self.sees_all().await? {
            let stored = R::stored_count(&*self.call.records().control().view(), self.instance)?;
            if stored.is_some() {
                return Ok(stored);
            }
        }
        let all = self.scan(Unbounded, false, PAGE_ROWS_MAX, |()| 0, drop).await?;
        Ok(all.next_token.is_empty().then_some(all.shown.len() as u64))
    }

    /// Tells whether it is certain that no policy hides an entry from the caller.
    async fn sees_all(&self) -> Result<bool, CallError> {
        let (call, control) = (self.call, self.call.records().control());
        if !is_allowed_on_all(call.access(), call.permission(), self.instance) {
            return Ok(false);
        }
        let prefix = [&PolicyLocation::prefix(Some(self.instance)), R::KIND.as_bytes()].concat();
        let policies = PolicyLocation::list(&*control.view(), &prefix, &[], PAGE_ROWS_MAX)?;
        if policies.len() == PAGE_ROWS_MAX {
            return Ok(false);
        }
        for PolicyLocation { target, .. } in policies {
            let id = target.to_string().split_off(R::KIND.len());
            let entry = R::find(&*control.view(), self.instance, &id)?;
            if entry.is_some_and(|entry| !call.allows(entry.subject())) {
                return Ok(false);
            }
            tokio::task::consume_budget().await;
        }
        Ok(true)
    }
}
