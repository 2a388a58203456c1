//! Saves and restores the access keys, quotas, snapshot schedules and queues.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;

use cairn_client::{Client, ClientError};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::Peer;
use cairn_proto::wire::{AccessKey, ImportS3KeyRequest, Queue, QuotaLimits, SnapshotSchedule};
use cairn_report::Failure;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::options::{RestoreOptions, WantedSettings};
use super::report::{RestoreReport, conflict, not_stored};
use crate::error::{Notify, affects_every_key};
use crate::list::saved_file::{from_hex, to_hex};
use crate::table::{read_lines, temporary_error, write_lines};

const CONFLICT_MESSAGE: &str = "the setting exists and differs from the backup; replace it with --overwrite";
const REVOKED_MESSAGE: &str = "the access key is disabled in this cluster, and a restore never enables one; if you \
    want it back, run cairn access-key enable";
const NO_SECRETS_MESSAGE: &str = "an unencrypted backup has neither S3 secrets nor imported or declared S3 ids; give \
    each restored access key that needs one a new secret with: cairn access-key s3-secret NAME";
const QUEUE_CONFLICT_MESSAGE: &str = "the queue exists and differs from the backup; a restore never drops its waiting \
    files, so to replace it, run cairn queue delete and restore again";
const EMPTY_QUEUE_MESSAGE: &str =
    "which starts empty; to process the present files too, delete it and run cairn queue create with --existing";
const FIRST_ADMINISTRATOR_MESSAGE: &str = "administrator.pem was disabled or had an expiry in the backup, and \
    that is not restored; if this cluster has the old credentials, run: cairn access-key disable administrator.cairn";
const FIRST_SECRET_MESSAGE: &str = "the S3 secret of administrator.cairn is not restored; if S3 clients use it, run: \
    cairn access-key s3-secret administrator.cairn";
const NAMESAKE_MESSAGE: &str =
    "but another one has the same name; see cairn access-key list, and disable the one that you do not need by its id";

/// The kinds in the order of their restore. A queue needs the access key of its worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    AccessKey,
    Quota,
    Schedule,
    Queue,
}

/// One line of the stream.
#[derive(Serialize, Deserialize)]
struct Line {
    kind: Kind,
    name: String,
    hex: String,
}

pub(crate) struct SavedSettings {
    /// The Protobuf message of each setting, by its kind and its id, prefix or name.
    messages: BTreeMap<(Kind, String), Vec<u8>>,
    has_secrets: bool,
}

impl SavedSettings {
    /// Reads the cluster's settings, and the S3 secrets if `has_secrets` is set. Returns `None` unless the client is an
    /// administrator.
    pub(crate) async fn of(client: &Client, has_secrets: bool) -> Result<Option<Self>, ClientError> {
        match Self::read_cluster(client, has_secrets).await {
            Err(ClientError::AccessDenied { .. }) => Ok(None),
            settings => settings.map(Some),
        }
    }

