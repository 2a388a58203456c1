//! Plans the creation and deletion of queues, and the rules of buckets that select them.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::records::{NotificationRule, Pattern, QUEUES_PER_KEY_LIMIT};
use cairn_proto::security::{Peer, Right};
use cairn_proto::wire::BucketSettingKind;
use cairn_proto::{Refusal, wire};

use super::job::request_fill;
use crate::metadata::access::{access_key_record, permits, rights};
use crate::metadata::blobs::cached_pattern;
use crate::state::buckets::setting_key;
use crate::state::failure::Failure;
use crate::state::key_rules::KeyRules;
use crate::state::queues::{QueueNames, QueueRecord};
use crate::state::{State, decode, encode, keys};
use crate::store::StoreSession;

/// Maximum number of queues. The status lists all of them.
const QUEUES_LIMIT: usize = 2000;

/// Returns the queue called `name`, or fails with `KeyNotFound`.
pub(super) fn existing(state: &State<'_>, name: &str) -> Result<QueueRecord, Failure> {
    Ok(state.queue(name)?.ok_or_else(|| Refusal::KeyNotFound { key: name.to_owned() })?)
}

/// Returns whether `peer` has the name of the queue's worker. A rotated access key keeps its name, but not its id.
fn is_worker(state: &State<'_>, queue: &wire::Queue, peer: Peer) -> Result<bool, Failure> {
    let Some((own, worker)) = peer.access_key().zip(AccessKeyId::from_wire(&queue.worker).ok()) else {
        return Ok(false);
    };
    let keys = access_key_record(state, own)?.zip(access_key_record(state, worker)?);
    Ok(keys.is_some_and(|(own, worker)| own.name == worker.name))
}

/// Fails unless `peer` is an administrator, or is the queue's worker and may list and read all that it can contain.
pub(super) fn check_worker(state: &State<'_>, queue: &wire::Queue, peer: Peer) -> Result<(), Failure> {
    let Some(rights) = rights(state, peer)? else { return Ok(()) };
    let prefix = Pattern::literal_prefix_of(&queue.pattern);
    let why = if !is_worker(state, queue, peer)? {
        format!("the access key is not the worker of queue {:?}; ask an administrator for the one that is", queue.name)
    } else if ![Right::List, Right::Read].into_iter().all(|right| permits(Some(&rights), right, &prefix)) {
        format!("the worker's access key must be allowed to list and read {prefix:?}")
    } else {
        return Ok(());
    };
    Err(Refusal::AccessDenied { why }.into())
}

pub(super) fn plan_create(session: &mut StoreSession, queue: &wire::Queue, adds_existing: bool) -> Result<(), Failure> {
    queue.check()?;
    cached_pattern(&queue.pattern).map_err(|error| Refusal::invalid(format!("invalid pattern: {error}")))?;
    let (rules, others) = (KeyRules::read(&State(session))?, State(session.view()).queues()?);
    if State(session).queue(&queue.name)?.is_some() {
        return Err(Refusal::KeyExists { key: queue.name.clone() }.into());
    }
    if others.len() >= QUEUES_LIMIT {
        let why = format!("the limit of {QUEUES_LIMIT} queues is reached; delete one first");
        return Err(Refusal::GroupRefused { why }.into());
    }
    if !queue.worker.is_empty() {
        let id = AccessKeyId::from_wire(&queue.worker).map_err(|error| Refusal::invalid(error.to_string()))?;
        if access_key_record(&State(session), id)?.is_none() {
            return Err(Refusal::invalid(format!("the worker's access key {id} does not exist")).into());
        }
        check_worker(&State(session), queue, Peer::Key(id))?;
    }
    // Each creation writes the key rules, so no two apply that were planned on the same view.
    let record = QueueRecord { number: session.view().applied_index(), definition: queue.clone() };
    session.put(keys::named(keys::QUEUES, &queue.name), encode(&record));
    if adds_existing && queue.webhook_target().is_none() {
        request_fill(session, &record, "");
    }
    let all: Vec<&wire::Queue> = others.iter().map(|other| &other.definition).chain([queue]).collect();
    plan_index(session, rules, queue, &all)
}

