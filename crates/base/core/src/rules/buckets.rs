//! Keeps the locations of audit destinations and scheduled snapshots apart.
//!
//! | a new location and one in use | result |
//! |---|---|
//! | the same | allowed if the caller manages both: each scope has its own folder there |
//! | one inside the other | refused, unless the old one is disabled or is being replaced |
//! | one inside a folder that verifying the other reads | always refused |
//!
//! URLs are in the canonical form of `twinkeep-delivery`. `apply` depends on how they are compared,
//! so a change here needs a cluster version.

use crate::audit::{Destination, ScopeSettings};
use crate::backup::Backups;
use crate::id::{ClusterId, InstanceId};
use crate::outcome::Refusal;
use crate::state::{Fault, Read};

/// What writes to a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketOwner {
    /// Audit delivery of an instance, or of [`InstanceId::CLUSTER`].
    Audit(InstanceId),
    /// The snapshot schedule.
    Snapshots,
}

/// Checks that `owner` may use a URL. A URL that it has already is always allowed. The refusal
/// names the other location only if its owner `is_visible` to the caller.
///
/// # Errors
/// [`Fault`] when the store fails. The inner error is [`Refusal::BucketOverlaps`].
pub fn check_overlap(
    state: &(impl Read + ?Sized),
    owner: BucketOwner,
    url: &str,
    may_share: bool,
    is_visible: impl Fn(BucketOwner) -> bool,
) -> Result<Result<(), Refusal>, Fault> {
    let claims = claims(state)?;
    if claims.iter().any(|claim| claim.is_active && claim.owner == owner && claim.url == url) {
        return Ok(Ok(()));
    }
    let wanted = Location::of(url);
    let overlaps = |claim: &&Claim| match wanted.relation(&Location::of(&claim.url)) {
        Relation::Apart => false,
        Relation::Same => claim.owner != owner && !may_share,
        Relation::Nested => claim.owner != owner && claim.is_active,
        Relation::InsideTrail => true,
    };
    let Some(Claim { owner: other, url: theirs, .. }) = claims.iter().find(overlaps) else {
        return Ok(Ok(()));
    };
    Ok(Err(Refusal::BucketOverlaps(match other {
        _ if !is_visible(*other) => "a location that is in use".to_owned(),
        BucketOwner::Snapshots => format!("{theirs}, which the snapshot schedule uses"),
        BucketOwner::Audit(scope) if *scope == InstanceId::CLUSTER => {
            format!("{theirs}, which is for the whole cluster's audit records")
        }
        BucketOwner::Audit(scope) => format!("{theirs}, which is for the audit records of {scope}"),
    })))
}

/// A location that is in use or assigned.
struct Claim {
    owner: BucketOwner,
    url: String,
    /// False for a disabled destination.
    is_active: bool,
}

fn claims(state: &(impl Read + ?Sized)) -> Result<Vec<Claim>, Fault> {
    let destinations = Destination::stored(state)?.into_iter().map(|one| Claim {
        owner: BucketOwner::Audit(one.scope),
        is_active: one.disabled.is_none(),
        url: one.bucket.url,
    });
    let assigned = ScopeSettings::stored(state)?.into_iter().filter_map(|one| {
        Some(Claim { owner: BucketOwner::Audit(one.scope), url: one.directory?, is_active: true })
    });
    let snapshots = Backups::current(state)?.schedule.map(|schedule| Claim {
        owner: BucketOwner::Snapshots,
        url: schedule.plan.bucket.url,
        is_active: true,
    });
    Ok(destinations.chain(assigned).chain(snapshots).collect())
}

/// Where the objects of a URL are, however it is addressed.
struct Location {
    /// Part of the location, so that a test write to one server claims nothing on another.
    server: String,
    /// The bucket and the parts of the prefix, or the parts of a directory's path.
    path: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Relation {
    Apart,
    Same,
    Nested,
    /// Nested so that verification of the outer location finds the objects of the inner one.
    InsideTrail,
}

impl Location {
    fn of(url: &str) -> Self {
        let (address, query) = url.split_once('?').unwrap_or((url, ""));
        let (scheme, path) = address.split_once("://").unwrap_or(("", address));
        let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name));
        if let (Some(domain), Some("cname")) = (parameter("endpoint="), parameter("addressing=")) {
            // Requests do not carry the bucket's name, so a test write proves nothing about it.
            let prefix = path.split('/').skip(1).filter(|part| !part.is_empty());
            let server = format!("cname {}", host(domain));
            return Self { server, path: prefix.map(str::to_owned).collect() };
        }
        let is_in_china = parameter("region=").is_some_and(|region| region.starts_with("cn-"));
        let server = match (parameter("endpoint="), scheme) {
            (Some(endpoint), _) => server(endpoint),
            (None, "oss") => OSS,
            (None, "s3") if is_in_china => S3_CHINA,
            (None, "s3") => S3,
            (None, _) => "",
        };
        // A mount may ignore case. Object names never do.
        let path = if scheme == "file" { path.to_ascii_lowercase() } else { path.to_owned() };
        let parts = path.split('/').filter(|part| !part.is_empty());
        Self { server: server.to_owned(), path: parts.map(str::to_owned).collect() }
    }

    fn relation(&self, other: &Self) -> Relation {
        let (own, theirs) = (self.path.as_slice(), other.path.as_slice());
        let is_scope =
            |name: &str| name.parse::<InstanceId>().is_ok() || name.parse::<ClusterId>().is_ok();
        match own.strip_prefix(theirs).or_else(|| theirs.strip_prefix(own)) {
            _ if self.server != other.server => Relation::Apart,
            None => Relation::Apart,
            Some([]) => Relation::Same,
            Some([first, ..]) if is_scope(first) => Relation::InsideTrail,
            Some([_, second, ..]) if second == "records" => Relation::InsideTrail,
            Some(_) => Relation::Nested,
        }
    }
}