    async fn read_cluster(client: &Client, has_secrets: bool) -> Result<Self, ClientError> {
        let (mut settings, mut listing) = (BTreeMap::new(), client.access_key_listing().await?);
        if !has_secrets {
            // An imported id works only with its secret.
            listing.ids_with_s3_secret.clear();
            listing.imported_ids.clear();
        }
        // The masters list the first administrator only once its record has changed.
        let first = AccessKey::of_initial_administrator();
        if listing.ids_with_s3_secret.contains(&first.id) && listing.keys.iter().all(|key| key.id != first.id) {
            listing.keys.push(first);
        }
        for key in listing.keys {
            let id = AccessKeyId::from_wire(&key.id).map_err(|error| ClientError::protocol("master", error))?;
            let has_secret = listing.ids_with_s3_secret.contains(&key.id);
            let stored = if has_secret { Some(client.s3_secret(id).await?) } else { None };
            let (secret, declared_id) = stored.map_or_default(|it| (it.secret, it.declared_id.unwrap_or_default()));
            let imported = listing.imported_ids.iter().find(|imported| imported.id == key.id);
            let imported_id = imported.map_or_default(|imported| imported.imported_id.clone());
            // An absent expiry would keep the stored one.
            let key = Some(AccessKey { expires_at_ms: key.expires_at_ms.or(Some(0)), is_suspended: false, ..key });
            settings.insert(
                (Kind::AccessKey, id.to_string()),
                ImportS3KeyRequest { key, imported_id, secret, declared_id }.encode_to_vec(),
            );
        }
        for quota in client.quotas().await? {
            settings.insert((Kind::Quota, quota.prefix), quota.limits.unwrap_or_default().encode_to_vec());
        }
        for listed in client.snapshot_schedules().await? {
            settings.insert((Kind::Schedule, listed.name), listed.schedule.unwrap_or_default().encode_to_vec());
        }
        // The queue of a webhook returns with the rules of its buckets.
        let queues = client.queues().await?.into_iter().filter_map(|status| status.queue);
        for queue in queues.filter(|queue| queue.webhook_target().is_none()) {
            settings.insert((Kind::Queue, queue.name.clone()), queue.encode_to_vec());
        }
        Ok(Self { messages: settings, has_secrets })
    }

    pub(crate) fn to_file(&self) -> Result<File, Failure> {
        write_lines(self.messages.iter().map(|((kind, name), message)| {
            let line = Line { kind: *kind, name: name.clone(), hex: to_hex(message) };
            Ok(serde_json::to_string(&line).expect("the line has only text"))
        }))
    }

    pub(crate) fn read(file: &File, has_secrets: bool) -> Result<Self, Failure> {
        let parse = |line: Result<String, Failure>| {
            let line = serde_json::from_str::<Line>(&line?).ok();
            let setting = line.and_then(|line| Some(((line.kind, line.name), from_hex(&line.hex)?)));
            setting.ok_or_else(|| temporary_error(io::Error::other("a setting is of a later release; upgrade cairn")))
        };
        read_lines(file).map(parse).collect::<Result<_, _>>().map(|messages| Self { messages, has_secrets })
    }

