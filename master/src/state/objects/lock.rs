//! The retention and the legal hold of a version.

use cairn_proto::records::{DefaultRetention, Key};
use cairn_proto::wire::{self, RetentionMode};
use cairn_proto::{Refusal, RefusalCause};

use crate::state::cluster_clock::{ClusterTime, Deadline};
use crate::state::settings_record::whole_ms;
use crate::state::time_format::{LATEST_TIME_MS, format_time};

/// The other next step for a governance retention. Commands and S3 clients both show it.
const BYPASS_ADVICE: &str = ", or bypass it (cairn rm or retain: --bypass-governance; S3: BypassGovernanceRetention)";

/// A period in which a version cannot be destroyed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Retention {
    #[prost(enumeration = "RetentionMode", tag = "1")]
    mode: i32,
    #[prost(message, required, tag = "2")]
    until: Deadline,
}

impl Retention {
    pub(super) fn requested(retention: wire::Retention, now: &ClusterTime) -> Self {
        let until = match retention.until_ms.checked_sub(now.confirmed_date_ms()) {
            Some(period_ms) => now.lock_deadline(period_ms),
            None => Deadline { date_ms: retention.until_ms, run_ms: 0 },
        };
        Self { mode: retention.mode, until }
    }

    pub(super) fn by_default(default: DefaultRetention, now: &ClusterTime) -> Self {
        Self { mode: default.mode.into(), until: now.dated_lock_deadline(default.period.duration()) }
    }

    fn refusal(self, key: &Key, now: &ClusterTime) -> Refusal {
        let end = format_time(now.date_ms.saturating_add(whole_ms(now.remaining(self.until))));
        let bypass = if self.mode() == RetentionMode::Governance { BYPASS_ADVICE } else { "" };
        let (key, mode) = (key.as_str(), self.mode().name());
        RefusalCause::VersionLocked
            .refusal(&format!(": {key:?} has {mode} retention until {end}; wait until then{bypass}"))
    }
}

/// Fails unless `retention` has a mode, and a date that S3 can express.
pub(crate) fn check_retention(retention: wire::Retention) -> Result<(), Refusal> {
    if retention.mode() == RetentionMode::Unspecified || retention.until_ms / 1000 > LATEST_TIME_MS / 1000 {
        return Err(Refusal::invalid("a retention needs a mode, and a date before the year 10000"));
    }
    Ok(())
}

/// Fails if `retention` would protect nothing. That also reveals a cluster's date that is far ahead.
pub(crate) fn check_future(retention: wire::Retention, now: &ClusterTime) -> Result<(), Refusal> {
    if retention.until_ms > now.confirmed_date_ms() {
        return Ok(());
    }
    let (until, date) = (format_time(retention.until_ms), format_time(now.date_ms));
    Err(Refusal::invalid(format!("the retention ends at {until}, but the cluster's date is {date}; use a later date")))
}

/// The protection of a version.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct ObjectLock {
    #[prost(message, optional, tag = "1")]
    pub retention: Option<Retention>,
    /// `None` if a hold was never set or released.
    #[prost(bool, optional, tag = "2")]
    pub legal_hold: Option<bool>,
}

impl ObjectLock {
    /// Returns whether the lock protects its version `now`.
    pub(crate) fn is_active(&self, now: &ClusterTime) -> bool {
        self.legal_hold() || self.binding_retention(now, false).is_some()
    }

    fn binding_retention(&self, now: &ClusterTime, bypasses_governance: bool) -> Option<Retention> {
        let is_bypassed = |retention: &Retention| bypasses_governance && retention.mode() == RetentionMode::Governance;
        self.retention.filter(|retention| !now.has_passed(retention.until) && !is_bypassed(retention))
    }

    /// Fails if the lock protects its version of `key`.
    pub(super) fn check(&self, key: &Key, now: &ClusterTime, bypasses_governance: bool) -> Result<(), Refusal> {
        if self.legal_hold() {
            let details = format!(": {:?} has a legal hold; release it first", key.as_str());
            return Err(RefusalCause::VersionLocked.refusal(&details));
        }
        self.binding_retention(now, bypasses_governance).map_or(Ok(()), |retention| Err(retention.refusal(key, now)))
    }

    /// Returns the lock with another retention, or with none. A binding retention can only be extended.
    pub(super) fn with_retention(
        self,
        key: &Key,
        requested: Option<wire::Retention>,
        now: &ClusterTime,
        bypasses_governance: bool,
    ) -> Result<Self, Refusal> {
        let new = requested.map(|retention| Retention::requested(retention, now));
        let retention = match (self.binding_retention(now, bypasses_governance), new) {
            (None, new) => new,
            // After a jump of the clocks, a later date can be a shorter running time.
            (Some(old), Some(new)) if new.mode == old.mode && new.until.date_ms >= old.until.date_ms => {
                Some(Retention { until: new.until.at_least(old.until), ..new })
            }
            (Some(old), _) => return Err(old.refusal(key, now)),
        };
        Ok(Self { retention, ..self })
    }

    pub(crate) fn to_wire(self) -> Option<wire::ObjectLock> {
        let retention = self.retention.map(|it| wire::Retention { mode: it.mode, until_ms: it.until.date_ms });
        (self != Self::default()).then_some(wire::ObjectLock { retention, legal_hold: self.legal_hold })
    }
}
