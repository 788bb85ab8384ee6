//! UpgradeInstance and RenewInstance.

use time::{Date, Month, OffsetDateTime};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::instance::{InstanceEdit, InstanceRefusal, Terms};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Instances, as_cluster_admin};
use crate::handlers::convert::durability;

const MONTHS_MAX: u32 = 120;
/// The end of the year 9999.
const LATEST_MS: UnixMs = 253_402_300_799_000;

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

/// Extends the end date, from now if it has passed.
pub fn renewed(terms: Terms, months: u32, now_ms: UnixMs) -> Result<Terms, InstanceRefusal> {
    let from_ms = terms.expires_ms.ok_or(InstanceRefusal::NoEndDate)?.max(now_ms);
    Ok(Terms { expires_ms: Some(add_months(from_ms, months).unwrap_or(LATEST_MS)), ..terms })
}

/// Adds calendar months in UTC. A day that the month lacks becomes its last.
fn add_months(at_ms: UnixMs, months: u32) -> Option<UnixMs> {
    let at = OffsetDateTime::from_unix_timestamp(i64::try_from(at_ms / 1000).ok()?).ok()?;
    let count =
        at.year() * 12 + i32::from(u8::from(at.month())) - 1 + i32::try_from(months).ok()?;
    let (year, month) = (count / 12, Month::January.nth_next((count % 12) as u8));
    let date = Date::from_calendar_date(year, month, at.day().min(month.length(year))).ok()?;
    Some(u64::try_from(at.replace_date(date).unix_timestamp()).ok()? * 1000 + at_ms % 1000)
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn renewal_counts_calendar_months_from_the_later_of_end_date_and_now() {
        let ms = |at: OffsetDateTime| at.unix_timestamp() as u64 * 1000;
        let now = datetime!(2027-10-15 08:00 UTC);
        for (end, months, expected) in [
            (datetime!(2027-12-31 23:00 UTC), 2, datetime!(2028-02-29 23:00 UTC)),
            (datetime!(2027-11-30 00:00 UTC), 1, datetime!(2027-12-30 00:00 UTC)),
            (datetime!(2020-01-01 00:00 UTC), 12, datetime!(2028-10-15 08:00 UTC)),
            (datetime!(9999-06-01 00:00 UTC), 120, datetime!(9999-12-31 23:59:59 UTC)),
        ] {
            let terms = Terms { expires_ms: Some(ms(end)), ..Terms::default() };
            assert_eq!(
                renewed(terms, months, ms(now)).unwrap().expires_ms,
                Some(ms(expected)),
                "{end}"
            );
        }
        assert_eq!(renewed(Terms::default(), 1, ms(now)), Err(InstanceRefusal::NoEndDate));
    }
}
