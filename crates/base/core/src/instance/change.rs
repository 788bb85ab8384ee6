//! Commands that manage instances, and their refusals. Numbers are stored and signed; they are not
//! reused.

use super::{PlacementRequest, Properties, Terms};
use crate::create::CreateInstance;
use crate::hsm::HsmCluster;
use crate::id::{InstanceId, Revision};
use crate::name::{InstanceName, VswitchName, ZoneName};
use crate::record::SealedRecord;

/// A command about one instance.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum InstanceChange {
    /// Creates an instance with settings.
    #[n(1)]
    Create {
        /// The instance.
        #[n(0)]
        new: CreateInstance,
        /// Whether it serves only once it is enabled.
        #[n(1)]
        awaits_enable: bool,
        /// Its quotas and subscription.
        #[n(2)]
        terms: Terms,
    },
    /// Changes an instance.
    #[n(2)]
    Edit {
        /// The instance.
        #[n(0)]
        instance: InstanceId,
        /// The change.
        #[n(1)]
        edit: InstanceEdit,
        /// The instance's revision that the proposer saw.
        #[n(2)]
        expected: Revision,
    },
}

/// A change to an instance.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum InstanceEdit {
    /// Places it and reserves its addresses.
    #[n(1)]
    Enable {
        /// Where.
        #[n(0)]
        wanted: PlacementRequest,
        /// The HSM that the proposer has tested, and the sealed password. They are stored in the
        /// same step.
        #[n(1)]
        hsm: Option<Box<(HsmCluster, SealedRecord)>>,
    },
    /// Replaces quotas and subscription.
    #[n(2)]
    SetTerms(#[n(0)] Terms),
    /// Replaces name and properties.
    #[n(3)]
    SetProperties(#[n(0)] InstanceName, #[n(1)] Properties),
    /// Schedules the release after this many days.
    #[n(4)]
    ScheduleRelease(#[n(0)] u32),
    /// Cancels a pending release.
    #[n(5)]
    CancelRelease,
    /// Destroys the next keys of a release that is due and not held, or finishes it.
    #[n(6)]
    ContinueRelease,
    /// Sets the grace period, or restores the default.
    #[n(20)]
    SetGrace(#[n(0)] Option<crate::freshness::WhenStale>),
}

impl InstanceChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        let (instance, edit) = match self {
            Self::Create { new, .. } => return ("create an instance", Some(new.id.to_string())),
            Self::Edit { instance, edit, .. } => (instance, edit),
        };
        let action = match edit {
            InstanceEdit::Enable { .. } => "enable an instance",
            InstanceEdit::SetTerms(_) => "upgrade or renew an instance",
            InstanceEdit::SetProperties(..) => "update an instance",
            InstanceEdit::ScheduleRelease(_) => "schedule an instance's release",
            InstanceEdit::SetGrace(_) => "set an instance's grace period",
            InstanceEdit::CancelRelease => "cancel an instance's release",
            InstanceEdit::ContinueRelease => "release an instance",
        };
        (action, Some(instance.to_string()))
    }
}

/// Why an instance refuses a change or a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum InstanceRefusal {
    /// It has no placement yet.
    #[error(
        "instance {0} is not enabled in a VPC; an admin can do that with `twinkeep instance \
         enable`"
    )]
    #[n(1)]
    NotEnabled(#[n(0)] InstanceId),
    /// Its release is scheduled.
    #[error(
        "instance {0} is pending release; an admin can keep it with `twinkeep instance \
         cancel-release`"
    )]
    #[n(2)]
    PendingRelease(#[n(0)] InstanceId),
    /// Its release has begun or finished.
    #[error("instance {0} is released, and its keys are destroyed")]
    #[n(3)]
    Released(#[n(0)] InstanceId),
    /// There is nothing to cancel.
    #[error("instance {0} is not pending release")]
    #[n(4)]
    NotPendingRelease(#[n(0)] InstanceId),
    /// Deletion protection is on.
    #[error("instance {0} is protected against release; turn deletion protection off first")]
    #[n(5)]
    Protected(#[n(0)] InstanceId),
    /// It has another placement.
    #[error(
        "instance {0} is already enabled in other vSwitches; associate another VPC, or move it \
         with `twinkeep instance enable --move`"
    )]
    #[n(6)]
    EnabledElsewhere(#[n(0)] InstanceId),
    /// Both vSwitches are in one zone.
    #[error("both vSwitches are in zone {0}; give one in each of two zones")]
    #[n(7)]
    SameZone(#[n(0)] ZoneName),
    /// A vSwitch is too full.
    #[error(
        "vSwitch {vswitch} lacks {lacking} of the {needed} free addresses that the instance \
         needs; choose another vSwitch"
    )]
    #[n(8)]
    AddressesLacking {
        /// The vSwitch.
        #[n(0)]
        vswitch: VswitchName,
        /// How many are missing.
        #[n(1)]
        lacking: u64,
        /// How many the instance needs there.
        #[n(2)]
        needed: u64,
    },
    /// A quota would be exceeded already.
    #[error("the quota of {quota} cannot be {limit}, because the instance uses {used}")]
    #[n(9)]
    BelowUsage {
        /// Which quota.
        #[n(0)]
        quota: String,
        /// Its new limit.
        #[n(1)]
        limit: u32,
        /// Its usage.
        #[n(2)]
        used: u64,
    },
    /// The HSM's zones are not the instance's.
    #[error(
        "the HSM endpoints must be given for the instance's zones, {0} and {1}; `twinkeep \
         instance enable --move` takes new ones with `--via`"
    )]
    #[n(10)]
    HsmZones(#[n(0)] ZoneName, #[n(1)] ZoneName),
    /// Renewal makes no sense.
    #[error(
        "the instance has no end date, so it needs no renewal; set one with `twinkeep instance \
         upgrade --expires`"
    )]
    #[n(11)]
    NoEndDate,
    /// The HSM's zones are not the instance's only zone.
    #[error(
        "the HSM endpoints must be given for the instance's only zone, {0}; add a zone with \
         `twinkeep instance enable`"
    )]
    #[n(20)]
    HsmZone(#[n(0)] ZoneName),
}