// A bucket's name is unique across all regions and endpoints of each of these.
const S3: &str = "s3.amazonaws.com";
const S3_CHINA: &str = "s3.amazonaws.com.cn";
const OSS: &str = "oss.aliyuncs.com";

fn host(endpoint: &str) -> &str {
    endpoint.split_once("://").map_or(endpoint, |(_, host)| host).trim_end_matches('.')
}

/// Returns the provider of an endpoint, or else its host and port. Only the providers' own host
/// names count: their customers control other names in the same domains.
fn server(endpoint: &str) -> &str {
    let host = host(endpoint);
    let is_s3 = |labels: &[&str]| match labels {
        [only] => only.starts_with("s3"),
        ["s3" | "s3-fips", region] | ["s3" | "s3-fips", "dualstack", region] => {
            !region.starts_with("s3")
        }
        _ => false,
    };
    match host.split('.').collect::<Vec<_>>().as_slice() {
        [labels @ .., "amazonaws", "com"] if is_s3(labels) => S3,
        [labels @ .., "amazonaws", "com", "cn"] if is_s3(labels) => S3_CHINA,
        [region, "aliyuncs", "com"] | ["s3", region, "aliyuncs", "com"]
            if region.starts_with("oss-") =>
        {
            OSS
        }
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::Relation::{Apart, InsideTrail, Nested, Same};
    use super::*;

    #[test]
    fn locations_are_compared_by_server_and_whole_path_segments() {
        let (logs, oss) = ("s3://logs/kms?region=eu-west-1", "oss://logs?region=cn-hangzhou");
        let at = |host: &str| format!("s3://logs/kms?region=r&endpoint=https://{host}");
        let cname =
            |path: &str| format!("s3://{path}?region=r&endpoint=https://minio&addressing=cname");
        let in_scope = format!("file:///mnt/{}", InstanceId::from_bytes([1; 16]));
        for (one, other, expected) in [
            ("file:///mnt/a", "file:///mnt/ab", Apart),
            ("file:///mnt/a", "file:///MNT/A", Same),
            ("file:///mnt/a", "file:///", Nested),
            ("file:///mnt", "file:///mnt/records", Nested),
            ("file:///mnt", "file:///mnt/x/records/y", InsideTrail),
            ("file:///mnt", in_scope.as_str(), InsideTrail),
            (logs, "file:///logs/kms", Apart),
            (logs, "s3://logs/KMS?region=eu-west-1", Apart),
            (logs, "s3://logs/kms?region=cn-north-1", Apart),
            (logs, "s3://logs/kms?region=us-east-1&addressing=path", Same),
            (logs, "s3://logs?region=eu-west-1", Nested),
            (logs, at("s3.dualstack.eu-west-1.amazonaws.com").as_str(), Same),
            (logs, at("s3-eu-west-1.amazonaws.com").as_str(), Same),
            (logs, at("s3-1.eu-west-1.elb.amazonaws.com").as_str(), Apart),
            (logs, at("s3-fips.s3.amazonaws.com").as_str(), Apart),
            (logs, at("eve.example").as_str(), Apart),
            (at("minio:9000").as_str(), at("minio:9001").as_str(), Apart),
            (at("minio").as_str(), "s3://logs/kms?region=x&endpoint=http://minio", Same),
            (at("minio").as_str(), cname("logs/kms").as_str(), Apart),
            (cname("one/kms").as_str(), cname("other/kms/x").as_str(), Nested),
            (oss, logs, Apart),
            (oss, at("oss-cn-hangzhou-internal.aliyuncs.com").as_str(), Nested),
            (oss, at("s3.oss-cn-hangzhou.aliyuncs.com").as_str(), Nested),
        ] {
            let (first, second) = (Location::of(one), Location::of(other));
            assert_eq!(first.relation(&second), expected, "{one} {other}");
            assert_eq!(second.relation(&first), expected, "{other} {one}");
        }
    }
}
