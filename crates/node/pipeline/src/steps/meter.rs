//! Rate, errors and duration of every call, in one table of metric handles.
//!
//! The gate reports when a call starts and, exactly once, how it ended. A handle is registered when
//! its outcome first occurs, so that a node exports only the series that it has, not the thousands
//! that it could have. After that, counting costs one load and an atomic addition.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use tonic::Code;
use twinkeep_core::record::{BackendKind, InstanceKind};
use twinkeep_proto::v1::TrafficInterval;
use twinkeep_proto::v1::method::{self, Method};

use super::operation::is_cryptographic;
use super::shed::Cause;
use super::traffic::Traffic;
use crate::error::failure;
use crate::metrics::{
    BATCH_ITEMS, IN_FLIGHT_OPERATIONS, OPERATION_SECONDS, OPERATIONS_TOTAL, SHED_OPERATIONS_TOTAL,
};

/// gRPC codes: `OK` is 0, `UNAUTHENTICATED` 16.
const CODES: usize = 17;
/// Variants of [`InstanceType`].
const TYPES: usize = 4;

/// The type of instance that a call reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum InstanceType {
    /// No instance: a call of the cluster, or one that was refused before its instance was known.
    #[default]
    None = 0,
    /// Keys in sealed records.
    Software = 1,
    /// Keys in an HSM.
    Hardware = 2,
    /// Keys behind a proxy.
    External = 3,
}

impl InstanceType {
    const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Software => "software",
            Self::Hardware => "hardware",
            Self::External => "external",
        }
    }
}

// No `_` arms: a new kind has to choose its label.
impl From<BackendKind> for InstanceType {
    fn from(kind: BackendKind) -> Self {
        match kind {
            BackendKind::Software => Self::Software,
            BackendKind::Pkcs11 => Self::Hardware,
            BackendKind::Xks => Self::External,
        }
    }
}

impl From<InstanceKind> for InstanceType {
    fn from(kind: InstanceKind) -> Self {
        match kind {
            InstanceKind::Software => Self::Software,
            InstanceKind::Hardware => Self::Hardware,
            InstanceKind::External => Self::External,
        }
    }
}

/// Counts the calls of a node. Clones count together.
#[derive(Clone)]
pub(crate) struct Meter(Arc<Inner>);

struct Inner {
    /// By [`Method::index`].
    operations: Vec<Operation>,
    in_flight: Gauge,
    shed_for_audit_log: Counter,
    shed_for_state: Counter,
    traffic: Traffic,
}

#[derive(Default)]
struct Operation {
    /// By instance type.
    types: [OfType; TYPES],
    items: OnceLock<Histogram>,
    is_traffic: bool,
}

#[derive(Default)]
struct OfType {
    seconds: OnceLock<Histogram>,
    /// By code.
    ended: [OnceLock<Counter>; CODES],
}

impl Default for Meter {
    fn default() -> Self {
        let operation = |method: &Method| Operation {
            is_traffic: is_cryptographic(*method),
            ..Operation::default()
        };
        Self(Arc::new(Inner {
            operations: method::ALL.iter().map(operation).collect(),
            in_flight: gauge!(IN_FLIGHT_OPERATIONS),
            shed_for_audit_log: counter!(SHED_OPERATIONS_TOTAL, "cause" => "audit_log"),
            shed_for_state: counter!(SHED_OPERATIONS_TOTAL, "cause" => "state"),
            traffic: Traffic::default(),
        }))
    }
}

impl Meter {
    /// Counts calls, or items of a batch, as in flight. [`Meter::ended`], [`Meter::shed`] or
    /// [`Meter::forgotten`] follows.
    pub(crate) fn began(&self, calls: u32) {
        self.0.in_flight.increment(calls);
    }

    /// Stops counting a batch as in flight; its items are counted instead.
    pub(crate) fn forgotten(&self) {
        self.0.in_flight.decrement(1.0);
    }

    /// Counts shed calls. They do not count as failures, because their client repeats them.
    pub(super) fn shed(&self, cause: Cause, calls: u32) {
        self.0.in_flight.decrement(calls);
        match cause {
            Cause::AuditLog => self.0.shed_for_audit_log.increment(calls.into()),
            Cause::State => self.0.shed_for_state.increment(calls.into()),
        }
    }

    /// Counts the end of calls, or of items of a batch.
    pub(crate) fn ended(
        &self,
        method: Method,
        code: Code,
        instance_type: InstanceType,
        elapsed: Duration,
        calls: u32,
    ) {
        self.0.in_flight.decrement(calls);
        let of_type = &self.0.operations[method.index].types[instance_type as usize];
        of_type.ended[code as usize]
            .get_or_init(|| counter(method, code, instance_type))
            .increment(calls.into());
        of_type
            .seconds
            .get_or_init(|| seconds(method, instance_type))
            .record_many(elapsed, calls as usize);
    }

    /// Adds calls that ended at `now` to the recent traffic, if they use keys.
    pub(crate) fn add_traffic(
        &self,
        method: Method,
        code: Code,
        now: Duration,
        elapsed: Duration,
        calls: u32,
    ) {
        if self.0.operations[method.index].is_traffic {
            self.0.traffic.record(now, elapsed, !matches!(code, Code::Ok | Code::Cancelled), calls);
        }
    }

    pub(crate) fn traffic(&self, now: Duration) -> Vec<TrafficInterval> {
        self.0.traffic.recent(now)
    }

    /// Notes the size of a batch.
    #[expect(clippy::cast_precision_loss, reason = "a batch has a few hundred items at most")]
    pub(crate) fn batch(&self, method: Method, items: usize) {
        let histogram = || histogram!(BATCH_ITEMS, "operation" => method.name);
        self.0.operations[method.index].items.get_or_init(histogram).record(items as f64);
    }
}

fn counter(method: Method, code: Code, instance_type: InstanceType) -> Counter {
    counter!(
        OPERATIONS_TOTAL,
        "operation" => method.name,
        "outcome" => failure::name(code),
        "instance_type" => instance_type.name()
    )
}

fn seconds(method: Method, instance_type: InstanceType) -> Histogram {
    histogram!(
        OPERATION_SECONDS,
        "operation" => method.name,
        "instance_type" => instance_type.name()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_and_code_has_an_index() {
        assert!(method::ALL.iter().enumerate().all(|(index, method)| method.index == index));
        assert_eq!(Code::Unauthenticated as usize, CODES - 1);
        let meter = Meter::default();
        for method in method::ALL {
            for code in (0..CODES as i32).map(Code::from_i32) {
                for instance_type in
                    [InstanceType::None, InstanceType::Software, InstanceType::Hardware]
                {
                    meter.began(1);
                    meter.ended(*method, code, instance_type, Duration::from_micros(5), 1);
                }
            }
        }
    }
}
