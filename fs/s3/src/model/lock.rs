//! Retention and legal holds in headers and documents.

use std::str::Lines;
use std::time::{Duration, UNIX_EPOCH};

use cairn_proto::records::{DefaultRetention, LockSetting, RetentionPeriod};
use cairn_proto::wire::{ObjectLock, Retention, RetentionMode};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use s3s::dto::{self, ObjectLockEnabled, ObjectLockRetentionMode, Timestamp, TimestampFormat};
use s3s::{S3Result, s3_error};

use super::object::{LATEST_TIME_SECONDS, date_header};
use crate::error::{custom, past_date};

pub(crate) const HEADER_PREFIX: &str = "x-amz-object-lock-";
const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";
/// `s3s` converts a date to UTC only as a floating-point number, whose error stays below this until the year 9999.
const DATE_PRECISION: Duration = Duration::from_micros(50);

/// Reads the lock that a write requests.
pub(crate) fn of_request(headers: &HeaderMap) -> S3Result<Option<ObjectLock>> {
    let parse_date = |text: &str| unix_ms(&Timestamp::parse(TimestampFormat::DateTime, text).ok()?);
    let mode = header(headers, MODE, "GOVERNANCE or COMPLIANCE", parse_mode)?;
    let retention = match (mode, header(headers, UNTIL, "a future date, as YYYY-MM-DDThh:mm:ssZ", parse_date)?) {
        (Some(mode), Some(until_ms)) => Some(Retention { mode: mode.into(), until_ms }),
        (None, None) => None,
        _ => return Err(s3_error!(InvalidArgument, "a retention needs both {MODE} and {UNTIL}")),
    };
    let legal_hold = header(headers, HOLD, "ON or OFF", parse_hold)?;
    Ok((retention.is_some() || legal_hold.is_some()).then_some(ObjectLock { retention, legal_hold }))
}

fn header<T>(headers: &HeaderMap, name: &str, valid: &str, parse: fn(&str) -> Option<T>) -> S3Result<Option<T>> {
    let mut values = headers.get_all(name).iter().filter(|value| !value.is_empty());
    let Some(value) = values.next() else { return Ok(None) };
    let parsed = value.to_str().ok().and_then(parse).filter(|_| values.all(|other| other == value));
    parsed.map(Some).ok_or_else(|| s3_error!(InvalidArgument, "{name} must be {valid}"))
}

pub(crate) fn to_headers(lock: ObjectLock) -> S3Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    if let Some(retention) = lock.retention {
        headers.insert(MODE, HeaderValue::from_static(mode_name(retention.mode())));
        headers.insert(UNTIL, date_header(&end_of(retention), TimestampFormat::DateTime)?);
    }
    if let Some(is_held) = lock.legal_hold {
        headers.insert(HOLD, HeaderValue::from_static(hold_name(is_held)));
    }
    Ok(headers)
}

/// Returns the headers of a lock as text. Each begins with a line break.
pub(crate) fn encode(lock: Option<ObjectLock>) -> S3Result<String> {
    let headers = to_headers(lock.unwrap_or_default())?;
    Ok(headers
        .iter()
        .flat_map(|(name, value)| ["\n", name.as_str(), " ", value.to_str().unwrap_or_default()])
        .collect())
}

/// Reads the lines of [`encode`].
pub(crate) fn decode(lines: Lines<'_>) -> S3Result<Option<ObjectLock>> {
    let parse = |line: &str| {
        let (name, value) = line.split_once(' ')?;
        HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok())
    };
    let headers: Option<HeaderMap> = lines.map(parse).collect();
    of_request(&headers.ok_or_else(|| s3_error!(InvalidArgument, "the stored lock is damaged"))?)
}

/// Returns whether `lock` gives all the protection that `requested` asks for.
pub(crate) fn covers(lock: Option<ObjectLock>, requested: Option<ObjectLock>) -> bool {
    let (lock, requested) = (lock.unwrap_or_default(), requested.unwrap_or_default());
    let lasts = |wanted: Retention| {
        lock.retention.is_some_and(|own| own.mode == wanted.mode && own.until_ms >= wanted.until_ms)
    };
    requested.retention.is_none_or(lasts) && (lock.legal_hold() || !requested.legal_hold())
}

