//! Validates lifecycle rules, and decides what they expire. Days are counted from 1970, and begin at midnight UTC.

use std::collections::HashSet;

use cairn_proto::records::StampedEntry;
use s3s::dto::{
    ExpirationStatus, LifecycleRule, LifecycleRuleAndOperator, LifecycleRuleFilter, Tag, Timestamp, TimestampFormat,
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

/// Deletes the objects, or the records of the uploads, whose keys begin with `prefix`.
#[derive(Debug)]
pub(crate) struct Action {
    prefix: String,
    filter: LifecycleRuleAndOperator,
    due: Due,
}

/// The time since a key got its contents, and the cluster's date at which it was measured.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Age {
    pub(crate) age_ms: u64,
    pub(crate) now_ms: u64,
}

#[derive(Debug, Clone, Copy)]
enum Due {
    AfterDays(u64),
    OnDay(u64),
}

impl Rules {
    /// Validates the rules of the bucket with `marker`. Actions on noncurrent versions and delete markers are valid, and
    /// never apply.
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
        let arrived = age.now_ms.saturating_sub(age.age_ms) / 1000;
        let day = arrived.max(file.entry.attributes.mtime_seconds.try_into().unwrap_or(0)) / DAY_SECONDS;
        let midnights = (age.now_ms / 1000 / DAY_SECONDS).saturating_sub(day);
        let size = signed(file.entry.size_bytes);
        let applies = |Action { prefix, filter, due }: &&Action| {
            name.starts_with(prefix)
                && due.is_reached(midnights, today)
                && filter.object_size_greater_than.is_none_or(|bound| size > bound)
                && filter.object_size_less_than.is_none_or(|bound| size < bound)
        };
        self.0.iter().filter(applies).collect()
    }
}

impl Action {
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
    if let Some(abort) = &rule.abort_incomplete_multipart_upload {
        if filter != (LifecycleRuleAndOperator { prefix: filter.prefix.clone(), ..Default::default() }) {
            return Err(s3_error!(InvalidRequest, "a rule that aborts uploads may filter only by prefix"));
        }
        let due = Due::after(abort.days_after_initiation)?;
        actions.push(Action { prefix: [UPLOADS, &prefix].concat(), filter: filter.clone(), due });
    }
    match rule.expiration.as_ref().map(|it| (it.days, &it.date, it.expired_object_delete_marker)) {
        Some((days @ Some(_), None, None | Some(false))) => {
            actions.push(Action { prefix, filter, due: Due::after(days)? });
        }
        Some((None, Some(date), None | Some(false))) => actions.push(Action { prefix, filter, due: Due::on(date)? }),
        None if actions.is_empty() && rule.noncurrent_version_expiration.is_none() => {
            return Err(s3_error!(InvalidRequest, "a rule must have an action"));
        }
        Some((None, None, Some(_))) | None => {}
        Some(_) => return Err(s3_error!(MalformedXML, "an Expiration must have either Days or a Date")),
    }
    Ok(actions)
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
