//! UpgradeInstance and RenewInstance.

use twinkeep_core::clock::UnixMs;
use twinkeep_core::instance::{InstanceEdit, InstanceRefusal, Terms};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Instances, as_cluster_admin};
use crate::handlers::convert::durability;
use crate::maintenance::instances::renewal::{LATEST_MS, renewed};

const MONTHS_MAX: u32 = 120;

impl Handle<op::UpgradeInstance> for Instances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::UpgradeInstanceRequest,
    ) -> Result<v1::UpgradeInstanceResponse, CallError> {
        let id = as_cluster_admin(call, &request.instance_id)?;
        let token = self.changes.token(call, request)?;
        let (instance, reached) = self
            .edit(call, (id, token), |instance| {
                let (before, subscription) =
                    (instance.settings.terms, (request.expires_unix_ms, request.auto_renew_months));
                let terms = changed(
                    before,
                    request.specification,
                    subscription,
                    self.ports.clock.unix_ms(),
                )?;
                // The rate is not replicated, so `apply` cannot check it.
                let used = before.qps.map_or(0, |quota| self.caches.quotas.demand(id).min(quota));
                if let Some(limit) = terms.qps.filter(|limit| *limit < used) {
                    return Err(InstanceRefusal::BelowUsage {
                        quota: "operations per second".to_owned(),
                        limit,
                        used: used.into(),
                    }
                    .into());
                }
                Ok(InstanceEdit::SetTerms(terms))
            })
            .await?;
        Ok(v1::UpgradeInstanceResponse {
            instance,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::RenewInstance> for Instances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RenewInstanceRequest,
    ) -> Result<v1::RenewInstanceResponse, CallError> {
        let id = as_cluster_admin(call, &request.instance_id)?;
        if !(1..=MONTHS_MAX).contains(&request.months) {
            return Err(Invalid::OutOfRange {
                field: "months",
                number: request.months.into(),
                range: "give 1 to 120",
            }
            .into());
        }
        let token = self.changes.token(call, request)?;
        let (instance, reached) = self
            .edit(call, (id, token), |instance| {
                Ok(InstanceEdit::SetTerms(renewed(
                    instance.settings.terms,
                    request.months,
                    self.ports.clock.unix_ms(),
                )?))
            })
            .await?;
        Ok(v1::RenewInstanceResponse {
            instance,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

/// Returns the terms after a request's changes to the quotas, the end date and auto-renewal.
pub(super) fn changed(
    before: Terms,
    quotas: Option<v1::InstanceSpecification>,
    (expires_ms, auto_renew_months): (Option<UnixMs>, Option<u32>),
    now_ms: UnixMs,
) -> Result<Terms, Invalid> {
    let limit = |field, given: Option<i32>, least: i32, before| match given {
        None => Ok(before),
        Some(-1) => Ok(None),
        Some(number) if number >= least => Ok(Some(number.unsigned_abs())),
        Some(_) => Err(Invalid::Text {
            field,
            problem: format!("give at least {least}, or remove the limit"),
        }),
    };
    let quotas = quotas.unwrap_or_default();
    let expires_ms = match expires_ms {
        None => before.expires_ms,
        Some(0) => None,
        Some(at_ms) if (now_ms..=LATEST_MS).contains(&at_ms) => Some(at_ms),
        Some(_) => {
            return Err(Invalid::Text {
                field: "expires_unix_ms",
                problem: "the end date must be in the future, and before the year 10000".to_owned(),
            });
        }
    };
    let auto_renew_months = match (auto_renew_months, expires_ms) {
        (Some(0), _) | (None, None) => None,
        (None, Some(_)) => before.auto_renew_months,
        (Some(_), None) => {
            return Err(Invalid::Missing {
                field: "expires_unix_ms",
                hint: "auto-renewal needs an end date",
            });
        }
        (Some(months @ ..=MONTHS_MAX), Some(_)) => Some(months),
        (Some(months), Some(_)) => {
            return Err(Invalid::OutOfRange {
                field: "auto_renew_months",
                number: months.into(),
                range: "give 1 to 120, or 0 for off",
            });
        }
    };
    Ok(Terms {
        qps: limit("specification.qps", quotas.qps, 1, before.qps)?,
        keys: limit("specification.keys", quotas.keys, 0, before.keys)?,
        secrets: limit("specification.secrets", quotas.secrets, 0, before.secrets)?,
        vpcs: limit("specification.vpcs", quotas.vpcs, 1, before.vpcs)?,
        expires_ms,
        auto_renew_months,
    })
}
