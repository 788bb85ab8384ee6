//! Whether an instance accepts the use of its keys: its state, the node's zone, the caller's
//! address and the QPS quota.

use twinkeep_core::network::members;
use twinkeep_core::record::InstanceRecord;

use super::{AdmittedCall, Authorized};
use crate::error::CallError;
use crate::ports::check_connected;
use crate::state::records::Cached;

impl AdmittedCall {
    /// Fails unless the instance is enabled, not expired and not being released.
    pub fn check_serving(&self, instance: &InstanceRecord) -> Result<(), CallError> {
        instance.check_active()?;
        // By this node's clock, so that an instance also expires on a node that is cut off.
        if instance
            .settings
            .terms
            .stops_ms()
            .is_some_and(|at_ms| at_ms <= self.audit_record.clock.unix_ms())
        {
            return Err(CallError::InstanceExpired(instance.id));
        }
        Ok(())
    }

    /// Admits a call that uses a key of the instance, and counts it against the quota.
    pub(super) fn admit_to(&self, instance: &InstanceRecord) -> Result<(), CallError> {
        self.check_source(instance)?;
        self.check_serving(instance)?;
        check_connected(instance)?;
        self.check_zone(instance)?;
        if self.caches.delivery.refuses(instance.id) {
            return Err(CallError::AuditBacklogFull(instance.id));
        }
        // Once for each call, which may use two keys or start again.
        if instance.settings.terms.qps.is_none()
            || self.counted_in.lock().replace(instance.id) == Some(instance.id)
        {
            return Ok(());
        }
        self.count_against_quota(instance)
    }

    pub(super) fn count_against_quota(&self, instance: &InstanceRecord) -> Result<(), CallError> {
        let Some(qps) = instance.settings.terms.qps else { return Ok(()) };
        self.caches.quotas.admit(instance.id, qps).map_err(|retry_after| CallError::Throttled {
            instance: instance.id,
            qps,
            retry_after,
        })
    }

    pub(super) fn check_source(&self, instance: &InstanceRecord) -> Result<(), CallError> {
        if instance.settings.placement.is_none() {
            return Ok(());
        }
        let address = self.audit_record.peer.remote.map(|remote| remote.ip());
        match self.records().network()?.zip(address) {
            Some((network, address))
                if network.covers(instance.settings.associated_vpcs(), address) =>
            {
                Ok(())
            }
            _ => Err(CallError::OutsideVpc { instance: instance.id, address }),
        }
    }

    fn check_zone(&self, instance: &InstanceRecord) -> Result<(), CallError> {
        let Some(placement) = &instance.settings.placement else { return Ok(()) };
        let control = self.records().control();
        let is_inside = self
            .caches
            .peers
            .zone(|| control.view())?
            .is_some_and(|zone| placement.is_served_in(zone));
        if is_inside || placement.is_abandoned(&members(&*control.view())?) {
            Ok(())
        } else {
            Err(CallError::OtherZone(instance.id))
        }
    }
}

impl Authorized<'_, Cached<InstanceRecord>> {
    /// Fails early where a new key would be refused, before its material is generated.
    pub fn check_accepts_keys(&self) -> Result<(), CallError> {
        let (call, instance) = (self.call(), self.resource());
        call.check_serving(instance)?;
        Ok(instance.check_key_quota(&*call.records().control().view())??)
    }
}
