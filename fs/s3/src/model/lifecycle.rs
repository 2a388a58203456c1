//! Validates lifecycle rules, and decides what they expire. Days are counted from 1970, and begin at midnight UTC.

use std::collections::HashSet;

use cairn_proto::records::StampedEntry;
use s3s::dto::{
    ExpirationStatus, LifecycleRule, LifecycleRuleAndOperator, LifecycleRuleFilter, NoncurrentVersionExpiration, Tag,
    Timestamp, TimestampFormat,
};
use s3s::{S3Error, S3Result, s3_error};

use super::names::{UPLOADS, UploadId};
use super::object::signed;
use super::tags::Tags;

pub(crate) const DAY_SECONDS: u64 = 86_400;
/// The limits of S3.
const RULES_LIMIT: usize = 1000;
const ID_LIMIT_CHARACTERS: usize = 255;
const FILTER_TAGS_LIMIT: usize = 10;

/// The enabled actions of a bucket's rules.
#[derive(Debug)]
pub(crate) struct Rules(Vec<Action>);

/// Deletes the objects, versions or records of uploads whose keys begin with `prefix`.
#[derive(Debug)]
pub(crate) struct Action {
    prefix: String,
    filter: LifecycleRuleAndOperator,
    due: Due,
    target: Target,
}

#[derive(Debug, Clone, Copy)]
enum Target {
    Current,
    /// The noncurrent versions and markers of a key, after its `kept` newest noncurrent versions.
    Noncurrent {
        kept: u64,
    },
    /// A delete marker that is the only version of its key.
    LoneMarker,
}

/// A noncurrent version or a delete marker.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FormerVersion {
    /// `newer` noncurrent versions of the key precede it. A marker has no size.
    Noncurrent { newer: u64, size_bytes: Option<u64> },
    /// The masters spare it while its key has other versions.
    LatestMarker,
}

/// The time since a key got its contents or a version became noncurrent, and the cluster's date of that measurement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Age {
    pub(crate) age_ms: u64,
    pub(crate) now_ms: u64,
}

impl Age {
    /// Returns the number of midnights since the start of the age, or since `later_seconds` if that is later.
    fn midnights(self, later_seconds: u64) -> u64 {
        let start_seconds = (self.now_ms.saturating_sub(self.age_ms) / 1000).max(later_seconds);
        (self.now_ms / 1000 / DAY_SECONDS).saturating_sub(start_seconds / DAY_SECONDS)
    }
}

#[derive(Debug, Clone, Copy)]
enum Due {
    Always,
    AfterDays(u64),
    OnDay(u64),
}

impl Rules {
    /// Validates the rules of the bucket with `marker`.
    pub(crate) fn new(rules: &[LifecycleRule], marker: &str) -> S3Result<Self> {
        if !(1..=RULES_LIMIT).contains(&rules.len()) {
            return Err(s3_error!(MalformedXML, "a configuration must have 1 to {RULES_LIMIT} rules"));
        }
        let (mut ids, mut actions) = (HashSet::new(), Vec::new());
        for rule in rules {
            if rule.id.as_ref().is_some_and(|id| id.chars().count() > ID_LIMIT_CHARACTERS || !ids.insert(id)) {
                return Err(s3_error!(
                    InvalidArgument,
                    "IDs must be unique and have at most {ID_LIMIT_CHARACTERS} characters"
                ));
            }
            let own = actions_of(rule, marker)?;
            match rule.status.as_str() {
                ExpirationStatus::ENABLED => actions.extend(own),
                ExpirationStatus::DISABLED => {}
                _ => return Err(s3_error!(MalformedXML, "the Status must be Enabled or Disabled")),
            }
        }
        Ok(Self(actions))
    }

    /// Returns whether an action is on noncurrent versions or delete markers.
    pub(crate) fn expire_versions(&self) -> bool {
        self.0.iter().any(|action| !matches!(action.target, Target::Current))
    }

    /// Removes the actions on noncurrent versions and delete markers.
    pub(crate) fn spare_versions(&mut self) {
        self.0.retain(|action| matches!(action.target, Target::Current));
    }

