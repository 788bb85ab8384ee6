//! The flags that sort and shorten lists of keys and secrets.

use std::num::NonZeroUsize;

use twinkeep_client::v1::{ListOrder, SortedPage};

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

    /// Checks the page that was just added to `entries`, and tells whether they have reached the
    /// limit.
    pub(crate) fn is_full<T>(
        self,
        entries: &mut Vec<T>,
        sorted: Option<&SortedPage>,
    ) -> anyhow::Result<bool> {
        anyhow::ensure!(
            self.sort.is_none() || sorted.is_some(),
            "--sort: the node runs an older release; upgrade it, or omit --sort"
        );
        let limit = self.limit.map_or(usize::MAX, NonZeroUsize::get);
        entries.truncate(limit);
        Ok(entries.len() == limit)
    }
}
