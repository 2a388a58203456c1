//! Converts between S3's notification configuration and the rules that the masters store.

use cairn_proto::records::{DELIMITER, KEY_LIMIT_BYTES, NotificationRule};
use cairn_proto::wire::QueueEvent;
use s3s::dto::{self, FilterRuleName};
use s3s::{S3Result, s3_error};
use uuid::Uuid;

const ARN_FORM: &str = "arn:minio:sqs::NAME:webhook";
/// The events that the masters record.
const OCCURRING: [QueueEvent; 3] = [QueueEvent::Created, QueueEvent::Removed, QueueEvent::DeleteMarker];
/// The kinds of events whose operations Cairn lacks.
const ABSENT_KINDS: &str = "ObjectRestore ObjectTransition IntelligentTiering LifecycleTransition \
    ReducedRedundancyLostObject Replication Scanner";
/// The kinds of events whose operations Cairn has, but does not report.
const UNREPORTED_KINDS: &str = "ObjectAccessed ObjectAcl ObjectTagging BucketCreated BucketRemoved";

/// Validates a configuration, whose rules may name only `webhooks`.
pub(crate) fn rules_of(
    configuration: dto::NotificationConfiguration,
    webhooks: &[String],
) -> S3Result<Vec<NotificationRule>> {
    if configuration.event_bridge_configuration.is_some()
        || configuration.lambda_function_configurations.is_some()
        || configuration.topic_configurations.is_some()
    {
        return Err(s3_error!(NotImplemented, "only webhooks get events; use a QueueConfiguration with {ARN_FORM}"));
    }
    let queues = configuration.queue_configurations.into_iter().flatten();
    let rules = queues.map(|queue| rule_of(queue, webhooks)).collect::<S3Result<Vec<_>>>()?;
    let mut ids: Vec<&str> = rules.iter().map(|rule| rule.id.as_str()).collect();
    ids.sort_unstable();
    match ids.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(s3_error!(InvalidArgument, "two rules have the id {:.100}; give each its own", pair[0])),
        None => Ok(rules),
    }
}

fn rule_of(queue: dto::QueueConfiguration, webhooks: &[String]) -> S3Result<NotificationRule> {
    let mut rule = NotificationRule {
        id: queue.id.filter(|id| !id.is_empty()).unwrap_or_else(|| Uuid::now_v7().to_string()),
        target: target_of(&queue.queue_arn, webhooks)?,
        arn: queue.queue_arn,
        events: queue.events.into_iter().map(String::from).collect(),
        ..NotificationRule::default()
    };
    rule.events.iter().try_for_each(|event| check_event(&rule, event))?;
    if !OCCURRING.into_iter().any(|event| rule.selects(event)) {
        return Err(s3_error!(
            InvalidArgument,
            "a rule has only events that never occur; add s3:ObjectCreated:* or s3:ObjectRemoved:*"
        ));
    }
    let (mut prefix, mut suffix) = (None, None);
    for filter in queue.filter.and_then(|filter| filter.key?.filter_rules).into_iter().flatten() {
        let field = match filter.name.map(|name| name.as_str().to_ascii_lowercase()).as_deref() {
            Some(FilterRuleName::PREFIX) => &mut prefix,
            Some(FilterRuleName::SUFFIX) => &mut suffix,
            _ => return Err(s3_error!(InvalidArgument, "the name of a FilterRule must be prefix or suffix")),
        };
        let value = filter.value.filter(|value| value.len() <= KEY_LIMIT_BYTES);
        let value = value
            .ok_or_else(|| s3_error!(InvalidArgument, "a FilterRule needs a value of up to {KEY_LIMIT_BYTES} bytes"));
        if field.replace(value?).is_some() {
            return Err(s3_error!(InvalidArgument, "a rule has two prefixes or two suffixes; use one rule for each"));
        }
    }
    (rule.prefix, rule.suffix) = (prefix.unwrap_or_default(), suffix.unwrap_or_default());
    check_filters(&rule)?;
    Ok(rule)
}

