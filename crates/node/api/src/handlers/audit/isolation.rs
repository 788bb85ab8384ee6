//! Keeps one scope's changes of audit delivery from affecting other scopes.
//!
//! A cluster admin assigns a directory to an instance by enabling delivery to it, and withdraws it
//! by enabling another bucket or disabling delivery.

use twinkeep_core::access::Resource;
use twinkeep_core::audit::{AuditChange, AuditEdit, Bucket, ScopeSettings};
use twinkeep_core::id::InstanceId;
use twinkeep_core::record::Token;
use twinkeep_core::rules::{BucketOwner, check_overlap};
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::Reached;

use super::AuditLog;
use super::delivery::{resource, selected};

const NOT_ASSIGNED: &str = "bucket: the directory is not assigned to the instance; use an s3:// \
                            or oss:// bucket, or have a cluster admin assign it by running \
                            `twinkeep instance audit enable` with this URL";

/// Tells whether the caller may use a location that other scopes use too.
fn may_share(call: &AdmittedCall, bucket: &Bucket) -> Result<bool, CallError> {
    Ok(call.sees(Resource::Cluster)
        || selected(call, None)?.iter().any(|managed| managed.bucket.url == bucket.url))
}

impl AuditLog {
    /// Fails unless the caller may deliver a scope's records to a bucket.
    pub(super) fn check_bucket(
        &self,
        call: &AdmittedCall,
        scope: InstanceId,
        bucket: &Bucket,
    ) -> Result<(), CallError> {
        let may_share = may_share(call, bucket)?;
        let (view, directory) = (self.changes.control().view(), bucket.directory());
        // Before the overlap, whose error would show which directories are in use.
        if directory.is_some()
            && !call.sees(Resource::Cluster)
            && directory != ScopeSettings::current(&*view, scope)?.directory
        {
            return Err(CallError::NotAssigned(NOT_ASSIGNED));
        }
        let is_visible = |owner| match owner {
            BucketOwner::Audit(scope) => call.sees(resource(scope)),
            BucketOwner::Snapshots => call.sees(Resource::Cluster),
        };
        let owner = BucketOwner::Audit(scope);
        Ok(check_overlap(&*view, owner, &bucket.url, may_share, is_visible)??)
    }

    /// Applies the edit of a scope's destinations that `edit` derives from the latest state.
    pub(super) async fn edit_scope(
        &self,
        call: &AdmittedCall,
        (scope, token): (InstanceId, Option<Token>),
        edit: impl Fn() -> Result<AuditEdit, CallError> + Send + Sync,
    ) -> Result<Reached, CallError> {
        let command = || {
            let before = ScopeSettings::current(&*self.changes.control().view(), scope)?;
            let (edit, assigns) = (edit()?, call.sees(Resource::Cluster));
            let (directory, may_share) = match &edit {
                AuditEdit::Enable(new, _) => {
                    self.check_bucket(call, scope, &new.bucket)?;
                    let directory = if assigns { new.bucket.directory() } else { before.directory };
                    (directory, may_share(call, &new.bucket)?)
                }
                AuditEdit::Disable(_) if assigns => (None, false),
                _ => (before.directory, false),
            };
            let expected = before.revision;
            Ok(AuditChange::EditScope { edit, expected, directory, may_share }.into())
        };
        Ok(self.changes.propose_on_latest(call, token, &command).await?.1)
    }
}
