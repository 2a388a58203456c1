//! The ids of object versions, and the two bucket settings that masters interpret.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::Refusal;
use crate::wire::{BucketSetting, BucketSettingKind, ObjectVersion, Retention, RetentionMode};

/// Maximum number of deletions in one `DeleteObjects` request.
pub const OBJECT_DELETIONS_LIMIT: usize = 256;
/// The longest default retention, as in S3.
const PERIOD_LIMIT: RetentionPeriod = RetentionPeriod::Years(100);

/// Identifies a version among those of one key. Its text is the version id of S3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum VersionId {
    /// The version that was created while versioning was off or suspended.
    Null,
    /// The version with this number, which is neither 0 nor `u64::MAX`.
    Numbered(u64),
}

impl VersionId {
    /// Decodes a `version_id` field.
    #[must_use]
    pub const fn from_wire(field: u64) -> Option<Self> {
        match field {
            0 => None,
            u64::MAX => Some(Self::Null),
            number => Some(Self::Numbered(number)),
        }
    }

    /// Encodes the id as a `version_id` field.
    #[must_use]
    pub const fn to_wire(self) -> u64 {
        match self {
            Self::Null => u64::MAX,
            Self::Numbered(number) => number,
        }
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.pad("null"),
            // The letter keeps YAML and command lines from reading the id as a number.
            Self::Numbered(number) => f.pad(&format!("v{number:016x}")),
        }
    }
}

impl FromStr for VersionId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = text.strip_prefix('v').and_then(|digits| u64::from_str_radix(digits, 16).ok());
        Some(number.and_then(Self::from_wire).unwrap_or(Self::Null))
            .filter(|id| id.to_string() == text)
            .ok_or_else(|| "a version id must be null, or v and 16 hexadecimal digits".to_owned())
    }
}

#[doc(hidden)]
impl ObjectVersion {
    #[must_use]
    pub const fn id(&self) -> VersionId {
        if self.is_null { VersionId::Null } else { VersionId::Numbered(self.number) }
    }

    /// Returns the retention, even if it has ended.
    #[must_use]
    pub fn retention(&self) -> Option<Retention> {
        self.lock?.retention
    }

    #[must_use]
    pub fn has_legal_hold(&self) -> bool {
        self.lock.is_some_and(|lock| lock.legal_hold())
    }
}

#[doc(hidden)]
impl RetentionMode {
    /// Returns the name of the mode in settings, backups and messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "unknown",
            Self::Governance => "governance",
            Self::Compliance => "compliance",
        }
    }

    /// Parses the result of [`Self::name`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Governance, Self::Compliance].into_iter().find(|mode| mode.name() == name)
    }
}

/// The setting `Versioning`. A bucket without it has never had versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersioningMode {
    /// Each change adds a version.
    Enabled,
    /// Each change replaces the null version.
    Suspended,
}

impl VersioningMode {
    /// Returns the name of the mode, which is also the setting's document.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Enabled => "enabled",
            Self::Suspended => "suspended",
        }
    }

    /// Parses the setting's document.
    pub fn parse(document: &str) -> Result<Self, Refusal> {
        let mode = [Self::Enabled, Self::Suspended].into_iter().find(|mode| mode.name() == document);
        mode.ok_or_else(|| Refusal::invalid("versioning can only be enabled or suspended"))
    }
}

#[doc(hidden)]
impl From<VersioningMode> for BucketSetting {
    fn from(mode: VersioningMode) -> Self {
        Self::new(BucketSettingKind::Versioning, mode.name().to_owned())
    }
}

/// The length of a default retention, in the unit that its author chose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionPeriod {
    /// A number of days.
    Days(u32),
    /// A number of years.
    Years(u32),
}

impl RetentionPeriod {
    /// Returns the number of days. Years include as many leap days as they can have.
    #[must_use]
    pub fn days(self) -> u64 {
        match self {
            Self::Days(days) => days.into(),
            Self::Years(years) => u64::from(years) * 365 + u64::from(years.div_ceil(4)),
        }
    }