    /// Stores the `wanted` settings that are missing. With all settings and `overwrite`, also replaces those that
    /// differ, except queues and disabled access keys. Removes none.
    pub(super) async fn restore(
        &self,
        client: &Client,
        wanted: WantedSettings,
        options: &RestoreOptions,
        notify: Notify,
        report: &mut RestoreReport,
        mut on_problem: impl FnMut(Failure),
    ) -> Result<(), Failure> {
        let (is_all, counts) = (wanted == WantedSettings::All, report.settings.get_or_insert_default());
        let has_secrets = self.has_secrets && is_all;
        let existing = match Self::read_cluster(client, has_secrets).await {
            Err(ClientError::AccessDenied { .. }) if !is_all => {
                notify(format_args!("backup restore: only an administrator restores quotas and snapshot schedules"));
                return Ok(());
            }
            existing => existing?.messages,
        };
        let now_ms = client.access_key_listing().await?.now_ms;
        let only_in_cluster = existing.iter().filter(|(setting, _)| !self.messages.contains_key(setting));
        let other_keys = only_in_cluster.filter_map(|((kind, _), message)| access_key(*kind, message));
        let other_names: BTreeSet<String> = other_keys.map(|key| key.name).collect();
        let (snapshots, mut withheld) = (client.snapshots().await?, 0);
        for (setting @ (kind, name), message) in &self.messages {
            // A schedule would delete the snapshots that it has left behind, and a trial must leave no lock.
            let is_harmful = || {
                snapshots.iter().any(|it| it.schedule == *name || it.name.starts_with(&format!("{name}-")))
                    || options.no_versions && locks(message)
            };
            if !is_all && (matches!(kind, Kind::AccessKey | Kind::Queue) || *kind == Kind::Schedule && is_harmful()) {
                if *kind == Kind::Schedule && !existing.contains_key(setting) {
                    notify(format_args!(
                        "backup restore: only --settings restores the snapshot schedule {name}, which would delete \
                         or lock snapshots"
                    ));
                }
                withheld += u64::from(*kind != Kind::Schedule && !existing.contains_key(setting));
                continue;
            }
            if *kind == Kind::AccessKey && *name == Peer::ADMINISTRATOR_KEY.to_string() {
                for warning in first_administrator_warnings(message, existing.get(setting)) {
                    notify(format_args!("backup restore: {warning}"));
                }
                continue;
            }
            let (key, message) = (access_key(*kind, message), &as_of(*kind, message, now_ms));
            let subject = match kind {
                Kind::AccessKey => format!("access key {:?} ({name})", key.as_ref().map_or("", |key| &key.name)),
                Kind::Quota => format!("quota of {name}"),
                Kind::Schedule if locks(message) => format!("snapshot schedule {name} with its lock"),
                Kind::Schedule => format!("snapshot schedule {name}"),
                Kind::Queue => format!("queue {name}"),
            };
            let is_enabled = access_key(*kind, message).is_some_and(|key| !key.disabled);
            let problem = match existing.get(setting) {
                Some(current) if is_same(*kind, current, message) => {
                    counts.present += 1;
                    continue;
                }
                Some(_) if !is_all => {
                    counts.skipped += 1;
                    notify(format_args!("backup restore: kept the present {subject}, which differs from the backup"));
                    continue;
                }
                Some(current) if is_enabled && access_key(*kind, current).is_some_and(|key| key.disabled) => {
                    conflict(&subject, REVOKED_MESSAGE)
                }
                Some(_) if *kind == Kind::Queue => conflict(&subject, QUEUE_CONFLICT_MESSAGE),
                Some(_) if !options.overwrite => conflict(&subject, CONFLICT_MESSAGE),
                current => match store(client, *kind, name, message, current.is_some() && has_secrets).await {
                    Ok(()) => {
                        counts.restored += 1;
                        report
                            .enabled_access_keys
                            .extend(key.iter().filter(|_| is_enabled).map(|key| key.name.clone()));
                        if current.is_some() {
                            notify(format_args!("backup restore: replaced the {subject}"));
                        } else if *kind == Kind::Queue {
                            notify(format_args!("backup restore: restored the {subject}, {EMPTY_QUEUE_MESSAGE}"));
                        } else if key.is_some_and(|key| other_names.contains(&key.name)) {
                            notify(format_args!("backup restore: restored the {subject}, {NAMESAKE_MESSAGE}"));
                        } else if *kind != Kind::AccessKey {
                            notify(format_args!("backup restore: restored the {subject}"));
                        }
                        continue;
                    }
                    Err(error) if affects_every_key(&error) => return Err(error.into()),
                    Err(error) => not_stored(&subject, &error.into()),
                },
            };
            counts.left += 1;
            on_problem(problem);
        }
        counts.skipped += withheld;
        if withheld > 0 {
            notify(format_args!(
                "backup restore: only --settings restores the missing access keys and queues ({withheld})"
            ));
        }
        if !self.has_secrets && !report.enabled_access_keys.is_empty() {
            notify(format_args!("backup restore: {NO_SECRETS_MESSAGE}"));
        }
        Ok(())
    }
}

fn locks(schedule: &[u8]) -> bool {
    SnapshotSchedule::decode(schedule).is_ok_and(|schedule| schedule.lock_ms > 0)
}

/// Returns `None` for a setting of another kind, and for an invalid message, which [`store`] refuses.
fn access_key(kind: Kind, message: &[u8]) -> Option<AccessKey> {
    (kind == Kind::AccessKey).then(|| ImportS3KeyRequest::decode(message).ok()?.key)?
}