    /// Returns sorted and disjoint prefixes, which cover all keys that can expire `today`.
    pub(crate) fn prefixes(&self, today: u64) -> Vec<&str> {
        let active = self.0.iter().filter(|action| action.due.is_reached(u64::MAX, today));
        let mut prefixes: Vec<&str> = active.map(|action| action.prefix.as_str()).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|next, first| next.starts_with(*first));
        prefixes
    }

    /// Returns the actions that delete `key` today, if it has their tags.
    pub(crate) fn due(&self, key: &str, file: &StampedEntry, age: Age, today: u64) -> Vec<&Action> {
        let name = if key.starts_with(UPLOADS) { UploadId::split_from(key).map_or("", |(name, _)| name) } else { key };
        // Neither `cp -p` nor `touch` may make a file older than its arrival.
        let midnights = age.midnights(file.entry.attributes.mtime_seconds.try_into().unwrap_or(0));
        let selecting = self.0.iter().filter(|action| action.selects(name, Some(file.entry.size_bytes)));
        selecting
            .filter(|action| matches!(action.target, Target::Current) && action.due.is_reached(midnights, today))
            .collect()
    }

    /// Returns the actions that destroy a `version` of `key` today, if it has their tags.
    pub(crate) fn due_for_version(&self, key: &str, version: FormerVersion, age: Age, today: u64) -> Vec<&Action> {
        let selects = |action: &&Action| match (action.target, action.due, version) {
            (Target::Noncurrent { kept }, _, FormerVersion::Noncurrent { newer, size_bytes }) => {
                newer >= kept && action.selects(key, size_bytes)
            }
            // As in S3, an expiry after some days also removes the markers of that age.
            (Target::LoneMarker, _, FormerVersion::LatestMarker)
            | (Target::Current, Due::AfterDays(_), FormerVersion::LatestMarker) => action.selects(key, None),
            _ => false,
        };
        self.0.iter().filter(selects).filter(|action| action.due.is_reached(age.midnights(0), today)).collect()
    }
}

impl Action {
    fn selects(&self, name: &str, size_bytes: Option<u64>) -> bool {
        let size = size_bytes.map(signed);
        name.starts_with(&self.prefix)
            && self.filter.object_size_greater_than.is_none_or(|bound| size.is_some_and(|size| size > bound))
            && self.filter.object_size_less_than.is_none_or(|bound| size.is_some_and(|size| size < bound))
    }

    pub(crate) fn matches(&self, tags: &Tags) -> bool {
        let has = |Tag { key, value }: &Tag| {
            tags.get(key.as_deref().unwrap_or_default()) == Some(value.as_deref().unwrap_or_default())
        };
        self.filter.tags.iter().flatten().all(has)
    }
}

impl Due {
    fn after(days: Option<i32>) -> S3Result<Self> {
        let days = days.and_then(|days| u64::try_from(days).ok()).filter(|days| *days > 0);
        days.map(Self::AfterDays).ok_or_else(|| s3_error!(InvalidArgument, "a number of days must be positive"))
    }

    fn on(date: &Timestamp) -> S3Result<Self> {
        let mut text = Vec::new();
        date.format(TimestampFormat::EpochSeconds, &mut text).map_err(S3Error::internal_error)?;
        match String::from_utf8_lossy(&text).parse::<u64>() {
            Ok(seconds) if seconds.is_multiple_of(DAY_SECONDS) => Ok(Self::OnDay(seconds / DAY_SECONDS)),
            _ => Err(s3_error!(InvalidArgument, "a Date must be at midnight UTC")),
        }
    }

    /// As in S3, an age is rounded up to the next midnight.
    fn is_reached(self, midnights: u64, today: u64) -> bool {
        match self {
            Self::Always => true,
            Self::AfterDays(days) => midnights > days,
            Self::OnDay(day) => today >= day,
        }
    }
}

fn actions_of(rule: &LifecycleRule, marker: &str) -> S3Result<Vec<Action>> {
    if rule.transitions.is_some() || rule.noncurrent_version_transitions.is_some() {
        return Err(s3_error!(NotImplemented, "transitions are not supported, because there is one storage class"));
    }
    let (filter, mut actions) = (filter_of(rule)?, Vec::new());
    let prefix = [marker, filter.prefix.as_deref().unwrap_or_default()].concat();
    let action = |target, due| Action { prefix: prefix.clone(), filter: filter.clone(), due, target };
    if let Some(abort) = &rule.abort_incomplete_multipart_upload {
        if filter != (LifecycleRuleAndOperator { prefix: filter.prefix.clone(), ..Default::default() }) {
            return Err(s3_error!(InvalidRequest, "a rule that aborts uploads may filter only by prefix"));
        }
        let due = Due::after(abort.days_after_initiation)?;
        actions.push(Action { prefix: [UPLOADS, &prefix].concat(), ..action(Target::Current, due) });
    }
    match rule.expiration.as_ref().map(|it| (it.days, &it.date, it.expired_object_delete_marker)) {
        Some((days @ Some(_), None, None | Some(false))) => {
            actions.push(action(Target::Current, Due::after(days)?));
        }
        Some((None, Some(date), None | Some(false))) => actions.push(action(Target::Current, Due::on(date)?)),
        Some((None, None, Some(true))) => actions.push(action(Target::LoneMarker, Due::Always)),
        None if actions.is_empty() && rule.noncurrent_version_expiration.is_none() => {
            return Err(s3_error!(InvalidRequest, "a rule must have an action"));
        }
        Some((None, None, Some(false))) | None => {}
        Some(_) => return Err(s3_error!(MalformedXML, "an Expiration must have either Days or a Date")),
    }
    // Release 0.4.0 stored this action unchecked. An invalid one must not disable the others.
    let noncurrent = rule.noncurrent_version_expiration.as_ref().and_then(noncurrent_action);
    actions.extend(noncurrent.map(|(target, due)| action(target, due)));
    Ok(actions)
}