pub(super) fn plan_delete(session: &mut StoreSession, name: &str) -> Result<(), Failure> {
    let (rules, queue) = (KeyRules::read(&State(session))?, existing(&State(session), name)?);
    if let Some(target) = queue.definition.webhook_target()
        && let Some(bucket) = bucket_that_selects(&State(session.view()), target)?
    {
        let why = format!("the notification rules of the bucket {bucket:?} select this webhook; remove them first");
        return Err(Refusal::GroupRefused { why }.into());
    }
    session.delete(keys::named(keys::QUEUES, name));
    session.put(queue.id().under(keys::DELETED_QUEUES), Bytes::new());
    let stored = State(session.view()).queues()?;
    let others: Vec<_> = stored.iter().map(|other| &other.definition).filter(|other| other.name != name).collect();
    plan_index(session, rules, &queue.definition, &others)
}

/// Writes the records that lead from a key to its queues, after `changed` was added to or removed from `all`.
fn plan_index(
    session: &mut StoreSession,
    rules: KeyRules,
    changed: &wire::Queue,
    all: &[&wire::Queue],
) -> Result<(), Failure> {
    let with_patterns = all.iter().filter(|queue| queue.webhook_target().is_none());
    let prefixes: Vec<_> = with_patterns.map(|queue| (Pattern::literal_prefix_of(&queue.pattern), queue)).collect();
    if changed.webhook_target().is_none() {
        let own = Pattern::literal_prefix_of(&changed.pattern);
        for (below, _) in prefixes.iter().filter(|(prefix, _)| prefix.starts_with(&own)) {
            if prefixes.iter().filter(|(prefix, _)| below.starts_with(prefix)).count() > QUEUES_PER_KEY_LIMIT {
                let why = format!(
                    "more than {QUEUES_PER_KEY_LIMIT} queues would cover the keys that begin with {below:?}; \
                     begin the patterns with different directories, or delete a queue"
                );
                return Err(Refusal::GroupRefused { why }.into());
            }
        }
        let names = prefixes.iter().filter(|(prefix, _)| *prefix == own).map(|(_, queue)| queue.name.clone());
        let (at, record) = (keys::named(keys::QUEUE_PREFIXES, &own), QueueNames { names: names.collect() });
        if record.names.is_empty() { session.delete(at) } else { session.put(at, encode(&record)) }
    }
    let length = |(prefix, _): &(String, _)| u32::try_from(prefix.len()).expect("a pattern has a limited length");
    let lengths: BTreeSet<u32> = prefixes.iter().map(length).collect();
    KeyRules { queue_lengths: lengths.into_iter().collect(), ..rules }.write(session);
    Ok(())
}

/// Returns the name of a bucket whose rules select the webhook `target`.
fn bucket_that_selects(state: &State<'_>, target: &str) -> Result<Option<String>, Failure> {
    let (prefix, mut found) = (setting_key(BucketSettingKind::Notification, ""), None);
    state.each(&prefix, |at, stored| {
        let rules = NotificationRule::parse_all(&decode::<wire::BucketSetting>(at, &stored.record)?.document);
        if found.is_none() && rules.is_ok_and(|rules| rules.iter().any(|rule| rule.target == target)) {
            found = Some(String::from_utf8_lossy(&at[prefix.len()..at.len() - 1]).into_owned());
        }
        Ok(())
    })?;
    Ok(found)
}

/// Plans what a new notification `setting` of the bucket with `marker` needs. Ignores other settings.
///
/// Only administrators create the queues of webhooks, so the rules cannot name any other target.
pub(crate) fn plan_notification_setting(
    session: &mut StoreSession,
    marker: &str,
    setting: &wire::BucketSetting,
    reports_existing: bool,
) -> Result<(), Failure> {
    if setting.kind() != BucketSettingKind::Notification || setting.document.is_empty() {
        return Ok(());
    }
    for NotificationRule { target, .. } in NotificationRule::parse_all(&setting.document)? {
        let Some(queue) = State(session).queue(&wire::Queue::for_webhook(&target).name)? else {
            let why = format!("the webhook {target:?} has no queue; set the rules through a gateway that has it");
            return Err(Refusal::GroupRefused { why }.into());
        };
        if reports_existing {
            request_fill(session, &queue, marker);
        }
    }
    KeyRules::read(&State(session))?.with_webhook_bucket(marker).write(session);
    Ok(())
}
