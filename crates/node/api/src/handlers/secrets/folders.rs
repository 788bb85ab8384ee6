//! Lists a folder of secrets without reading the contents of its subfolders.

use std::sync::atomic::{AtomicUsize, Ordering};

use twinkeep_core::secret::{Secret, SecretName};
use twinkeep_core::state::Fault;
use twinkeep_pipeline::state::page::Row;

/// The folder of one call.
pub(super) struct Folder<'a> {
    prefix: &'a str,
    /// How many records to read at once: one more than were used since a subfolder was skipped. So
    /// at most half of the records are read in vain, and a flat folder takes few seeks.
    batch: AtomicUsize,
}

impl<'a> Folder<'a> {
    pub(super) const fn new(prefix: &'a str) -> Self {
        Self { prefix, batch: AtomicUsize::new(1) }
    }

    /// Returns `limit` rows after a name, or fewer at the end of the list. `read` does the same for
    /// the records with the folder's prefix.
    ///
    /// A shown secret in a subfolder gets the subfolder's last possible name as its id, so the next
    /// row and the next page start after the subfolder.
    pub(super) fn chunk<R>(
        &self,
        mut after: Option<SecretName>,
        limit: usize,
        read: impl Fn(Option<&SecretName>, usize) -> Result<Vec<Secret>, Fault>,
        row: impl Fn(Secret) -> (SecretName, Row<R>),
    ) -> Result<Vec<(SecretName, Row<R>)>, Fault> {
        let (mut rows, mut batch) = (Vec::new(), self.batch.load(Ordering::Relaxed));
        while rows.len() < limit {
            let secrets = read(after.as_ref(), batch.min(limit - rows.len()))?;
            if secrets.is_empty() {
                break;
            }
            batch += secrets.len();
            for (name, row) in secrets.into_iter().map(&row) {
                if let (Row::Shown(_), Some(end)) = (&row, subfolder_end(self.prefix, &name)) {
                    rows.push((end, row));
                    batch = 1;
                    break;
                }
                rows.push((name, row));
            }
            after = rows.last().map(|(name, _)| name.clone());
        }
        self.batch.store(batch, Ordering::Relaxed);
        Ok(rows)
    }
}

/// Returns the last possible name in the subfolder that contains a secret.
fn subfolder_end(prefix: &str, name: &SecretName) -> Option<SecretName> {
    let (subfolder, _) = name.as_str().strip_prefix(prefix)?.split_once('/')?;
    // With an end before the name, the list would return to this secret forever.
    SecretName::last_with_prefix(&format!("{prefix}{subfolder}/")).filter(|end| end >= name)
}
