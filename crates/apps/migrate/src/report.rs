//! The result of a migration, for each mount, key and secret.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use serde::Serialize;
use twinkeep_cli_base::ui::output::{Show, plain};

/// Most keys that the table names for one warning. JSON names all.
const WARNED_PATHS_MAX: usize = 5;

/// In the order of the table, which ends with the items that need attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum Status {
    UpToDate,
    Copied,
    WillCopy,
    OtherEngine,
    OnlyInTwinkeep,
    /// Copied without a part that Twinkeep cannot store.
    Partial,
    NeedsChange,
    Unsupported,
    Failed,
}

impl Status {
    pub(super) fn with(self, notes: Vec<String>) -> Outcome {
        Outcome { status: self, notes, warnings: Vec::new() }
    }

    pub(super) fn because(self, note: impl Into<String>) -> Outcome {
        self.with(vec![note.into()])
    }

    pub(super) fn is_copied(self) -> bool {
        matches!(self, Self::UpToDate | Self::Copied)
    }

    pub(super) fn is_problem(self) -> bool {
        matches!(self, Self::Partial | Self::NeedsChange | Self::Unsupported | Self::Failed)
    }

    fn heading(self) -> &'static str {
        match self {
            Self::UpToDate => "Up to date",
            Self::Copied => "Copied and checked",
            Self::WillCopy => "Will be copied",
            Self::OtherEngine => "Stays in Vault",
            Self::OnlyInTwinkeep => "Only in Twinkeep",
            Self::Partial => "Copied in part; --accept-losses accepts this",
            Self::NeedsChange => "Needs a change in Vault first",
            Self::Unsupported => "Cannot be copied",
            Self::Failed => "Failed",
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    status: Status,
    notes: Vec<String>,
    /// The kinds of results that Vault may have produced with a key, and that Twinkeep refuses.
    warnings: Vec<&'static str>,
}

/// What a comparison of one key or secret has found.
#[derive(Default)]
pub(super) struct Findings {
    /// Each has a remedy.
    pub(super) differences: Vec<String>,
    /// What Twinkeep cannot store.
    pub(super) losses: Vec<String>,
    pub(super) notes: Vec<String>,
    pub(super) warnings: Vec<&'static str>,
}

impl Findings {
    /// Returns an outcome with `status`, unless a finding needs the user's attention.
    pub(super) fn outcome(self, status: Status, accept_losses: bool) -> Outcome {
        let Self { differences, losses, notes, warnings } = self;
        let status = match (differences.is_empty(), losses.is_empty() || accept_losses) {
            (false, _) => Status::Failed,
            (true, false) => status.max(Status::Partial),
            (true, true) => status,
        };
        Outcome { status, notes: [differences, losses, notes].concat(), warnings }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    dry_run: bool,
    /// By path in Vault. Mounts and folders end with `/`.
    items: BTreeMap<String, Outcome>,
    /// Paths that Vault lists and that are not selected.
    #[serde(skip)]
    pub(super) unselected: BTreeSet<String>,
}

impl Report {
    pub(super) fn new(dry_run: bool) -> Self {
        Self { dry_run, items: BTreeMap::new(), unselected: BTreeSet::new() }
    }

    /// Records an outcome. A path keeps the highest of its statuses, and all its notes.
    pub(super) fn add(&mut self, path: String, mut outcome: Outcome) {
        let item = self.items.entry(path).or_insert(outcome.status.with(Vec::new()));
        item.status = item.status.max(outcome.status);
        outcome.notes.retain(|note| !item.notes.contains(note));
        item.notes.extend(outcome.notes);
        item.warnings.extend(outcome.warnings);
    }

    pub(super) fn status(&self, path: &str) -> Option<Status> {
        self.items.get(path).map(|item| item.status)
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &String> {
        self.items.keys().chain(&self.unselected)
    }

    /// Tells whether a path is in a mount or folder that could not be listed.
    pub(super) fn is_unlisted(&self, path: &str) -> bool {
        path.match_indices('/').any(|(end, _)| self.status(&path[..=end]) == Some(Status::Failed))
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.items.values().any(|item| item.status.is_problem())
    }

    fn write_warnings(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for (path, item) in &self.items {
            for kind in &item.warnings {
                kinds.entry(kind).or_default().push(path.as_str());
            }
        }
        if kinds.is_empty() {
            return Ok(());
        }
        writeln!(
            out,
            "Warning: these will stop working. Vault cannot tell whether applications have any:"
        )?;
        for (kind, paths) in kinds {
            let (named, more) = paths.split_at(paths.len().min(WARNED_PATHS_MAX));
            let more = match more.len() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            writeln!(out, "  {kind}\n      under {}{more}", plain(&named.join(", ")))?;
        }
        writeln!(out)
    }
}

impl Show for Report {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (path, item) in &self.items {
            groups.entry(item.status).or_default().push((path, &item.notes));
        }
        for (status, items) in groups {
            writeln!(out, "{} ({}):", status.heading(), items.len())?;
            for (path, notes) in items {
                writeln!(out, "  {}", plain(path))?;
                notes.iter().try_for_each(|note| writeln!(out, "      {}", plain(note)))?;
            }
            writeln!(out)?;
        }
        self.write_warnings(out)?;
        let summary = match (self.dry_run, self.is_complete()) {
            (true, _) => "This was a dry run: nothing was changed.",
            (false, true) => "The selected keys and secrets are in Twinkeep.",
            (false, false) => {
                "The migration is incomplete. Fix or --exclude these paths, and run it again."
            }
        };
        writeln!(out, "{summary}")
    }
}