/// Reads the document of `PutObjectRetention`. An empty one gives the default value, which removes the retention.
pub(crate) fn retention_of(document: &dto::ObjectLockRetention) -> S3Result<Retention> {
    match (document.mode.as_ref().map(|mode| parse_mode(mode.as_str())), &document.retain_until_date) {
        (None, None) => Ok(Retention::default()),
        (Some(Some(mode)), Some(date)) => {
            let until_ms = unix_ms(date).ok_or_else(past_date)?;
            Ok(Retention { mode: mode.into(), until_ms })
        }
        _ => Err(s3_error!(MalformedXML, "a retention needs the Mode GOVERNANCE or COMPLIANCE, and a RetainUntilDate")),
    }
}

pub(crate) fn retention_to_s3(retention: Retention) -> dto::ObjectLockRetention {
    let mode = Some(ObjectLockRetentionMode::from_static(mode_name(retention.mode())));
    dto::ObjectLockRetention { mode, retain_until_date: Some(end_of(retention)) }
}

/// Reads the document of `PutObjectLockConfiguration`.
pub(crate) fn setting_of(document: dto::ObjectLockConfiguration) -> S3Result<LockSetting> {
    if document.object_lock_enabled.is_none_or(|status| status.as_str() != ObjectLockEnabled::ENABLED) {
        return Err(s3_error!(MalformedXML, "ObjectLockEnabled must be Enabled; object lock cannot be turned off"));
    }
    let Some(rule) = document.rule else { return Ok(LockSetting::default()) };
    let dto::DefaultRetention { days, mode, years } = rule.default_retention.unwrap_or_default();
    let mode = mode.and_then(|mode| parse_mode(mode.as_str()));
    let mode =
        mode.ok_or_else(|| s3_error!(MalformedXML, "DefaultRetention needs the Mode GOVERNANCE or COMPLIANCE"))?;
    let period = match (days, years) {
        (Some(days), None) => u32::try_from(days).map(RetentionPeriod::Days),
        (None, Some(years)) => u32::try_from(years).map(RetentionPeriod::Years),
        _ => return Err(s3_error!(MalformedXML, "DefaultRetention needs either Days or Years")),
    };
    let period = period.ok().filter(|period| period.is_valid()).ok_or_else(|| {
        custom("InvalidRetentionPeriod", StatusCode::BAD_REQUEST, "the period must be between 1 day and 100 years")
    })?;
    Ok(LockSetting { default_retention: Some(DefaultRetention { mode, period }) })
}

pub(crate) fn setting_to_s3(setting: LockSetting) -> dto::ObjectLockConfiguration {
    let rule = setting.default_retention.map(|DefaultRetention { mode, period }| {
        let (days, years) = match period {
            RetentionPeriod::Days(days) => (days.try_into().ok(), None),
            RetentionPeriod::Years(years) => (None, years.try_into().ok()),
        };
        let mode = Some(ObjectLockRetentionMode::from_static(mode_name(mode)));
        dto::ObjectLockRule { default_retention: Some(dto::DefaultRetention { days, mode, years }) }
    });
    let object_lock_enabled = Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED));
    dto::ObjectLockConfiguration { object_lock_enabled, rule }
}

pub(crate) const fn hold_name(is_held: bool) -> &'static str {
    if is_held { "ON" } else { "OFF" }
}

pub(crate) fn parse_hold(name: &str) -> Option<bool> {
    [true, false].into_iter().find(|is_held| hold_name(*is_held) == name)
}

fn mode_name(mode: RetentionMode) -> &'static str {
    if mode == RetentionMode::Governance { "GOVERNANCE" } else { "COMPLIANCE" }
}

fn parse_mode(name: &str) -> Option<RetentionMode> {
    [RetentionMode::Governance, RetentionMode::Compliance].into_iter().find(|mode| mode_name(*mode) == name)
}

pub(crate) fn end_of(retention: Retention) -> Timestamp {
    (UNIX_EPOCH + Duration::from_millis(retention.until_ms.min(LATEST_TIME_SECONDS * 1000 + 999))).into()
}

/// Returns `None` for a date before 1970.
fn unix_ms(date: &Timestamp) -> Option<u64> {
    let seconds = date_header(date, TimestampFormat::EpochSeconds).ok()?.to_str().ok()?.parse().ok()?;
    (Duration::try_from_secs_f64(seconds).ok()? + DATE_PRECISION).as_millis().try_into().ok()
}
