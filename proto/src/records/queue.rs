//! The definitions of queues, and the rules with which a bucket selects files for webhooks.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};

use crate::Refusal;
use crate::wire::{BucketSetting, BucketSettingKind, Queue, QueueEvent};

/// Maximum number of files that one worker holds, and that one request finishes or lists.
pub const QUEUE_BATCH_LIMIT: usize = 256;
/// Maximum number of queues whose prefixes cover one key, and of the webhooks of one bucket.
pub const QUEUES_PER_KEY_LIMIT: usize = 8;
/// Maximum of a queue's settling time and of its delay before a retry.
pub const QUEUE_DELAY_LIMIT: Duration = Duration::from_hours(1);
const NAME_LIMIT_BYTES: usize = 64;
const ATTEMPTS_LIMIT: u32 = 1000;
const RULES_LIMIT: usize = 100;
const RULE_ID_LIMIT_BYTES: usize = 255;
/// The start of the name of a webhook's queue.
const WEBHOOK_PREFIX: &str = "webhook:";

/// Fails unless `name` can name a queue or the target of a webhook.
pub fn check_queue_name(name: &str) -> Result<(), Refusal> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if starts_well && name.len() <= NAME_LIMIT_BYTES && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(Refusal::invalid(format!(
        "a name must begin with a letter or digit, and have up to {NAME_LIMIT_BYTES} letters, digits, '-', '_' and '.'"
    )))
}

#[doc(hidden)]
impl Queue {
    /// Returns the queue from which gateways send events to `target`. Its attempts span about half a day.
    #[must_use]
    pub fn for_webhook(target: &str) -> Self {
        Self {
            name: format!("{WEBHOOK_PREFIX}{target}"),
            counts_removals: true,
            settle_ms: 1000,
            attempts: 24,
            retry_delay_ms: 1000,
            ..Self::default()
        }
    }

    /// Returns the target if this is the queue of a webhook.
    #[must_use]
    pub fn webhook_target(&self) -> Option<&str> {
        self.name.strip_prefix(WEBHOOK_PREFIX)
    }

    /// Fails unless the name and the numbers are valid. Only masters can check the pattern.
    pub fn check(&self) -> Result<(), Refusal> {
        check_queue_name(self.webhook_target().unwrap_or(&self.name))?;
        if self.webhook_target().is_some() && !(self.pattern.is_empty() && self.worker.is_empty()) {
            Err(Refusal::invalid("the queue of a webhook must have neither a pattern nor a worker"))
        } else if !(1..=ATTEMPTS_LIMIT).contains(&self.attempts) {
            Err(Refusal::invalid(format!("the number of attempts must be between 1 and {ATTEMPTS_LIMIT}")))
        } else if Duration::from_millis(self.settle_ms.max(self.retry_delay_ms)) > QUEUE_DELAY_LIMIT {
            Err(Refusal::invalid("the settling time and the retry delay must be at most an hour"))
        } else {
            Ok(())
        }
    }
}

/// A rule that sends some changes in a bucket to a webhook.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationRule {
    /// Unique in its bucket.
    pub id: String,
    /// The ARN as the caller wrote it.
    pub arn: String,
    /// The name of the webhook in the gateways' configuration.
    pub target: String,
    /// S3's names of the events, such as `s3:ObjectCreated:*`.
    pub events: Vec<String>,
    /// The required start of an object's name, which excludes the bucket. See [`Self::covers`].
    pub prefix: String,
    /// The required end of an object's name.
    pub suffix: String,
}

impl NotificationRule {
    /// Parses the document of a bucket's setting.
    pub fn parse_all(document: &str) -> Result<Vec<Self>, Refusal> {
        if document.is_empty() {
            return Ok(Vec::new());
        }
        let rules: Vec<Self> = serde_json::from_str(document)
            .map_err(|error| Refusal::invalid(format!("cannot parse the notification rules: {error}")))?;
        let mut targets: Vec<&str> = rules.iter().map(|rule| rule.target.as_str()).collect();
        targets.sort_unstable();
        targets.dedup();
        targets.iter().try_for_each(|target| check_queue_name(target))?;
        if rules.len() > RULES_LIMIT || targets.len() > QUEUES_PER_KEY_LIMIT {
            let why = format!("a bucket may have at most {RULES_LIMIT} rules, with {QUEUES_PER_KEY_LIMIT} webhooks");
            Err(Refusal::invalid(why))
        } else if rules.iter().any(|rule| rule.id.len() > RULE_ID_LIMIT_BYTES) {
            Err(Refusal::invalid(format!("the id of a rule may have at most {RULE_ID_LIMIT_BYTES} bytes")))
        } else {
            Ok(rules)
        }
    }

    /// Returns the setting that stores `rules`. Without rules, it removes them.
    #[must_use]
    pub fn setting(rules: &[Self]) -> BucketSetting {
        let document = (!rules.is_empty()).then(|| serde_json::to_string(rules).expect("rules have only strings"));
        BucketSetting::new(BucketSettingKind::Notification, document.unwrap_or_default())
    }

