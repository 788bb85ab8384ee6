//! Names of objects:
//! `SCOPE/FOLDER/date=2026-12-29/20261229T190000Z_node-3_DESTINATION_NUMBER[-PART]_HASH.EXTENSION`.
//!
//! A name ends with the beginning of the content's hash, so different bytes never replace an
//! object.

use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};
use twinkeep_core::id::{ClusterId, InstanceId};

/// What an object holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Records,
    Alibaba,
    Manifests,
}

impl Kind {
    pub(crate) fn folder(self, scope: &str) -> String {
        format!("{scope}/{}", self.words().0)
    }

    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Records => ("records", "jsonl.gz"),
            Self::Alibaba => ("alibaba", "log.gz"),
            Self::Manifests => ("manifests", "json"),
        }
    }
}

/// Returns the folder of a scope.
pub(crate) fn scope(cluster: ClusterId, instance: InstanceId) -> String {
    if instance == InstanceId::CLUSTER { cluster.to_string() } else { instance.to_string() }
}

pub(crate) fn is_scope(name: &str) -> bool {
    name.parse::<InstanceId>().is_ok() || name.parse::<ClusterId>().is_ok()
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

/// What the objects of one period share.
pub(crate) struct Period<'a> {
    pub(crate) scope: &'a str,
    pub(crate) destination: &'a str,
    pub(crate) node: u64,
    pub(crate) number: u64,
}

impl Period<'_> {
    /// Returns the name of one part, or of the manifest.
    pub(crate) fn name(
        &self,
        kind: Kind,
        part: Option<usize>,
        unix_ms: u64,
        sha256: &str,
    ) -> String {
        let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1000).cast_signed())
            .unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let layout = format_description!(
            "date=[year]-[month]-[day]/[year][month][day]T[hour][minute][second]Z"
        );
        let time = time.format(layout).expect("a time has all these fields");
        let part = part.map(|part| format!("-{part:03}")).unwrap_or_default();
        let (label, hash) = (self.label(), sha256.get(..12).unwrap_or_default());
        format!("{}/{time}_{label}{part}_{hash}.{}", kind.folder(self.scope), kind.words().1)
    }

    /// Tells whether an object of this scope is named like a part of this period.
    pub(crate) fn has_part(&self, name: &str) -> bool {
        let after_time = name.rsplit('/').next().and_then(|file| file.split_once('_'));
        after_time.is_some_and(|(_, rest)| rest.starts_with(&format!("{}-", self.label())))
    }

    fn label(&self) -> String {
        let Self { destination, node, number, .. } = self;
        format!("node-{node}_{}_{number:08}", destination.get(..12).unwrap_or_default())
    }
}

/// Returns the time in a name: that of an object's first record, or the end of a manifest's period.
/// It is rounded down to seconds.
pub(crate) fn unix_ms(name: &str) -> Option<u64> {
    let (time, _) = name.rsplit('/').next()?.split_once('_')?;
    let time = PrimitiveDateTime::parse(
        time,
        format_description!("[year][month][day]T[hour][minute][second]Z"),
    )
    .ok()?;
    Some(u64::try_from(time.assume_utc().unix_timestamp()).ok()? * 1000)
}

/// Returns the node in a name.
pub(crate) fn node(name: &str) -> Option<u64> {
    name.rsplit('/').next()?.split('_').nth(1)?.strip_prefix("node-")?.parse().ok()
}