    /// Returns the length of [`Self::days`].
    #[must_use]
    pub fn duration(self) -> Duration {
        Duration::from_hours(self.days() * 24)
    }

    /// Returns whether a bucket may have this period.
    #[must_use]
    pub fn is_valid(self) -> bool {
        (1..=PERIOD_LIMIT.days()).contains(&self.days())
    }
}

impl fmt::Display for RetentionPeriod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Days(days) => write!(f, "{days}d"),
            Self::Years(years) => write!(f, "{years}y"),
        }
    }
}

/// The retention of a new version whose commit names none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultRetention {
    /// Governance or compliance.
    pub mode: RetentionMode,
    /// The time from the creation of the version.
    pub period: RetentionPeriod,
}

impl DefaultRetention {
    fn parse(document: &str) -> Option<Self> {
        let (mode, period) = document.split_once(' ')?;
        let period = match period.strip_suffix('d') {
            Some(days) => RetentionPeriod::Days(days.parse().ok()?),
            None => RetentionPeriod::Years(period.strip_suffix('y')?.parse().ok()?),
        };
        period.is_valid().then_some(Self { mode: RetentionMode::from_name(mode)?, period })
    }
}

/// The setting `ObjectLock`. Only a bucket that has it can lock versions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LockSetting {
    /// With `None`, versions are locked only on request.
    pub default_retention: Option<DefaultRetention>,
}

impl LockSetting {
    const WITHOUT_DEFAULT: &str = "enabled";

    /// Parses the setting's document.
    pub fn parse(document: &str) -> Result<Self, Refusal> {
        match (document, DefaultRetention::parse(document)) {
            ("", _) => Err(Refusal::invalid("object lock cannot be turned off; remove its default retention instead")),
            (Self::WITHOUT_DEFAULT, default_retention) | (_, default_retention @ Some(_)) => {
                Ok(Self { default_retention })
            }
            _ => {
                Err(Refusal::invalid(format!("a default retention needs a mode and a period of 1d to {PERIOD_LIMIT}")))
            }
        }
    }
}

#[doc(hidden)]
impl From<LockSetting> for BucketSetting {
    fn from(setting: LockSetting) -> Self {
        let document = match setting.default_retention {
            Some(DefaultRetention { mode, period }) => format!("{} {period}", mode.name()),
            None => LockSetting::WITHOUT_DEFAULT.to_owned(),
        };
        Self::new(BucketSettingKind::ObjectLock, document)
    }
}

#[cfg(test)]
mod tests {
    use super::{BucketSetting, LockSetting, RetentionPeriod, VersionId};

    #[test]
    fn version_id_has_exactly_one_text() {
        for id in [VersionId::Null, VersionId::Numbered(1), VersionId::Numbered(u64::MAX - 1)] {
            assert_eq!(id.to_string().parse(), Ok(id));
            assert_eq!(VersionId::from_wire(id.to_wire()), Some(id));
        }
        for text in ["", "7", "v7", "v0000000000000000", "vffffffffffffffff", "v000000000000000A", "NULL"] {
            assert!(text.parse::<VersionId>().is_err(), "{text}");
        }
    }

    #[test]
    fn lock_setting_keeps_its_unit_and_rejects_other_documents() {
        for document in ["enabled", "governance 1d", "compliance 365d", "compliance 100y"] {
            assert_eq!(BucketSetting::from(LockSetting::parse(document).unwrap()).document, document);
        }
        for document in ["", "compliance", "compliance 0d", "compliance 101y", "unknown 1d", "governance 1h"] {
            assert!(LockSetting::parse(document).is_err(), "{document}");
        }
    }

    #[test]
    fn years_never_end_before_their_anniversary() {
        assert_eq!([1, 4, 5].map(|years| RetentionPeriod::Years(years).days()), [366, 1461, 1827]);
    }
}