/// Fails if a filter can never match, or has a wildcard that would match only its own text.
fn check_filters(rule: &NotificationRule) -> S3Result<()> {
    if rule.suffix.ends_with(DELIMITER) {
        return Err(s3_error!(
            InvalidArgument,
            "a suffix ends with /, but directories have no events; remove the rule"
        ));
    }
    let has_alternatives = |filter: &str| {
        filter.split('{').skip(1).any(|rest| rest.split_once('}').is_some_and(|(inside, _)| inside.contains(',')))
    };
    match [&rule.prefix, &rule.suffix].into_iter().find(|filter| filter.contains('?') || has_alternatives(filter)) {
        Some(filter) => Err(s3_error!(
            InvalidArgument,
            "the filter {filter:.100} has a wildcard other than *; use one rule for each alternative, or write %3F for \
             a literal ? and %7B for a literal {{"
        )),
        None => Ok(()),
    }
}

/// Returns the webhook that `arn` names. Like signatures, it may name any region.
fn target_of(arn: &str, webhooks: &[String]) -> S3Result<String> {
    let ["arn", _, "sqs", _, target, "webhook"] = arn.split(':').collect::<Vec<_>>()[..] else {
        return Err(s3_error!(InvalidArgument, "the ARN of a rule is not valid; write it like {ARN_FORM}"));
    };
    webhooks.iter().find(|name| *name == target).cloned().ok_or_else(|| {
        s3_error!(
            InvalidArgument,
            "Unable to validate the following destination configurations: the gateway has no webhook {target:.100}; \
             an administrator must add it to the gateway's setting `webhooks`"
        )
    })
}

/// Fails if the operations that `event` names can happen without an event from `rule`.
fn check_event(rule: &NotificationRule, event: &str) -> S3Result<()> {
    let is_among = |words: &str, word: &str| words.split(' ').any(|known| known == word);
    let name = event.strip_prefix("s3:").unwrap_or_default();
    let unreported = || s3_error!(InvalidArgument, "{event:.100} is never sent; remove it from the rule");
    let reported_as: &[QueueEvent] = match name.split_once(':').unwrap_or((name, "")) {
        ("ObjectCreated", "*" | "Put" | "Post" | "Copy" | "CompleteMultipartUpload") => &[QueueEvent::Created],
        ("ObjectRemoved" | "LifecycleExpiration", "*") => &[QueueEvent::Removed, QueueEvent::DeleteMarker],
        ("ObjectRemoved" | "LifecycleExpiration", "Delete" | "DeleteAllVersions") => &[QueueEvent::Removed],
        ("ObjectRemoved" | "LifecycleExpiration", "DeleteMarkerCreated") => &[QueueEvent::DeleteMarker],
        // `mc event add` names all reads by default.
        ("ObjectAccessed", "*") | ("ObjectRemoved", "NoOP") => &[],
        (kind, _) if is_among(ABSENT_KINDS, kind) => &[],
        ("ObjectCreated", "PutTagging" | "DeleteTagging" | "PutRetention" | "PutLegalHold") => return Err(unreported()),
        (kind, _) if is_among(UNREPORTED_KINDS, kind) => return Err(unreported()),
        _ => {
            return Err(s3_error!(InvalidArgument, "{event:.100} is not an event; use one such as s3:ObjectCreated:*"));
        }
    };
    let missing: Vec<_> = reported_as.iter().filter(|sent| !rule.selects(**sent)).map(|sent| sent.s3_name()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(s3_error!(InvalidArgument, "{event} is sent as {}; add that to the rule", missing.join(" and ")))
}

/// Returns a stored rule as S3 reports it.
pub(crate) fn configuration_of(rule: NotificationRule) -> dto::QueueConfiguration {
    let filters: Vec<_> = [(FilterRuleName::PREFIX, rule.prefix), (FilterRuleName::SUFFIX, rule.suffix)]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| dto::FilterRule { name: Some(FilterRuleName::from_static(name)), value: Some(value) })
        .collect();
    let key = (!filters.is_empty()).then_some(dto::S3KeyFilter { filter_rules: Some(filters) });
    dto::QueueConfiguration {
        id: Some(rule.id),
        queue_arn: rule.arn,
        events: rule.events.into_iter().map(Into::into).collect(),
        filter: key.map(|key| dto::NotificationConfigurationFilter { key: Some(key) }),
    }
}
