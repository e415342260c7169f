//! The share of a host that a job is placed by. Only control reads it: a host enforces the limits.

use crate::{
    Resources, Workload,
    decide::check::{self, CheckResult},
    rejection::Code,
};
use serde::{Deserialize, Serialize};

/// The CPU and memory that each copy reserves on its host. An amount that is `None` equals its limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reservations {
    /// Thousandths of a CPU.
    pub cpu_millis: Option<u64>,
    /// Bytes of memory.
    pub memory_bytes: Option<u64>,
}

impl Reservations {
    /// Whether it states no amount.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// These, with the amounts of `other` for those that are left out.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.or(other.cpu_millis),
            memory_bytes: self.memory_bytes.or(other.memory_bytes),
        }
    }

    /// `at` is the path of the application or override, with its final dot.
    pub(crate) fn check(self, limits: Resources, at: &str) -> CheckResult {
        let [cpu_millis, memory_bytes] =
            [self.cpu_millis, self.memory_bytes].map(Option::unwrap_or_default);
        check::resources(Resources { cpu_millis, memory_bytes }, &format!("{at}reservations"))?;
        for (field, reserved, limit) in [
            ("cpu_millis", cpu_millis, limits.cpu_millis),
            ("memory_bytes", memory_bytes, limits.memory_bytes),
        ] {
            if limit > 0 && reserved > limit {
                let rejection = Code::Range.reject("a reservation cannot be above its limit");
                return Err(rejection.at(format!("{at}reservations.{field}")).with("max", limit));
            }
        }
        Ok(())
    }
}

impl Workload {
    /// The resources that each copy reserves. An override may have lowered a limit, which then caps its reservation.
    pub fn reserved(&self) -> Resources {
        let amount = |stated: Option<u64>, limit: u64| match limit {
            0 => stated.unwrap_or(0),
            limit => stated.unwrap_or(limit).min(limit),
        };
        let Reservations { cpu_millis, memory_bytes } = *self.process.reservations;
        Resources {
            cpu_millis: amount(cpu_millis, self.limits.cpu_millis),
            memory_bytes: amount(memory_bytes, self.limits.memory_bytes),
        }
    }
}