    /// Returns whether the rule covers the object `name`. As in MinIO, `*` in a filter matches any text. S3 documents
    /// filters as URL-encoded and MinIO takes them as they are, so either reading may match.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        let (prefix, suffix) = (|| self.prefix.split('*'), || self.suffix.rsplit('*'));
        let may_be_encoded = |filter: &str| filter.contains(['+', '%']);
        (has_from_start(name, prefix())
            || (may_be_encoded(&self.prefix) && has_from_start(name, prefix().map(decoded))))
            && (has_from_end(name, suffix())
                || (may_be_encoded(&self.suffix) && has_from_end(name, suffix().map(decoded))))
    }

    /// Returns whether the rule selects `event`.
    #[must_use]
    pub fn selects(&self, event: QueueEvent) -> bool {
        let name = event.s3_name();
        let matches = |wanted: &String| wanted.strip_suffix('*').map_or(wanted == name, |kind| name.starts_with(kind));
        self.events.iter().any(matches)
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

/// Returns whether `name` begins with the first of `parts`, and has the others after it in order.
fn has_from_start(name: &str, mut parts: impl Iterator<Item: AsRef<str>>) -> bool {
    let rest = parts.next().and_then(|first| name.strip_prefix(first.as_ref()));
    rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part.as_ref())?.1))).is_some()
}

/// Returns whether `name` ends with the first of `parts`, and has the others before it in reverse order.
fn has_from_end(name: &str, mut parts: impl Iterator<Item: AsRef<str>>) -> bool {
    let rest = parts.next().and_then(|last| name.strip_suffix(last.as_ref()));
    rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.rsplit_once(part.as_ref())?.0))).is_some()
}

#[doc(hidden)]
impl QueueEvent {
    /// Returns S3's name of the event. The masters cannot tell a copy or a multipart upload from a `PUT`.
    #[must_use]
    pub const fn s3_name(self) -> &'static str {
        match self {
            Self::Unspecified | Self::Created => "s3:ObjectCreated:Put",
            Self::Removed => "s3:ObjectRemoved:Delete",
            Self::DeleteMarker => "s3:ObjectRemoved:DeleteMarkerCreated",
        }
    }

    /// Returns the name of the event in listings and for commands.
    #[must_use]
    pub const fn name(self) -> &'static str {
        if matches!(self, Self::Removed | Self::DeleteMarker) { "removed" } else { "created" }
    }
}

#[cfg(test)]
mod tests {
    use super::{NotificationRule, Queue, QueueEvent};

    fn rule(target: &str, event: &str) -> NotificationRule {
        NotificationRule { target: target.to_owned(), events: vec![event.to_owned()], ..Default::default() }
    }

    #[test]
    fn rule_selects_its_event_or_a_whole_kind() {
        let events = [QueueEvent::Created, QueueEvent::Removed, QueueEvent::DeleteMarker];
        let selected = |name| events.map(|event| rule("a", name).selects(event));
        assert_eq!(selected("s3:ObjectCreated:*"), [true, false, false]);
        assert_eq!(selected("s3:ObjectRemoved:*"), [false, true, true]);
        assert_eq!(selected("s3:ObjectRemoved:Delete"), [false, true, false]);
    }

    #[test]
    fn filters_match_as_written_or_decoded_and_have_wildcards() {
        for (prefix, suffix, covered, other) in [
            ("my+scans/", "", "my scans/a", "my-scans/a"),
            ("c++/", "", "c++/a", "c+/a"),
            ("year%3D2026/", "", "year=2026/a", "year=2027/a"),
            ("100%/", "%20", "100%/a%20", "100%/a"),
            ("", "-r%C3%A9sum%C3%A9.pdf", "ann-résumé.pdf", "ann-resume.pdf"),
            ("photos/*", "*.jpg", "photos/a.jpg", "photos/a.jpg.txt"),
            ("a/*/raw+files/", "", "a/b/raw files/c", "b/a/b/raw files/c"),
            ("", "-v*.tar.*z", "a-v1.tar.gz", "a.tar.-v1z"),
            ("a%2Ab", "", "a*b", "axb"),
            ("ab", "bc", "abc", "ab"),
        ] {
            let rule = NotificationRule { prefix: prefix.to_owned(), suffix: suffix.to_owned(), ..Default::default() };
            assert!(rule.covers(covered) && !rule.covers(other), "{rule:?}");
        }
    }

    #[test]
    fn rules_round_trip_within_their_limits() {
        let parsed = |rules: &[_]| NotificationRule::parse_all(&NotificationRule::setting(rules).document);
        let rules: Vec<_> = (0..9).map(|target| rule(&target.to_string(), "s3:ObjectCreated:*")).collect();
        assert_eq!(parsed(&rules[..8]).unwrap(), rules[..8]);
        assert_eq!(parsed(&[]).unwrap(), []);
        assert!(parsed(&rules).is_err() && parsed(&[rule("a b", "")]).is_err());
    }

    #[test]
    fn only_a_webhook_has_a_colon_in_its_name() {
        let named = |name: &str| Queue { name: name.to_owned(), ..Queue::for_webhook("") }.check().is_ok();
        assert_eq!(
            ["ocr-1.x", "webhook:a", "webhook:", "a:b", "-a", ""].map(named),
            [true, true, false, false, false, false]
        );
    }
}
