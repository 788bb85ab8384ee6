//! The flags that sort and shorten lists of keys and secrets.

use std::num::NonZeroUsize;

use twinkeep_client::v1::ListOrder;

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Sort {
    Name,
    NameDescending,
    Oldest,
    Newest,
}

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Listing {
    /// Sort by name or by creation time.
    #[arg(long, value_name = "ORDER", ignore_case = true)]
    sort: Option<Sort>,
    /// Show only the first N.
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroUsize>,
}

impl Listing {
    /// Returns the request's `order`.
    pub(crate) fn order(self) -> i32 {
        i32::from(match self.sort {
            None => ListOrder::Unspecified,
            Some(Sort::Name) => ListOrder::Name,
            Some(Sort::NameDescending) => ListOrder::NameDescending,
            Some(Sort::Oldest) => ListOrder::Oldest,
            Some(Sort::Newest) => ListOrder::Newest,
        })
    }

    pub(crate) const fn is_sorted(self) -> bool {
        self.sort.is_some()
    }

    /// Returns how many entries to show at most.
    pub(crate) fn limit(self) -> usize {
        self.limit.map_or(usize::MAX, NonZeroUsize::get)
    }

    /// Cuts `entries` to the limit, and returns whether they have reached it.
    pub(crate) fn is_full<T>(self, entries: &mut Vec<T>) -> bool {
        entries.truncate(self.limit());
        entries.len() == self.limit()
    }
}