/// Disables an access key that has expired by `now_ms`, as the masters do. They refuse to store it otherwise.
fn as_of(kind: Kind, message: &[u8], now_ms: u64) -> Vec<u8> {
    match ImportS3KeyRequest::decode(message) {
        Ok(saved) if kind == Kind::AccessKey && saved.key.as_ref().is_some_and(|key| key.is_expired(now_ms)) => {
            ImportS3KeyRequest { key: saved.key.map(|key| AccessKey { disabled: true, ..key }), ..saved }
                .encode_to_vec()
        }
        _ => message.to_vec(),
    }
}

/// Compares two settings. Backups of 0.7.0 do not record which secrets are declared, so that is no difference.
fn is_same(kind: Kind, one: &[u8], other: &[u8]) -> bool {
    let key = |message| Some(ImportS3KeyRequest { declared_id: String::new(), ..Message::decode(message).ok()? });
    one == other || kind == Kind::AccessKey && key(one).is_some() && key(one) == key(other)
}

/// Returns the warnings about the saved `message` of the first administrator, which is never restored: its record would
/// disable that of a cluster with new credentials, and its S3 secret may have been revoked.
fn first_administrator_warnings(message: &[u8], current: Option<&Vec<u8>>) -> Vec<&'static str> {
    let decode = |message: &[u8]| ImportS3KeyRequest::decode(message).unwrap_or_default();
    let (saved, current) = (decode(message), current.map_or_default(|current| decode(current)));
    let is_limited = saved.key.as_ref().is_some_and(|key| key.disabled || key.expires_at_ms() > 0);
    let limit = (is_limited && saved.key != current.key).then_some(FIRST_ADMINISTRATOR_MESSAGE);
    let secret = (!saved.secret.is_empty() && saved.secret != current.secret).then_some(FIRST_SECRET_MESSAGE);
    limit.into_iter().chain(secret).collect()
}

/// With `replaces`, an access key that exists gets exactly the saved secret, or none.
async fn store(client: &Client, kind: Kind, name: &str, message: &[u8], replaces: bool) -> Result<(), ClientError> {
    let invalid = |error: prost::DecodeError| ClientError::InvalidRequest { why: error.to_string() };
    match kind {
        Kind::Quota => client.set_quota(name, Some(QuotaLimits::decode(message).map_err(invalid)?)).await.map(drop),
        Kind::Schedule => client
            .set_snapshot_schedule(name, Some(&SnapshotSchedule::decode(message).map_err(invalid)?))
            .await
            .map(drop),
        Kind::Queue => client.create_queue(&Queue::decode(message).map_err(invalid)?, false).await,
        Kind::AccessKey => {
            let saved = ImportS3KeyRequest::decode(message).map_err(invalid)?;
            if !replaces && !saved.imported_id.is_empty() && !saved.secret.is_empty() {
                return client.import_s3_key(saved).await;
            }
            let key = saved.key.unwrap_or_default();
            let id = AccessKeyId::from_wire(&key.id).map_err(|error| ClientError::protocol("backup", error))?;
            client.put_access_key(key).await?;
            let secret = Some(saved.secret.as_str()).filter(|secret| !secret.is_empty());
            if replaces || secret.is_some() {
                client.set_declared_s3_secret(id, secret, &saved.declared_id).await
            } else {
                Ok(())
            }
        }
    }
}

#[test]
fn access_key_that_expired_after_the_backup_returns_disabled() {
    let key = Some(AccessKey { expires_at_ms: Some(10), ..AccessKey::default() });
    let saved = ImportS3KeyRequest { key, ..ImportS3KeyRequest::default() }.encode_to_vec();
    assert_eq!(as_of(Kind::AccessKey, &saved, 9), saved);
    assert!(access_key(Kind::AccessKey, &as_of(Kind::AccessKey, &saved, 11)).unwrap().disabled);
}
