//! The flags for an instance's quotas and subscription.

use twinkeep_client::v1;

use crate::ui::parse::expiry_ms;

/// The API's value for no limit.
const UNLIMITED: i32 = -1;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct Terms {
    /// Most key operations per second, or `unlimited`.
    #[arg(long, value_name = "N", value_parser = limit)]
    qps: Option<i32>,
    /// Most keys, or `unlimited`.
    #[arg(long, value_name = "N", value_parser = limit)]
    keys: Option<i32>,
    /// Most secrets, or `unlimited`.
    #[arg(long, value_name = "N", value_parser = limit)]
    secrets: Option<i32>,
    /// Most associated VPCs, or `unlimited`.
    #[arg(long, value_name = "N", value_parser = limit)]
    vpcs: Option<i32>,
    /// The end date, such as `365d` or `2030-01-31T00:00:00Z`, or `never`.
    #[arg(long, value_name = "WHEN", value_parser = expiry_ms)]
    pub(super) expires: Option<u64>,
    /// Renew by this many months a week before the end date, up to 120; 0 turns auto-renewal off.
    #[arg(long, value_name = "MONTHS", value_parser = clap::value_parser!(u32).range(..=120))]
    pub(super) auto_renew: Option<u32>,
}

impl Terms {
    pub(super) fn is_given(self) -> bool {
        self != Self::default()
    }

    pub(super) fn specification(self) -> Option<v1::InstanceSpecification> {
        let Self { qps, keys, secrets, vpcs, .. } = self;
        Some(v1::InstanceSpecification { qps, keys, secrets, vpcs })
            .filter(|given| *given != Default::default())
    }
}

fn limit(text: &str) -> Result<i32, &'static str> {
    if text.eq_ignore_ascii_case("unlimited") {
        return Ok(UNLIMITED);
    }
    text.parse()
        .ok()
        .filter(|number| *number >= 0)
        .ok_or("give a number up to 2147483647, or `unlimited`")
}