/// Fails if a new rule has an invalid action on noncurrent versions.
pub(crate) fn check_noncurrent_action(rule: &LifecycleRule) -> S3Result {
    if rule.noncurrent_version_expiration.as_ref().is_some_and(|action| noncurrent_action(action).is_none()) {
        return Err(s3_error!(
            InvalidArgument,
            "NoncurrentDays or NewerNoncurrentVersions must be positive, and neither may be negative"
        ));
    }
    Ok(())
}

/// Returns `None` if the action is invalid. As in MinIO, a number of versions needs no age.
fn noncurrent_action(action: &NoncurrentVersionExpiration) -> Option<(Target, Due)> {
    let [days, kept] =
        [action.noncurrent_days, action.newer_noncurrent_versions].map(|count| u64::try_from(count.unwrap_or(0)).ok());
    match (days?, kept?) {
        (0, 0) => None,
        (0, kept) => Some((Target::Noncurrent { kept }, Due::Always)),
        (days, kept) => Some((Target::Noncurrent { kept }, Due::AfterDays(days))),
    }
}

/// Returns the conditions of a rule, in whichever of their three forms it has them.
fn filter_of(rule: &LifecycleRule) -> S3Result<LifecycleRuleAndOperator> {
    let LifecycleRuleFilter { and, object_size_greater_than, object_size_less_than, prefix, tag, .. } =
        rule.filter.clone().unwrap_or_default();
    let [prefix, old_prefix] = [prefix, rule.prefix.clone()].map(|prefix| prefix.filter(|text| !text.is_empty()));
    let forms = [
        and.unwrap_or_default(),
        LifecycleRuleAndOperator {
            object_size_greater_than,
            object_size_less_than,
            prefix,
            tags: tag.map(|tag| vec![tag]),
        },
        LifecycleRuleAndOperator { prefix: old_prefix, ..Default::default() },
    ];
    let mut used = forms.into_iter().filter(|form| *form != LifecycleRuleAndOperator::default());
    let filter = used.next().unwrap_or_default();
    if used.next().is_some() {
        return Err(s3_error!(MalformedXML, "several conditions of a rule must be in one And"));
    }
    Tags::new(filter.tags.clone().unwrap_or_default(), FILTER_TAGS_LIMIT)?;
    Ok(filter)
}

#[cfg(test)]
mod tests {
    use cairn_proto::records::{Attributes, KeyEntry};
    use s3s::dto::BucketLifecycleConfiguration;

    use super::{Age, Rules, UploadId};
    use crate::model::xml;

    #[test]
    fn age_counts_whole_days_since_the_later_of_arrival_and_modification() {
        let document = b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix>a</Prefix>\
            <Expiration><Days>2</Days></Expiration><AbortIncompleteMultipartUpload>\
            <DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule></LifecycleConfiguration>";
        let rules = Rules::new(&xml::decode::<BucketLifecycleConfiguration>(document).unwrap().rules, "b/").unwrap();
        // The key arrived on day 19,045. The time in the blob's id is from the writer's clock.
        let blob = "007f22e2-79b0-7cc3-98c4-dc0c0c07398f".parse().unwrap();
        let first_day = |key: &str, mtime_seconds| {
            let attributes = Attributes { mtime_seconds, ..Attributes::default() };
            let file = KeyEntry { blob, serial: 1, size_bytes: 0, attributes, file: 1, grown_since: 1 }.into();
            let age = |today: u64| Age { age_ms: (today - 19_045) * 86_400_000, now_ms: today * 86_400_000 };
            (19_045..19_100).find(|today| !rules.due(key, &file, age(*today), *today).is_empty())
        };
        assert_eq!(rules.prefixes(19_000), [".s3/uploads/b/a", "b/a"]);
        assert_eq!([first_day("b/a1", 0), first_day("b/a1", 19_050 * 86_400)], [Some(19_048), Some(19_053)]);
        assert_eq!(first_day(&format!(".s3/uploads/b/a1\u{1}{}", UploadId::generate()), 0), Some(19_047));
        assert_eq!([first_day("b/c", 0), first_day(".s3/uploads/b/a-file", 0)], [None; 2]);
    }
}
