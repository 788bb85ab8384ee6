//! Looks up the display names that tables and pages show beside callers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use twinkeep_proto::v1;

use crate::client::Client;

/// Most callers of one request.
const CALLERS_MAX: usize = 200;
/// How long the look-up may take in all.
const TIME_MAX: Duration = Duration::from_secs(2);

impl Client {
    /// Returns the display names of those callers that have one, by caller. Each must be a valid
    /// name. After a failure or two seconds, it returns the names that it has found.
    pub async fn display_names(&self, callers: BTreeSet<String>) -> BTreeMap<String, String> {
        let (callers, mut names) = (Vec::from_iter(callers), BTreeMap::new());
        let look_up = async {
            for callers in callers.chunks(CALLERS_MAX) {
                let request =
                    v1::ListDisplayNamesRequest { callers: callers.to_vec(), ..Default::default() };
                let Ok(found) = self.list_display_names(request).await else { return };
                let pairs = callers.iter().cloned().zip(found.display_names);
                names.extend(pairs.filter(|(_, name)| !name.is_empty()));
            }
        };
        tokio::time::timeout(TIME_MAX, Box::pin(look_up)).await.unwrap_or_default();
        names
    }
}
