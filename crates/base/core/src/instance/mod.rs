//! Managing instances: placement, quotas, subscription and release.

mod change;
pub mod endpoint;
mod keys;
mod placement;

pub use self::change::{InstanceChange, InstanceEdit, InstanceRefusal};
pub use self::keys::KeyCount;
pub use self::placement::PlacementRequest;
pub(crate) use self::placement::has_data;
use crate::record::InstanceRecord;
pub use crate::record::settings::{Placement, Properties, Release, Settings, Subnet, Terms};

impl InstanceRecord {
    /// Checks that no release has been scheduled.
    ///
    /// # Errors
    /// [`InstanceRefusal::PendingRelease`] and [`InstanceRefusal::Released`].
    pub const fn check_not_released(&self) -> Result<(), InstanceRefusal> {
        match self.settings.release {
            None => Ok(()),
            Some(Release::Pending(_)) => Err(InstanceRefusal::PendingRelease(self.id)),
            Some(_) => Err(InstanceRefusal::Released(self.id)),
        }
    }

    /// Checks that the instance is enabled and no release has been scheduled.
    ///
    /// # Errors
    /// [`InstanceRefusal::NotEnabled`], and as [`Self::check_not_released`].
    pub fn check_active(&self) -> Result<(), InstanceRefusal> {
        self.check_not_released()?;
        if self.settings.awaits_enable { Err(InstanceRefusal::NotEnabled(self.id)) } else { Ok(()) }
    }
}
