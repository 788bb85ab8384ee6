//! Writes a snapshot's receipt, and decides which earlier objects it names (ADR 89).
//!
//! The replicated state knows every object that a leader reported, even if it was deleted since. A
//! listing adds those that nobody reported. It may fail: the credential may only be allowed to
//! write.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;
use twinkeep_core::backup::{BackupLinks, ChainEnd, Plan};
use twinkeep_core::record::RestoreHistory;
use twinkeep_delivery::BucketError;
use twinkeep_delivery::log::Folder;
use twinkeep_delivery::receipts::{Catalog, Receipt, Reference};
use twinkeep_delivery::snapshots::Writer;
use twinkeep_pipeline::error::CallError;

use super::Scheduler;

/// Longest time for which listing the logs delays a receipt.
const SURVEY_MAX: Duration = Duration::from_secs(30);
/// Most objects of the cluster's own incarnation that a receipt names. Together with those of other
/// incarnations, they fit into a signed document.
const OWN_MAX: usize = 256;

impl Scheduler {
    /// Returns what is known about the plan's bucket.
    pub(super) fn backup_links(&self, plan: &Plan) -> Result<BackupLinks, CallError> {
        Ok(BackupLinks::of(&*self.ports.control.view(), plan)?)
    }

    /// Returns where the latest chains in the bucket end, by their leaders' reports and by what
    /// restores have read.
    pub(super) fn chain_ends(&self, links: &BackupLinks, own: Folder) -> BTreeSet<Reference> {
        let restored = self.load::<RestoreHistory>().unwrap_or_default().ends;
        let mut ends = BTreeSet::new();
        for ChainEnd { restore, head } in &links.chains {
            let folder = Folder { incarnation: head.incarnation, restore: *restore, ..own };
            ends.insert(Reference::log(folder, head.last, &head.sha256));
            // An incarnation without a chain in `links` may have used another bucket.
            let read = restored.iter().filter(|end| end.id() == (head.incarnation, *restore));
            ends.extend(
                read.filter_map(|end| Some(Reference::log(folder, end.index, &end.sha256?))),
            );
        }
        ends
    }

    /// Adds the references to a receipt, and uploads it. Returns the new [`BackupLinks::objects`].
    pub(super) async fn write_receipt(
        &self,
        writer: &Writer,
        mut receipt: Receipt,
        own: Folder,
        links: &BackupLinks,
        catalog: Option<&Catalog>,
    ) -> Result<Vec<String>, CallError> {
        let mut named = self.chain_ends(links, own);
        named.extend(links.objects.iter().filter_map(|text| Reference::parse(text)));
        let replicated = named.clone();
        if let Some(catalog) = catalog {
            let mut earlier = catalog.clone();
            earlier.snapshots.retain(|stored| stored.name != receipt.snapshot.name);
            let surveyed = timeout(SURVEY_MAX, survey(writer, &earlier, own, &mut named)).await;
            if !matches!(surveyed, Ok(Ok(()))) {
                tracing::debug!(?surveyed, "cannot look for log objects that no leader reported");
            }
        }
        let mut named = Vec::from_iter(named);
        // Listed names must not displace replicated ones.
        named.sort_by_key(|object| Reverse((replicated.contains(object), object.index())));
        let (mut mine, mut others): (Vec<_>, Vec<_>) =
            named.into_iter().partition(|object| object.belongs_to(own));
        mine.truncate(OWN_MAX);
        // Other incarnations outlive this receipt, so every later receipt names them again.
        others.truncate(BackupLinks::OBJECTS_MAX - 1);
        receipt.requires = [&mine[..], &others[..]].concat();
        // The node was sealed.
        let (name, bytes) =
            receipt.sign(&*self.ports.custody).ok_or(CallError::ConcurrentChange)?;
        writer.put_receipt(name, bytes).await?;
        Ok([Reference::Receipt(name)].iter().chain(&others).map(Reference::to_string).collect())
    }
}

/// Adds the last objects of each incarnation in the bucket.
async fn survey(
    writer: &Writer,
    catalog: &Catalog,
    own: Folder,
    named: &mut BTreeSet<Reference>,
) -> Result<(), BucketError> {
    named.extend(
        catalog.folders().into_iter().chain([own]).flat_map(|folder| catalog.latest(folder)),
    );
    for folder in writer.log_folders(own.cluster).await?.into_iter().rev() {
        named.extend(writer.log_ends(folder, catalog.uncovered_from(folder)).await?);
    }
    Ok(())
}
