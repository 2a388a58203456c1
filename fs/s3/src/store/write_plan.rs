//! Checks a write before its data is received, and commits it under the same conditions.

use std::time::SystemTime;

use cairn_client::{
    Attributes, BlobWriter, ClientError, CommitOptions, CommitTarget, Committed, Composition, ETag, Key, KeyEntry,
    Precondition, UserAttributes,
};
use cairn_proto::records::{AttributeMask, AttributeMerge, DELIMITER};
use cairn_proto::security::Right;
use cairn_proto::wire::{ObjectLock, OverwritePolicy};
use futures_util::future::join;
use s3s::{S3Error, S3Result, s3_error};

use super::caller::Caller;
use super::settings;
use super::shared::Store;
use crate::error::{no_such_bucket, no_such_upload, precondition_failed, to_s3};
use crate::model::conditions::WriteCondition;
use crate::model::names::{ObjectName, UPLOADS};
use crate::model::object::new_attributes;

/// The start of the message of a refused replacement.
const EXISTS: &str = "the object exists";

/// The data of a new blob.
pub(crate) enum Contents {
    Written(Box<BlobWriter>),
    Shared(Composition),
}

/// A commit whose contents are still missing. The masters check all its conditions in one command.
#[derive(Debug, Clone)]
pub(crate) struct WritePlan {
    key: Key,
    /// The marker of the bucket.
    marker: Key,
    precondition: Precondition,
    options: CommitOptions,
    /// The file's attributes, if they are not those of a new object.
    attributes: Option<Attributes>,
    /// Whether a concurrent change of the key makes the request's condition false.
    conflict_fails_condition: bool,
    /// Whether the caller has the right to replace an existing object.
    may_replace: bool,
}

impl WritePlan {
    /// Plans the creation of `key`, which belongs to the bucket with `marker`, without checking the caller's rights.
    pub(crate) fn internal(caller: &Caller, marker: &Key, key: Key) -> Self {
        let required_keys = if key == *marker { Vec::new() } else { vec![marker.clone()] };
        Self {
            key,
            marker: marker.clone(),
            precondition: Precondition::Absent,
            options: CommitOptions { required_keys, on_behalf_of: caller.signer(), ..CommitOptions::default() },
            attributes: None,
            conflict_fails_condition: false,
            may_replace: true,
        }
    }

    /// Plans the write of an object. Fails now if the commit would fail now, so that no data is sent in vain.
    pub(crate) async fn object(
        store: &Store,
        caller: &Caller,
        name: &ObjectName,
        condition: &WriteCondition,
        lock: Option<ObjectLock>,
    ) -> S3Result<Self> {
        caller.require(Right::Write, name.key.as_str())?;
        caller.require_for(condition, &name.key)?;
        if lock.is_some_and(|lock| lock.legal_hold()) {
            caller.require_to_manage_versions(&name.key)?;
        }
        let may_replace = caller.may(Right::Delete, name.key.as_str());
        // This setting may be outdated, so only the masters' answer refuses a write.
        let was_write_once = caller.was_write_once();
        let conflict_fails_condition = matches!(condition, WriteCondition::Absent | WriteCondition::Matches(_));
        let needs_entry = *condition != WriteCondition::None || !may_replace || was_write_once;
        let find = async { if needs_entry { store.client.view().entry(&name.key).await } else { Ok(None) } };
        let (lock, current) = join(store.check_lock(&name.marker, lock), find).await;
        let (lock, current) = (lock?, current.map_err(to_s3)?);
        condition.check(current.as_ref())?;
        if current.is_some() {
            if !may_replace {
                return Err(needs_delete_right());
            }
            if was_write_once
                && store.client.cluster_settings().await.map_err(to_s3)?.overwrite() == OverwritePolicy::Worm
            {
                return Err(write_once());
            }
        }
        let mut plan =
            Self { conflict_fails_condition, may_replace, ..Self::internal(caller, &name.marker, name.key.clone()) };
        (plan.options.lock, plan.options.attribute_merge) = (lock, Some(AttributeMerge::KEEP_ACCESS));
        plan.precondition = match (condition, current) {
            (WriteCondition::Matches(_) | WriteCondition::Differs(_), Some(current)) => {
                Precondition::Blob(current.entry.blob)
            }
            (WriteCondition::Absent | WriteCondition::Differs(_), _) => Precondition::Absent,
            _ if !may_replace => Precondition::Absent,
            _ => Precondition::None,
        };
        Ok(if *condition == WriteCondition::Exists { plan.requiring(name.key.clone()) } else { plan })
    }

    /// Returns the explicit lock of the new version.
    pub(crate) const fn lock(&self) -> Option<ObjectLock> {
        self.options.lock
    }

    /// Makes the new contents public if `is_public` is set. Fails unless the caller may publish the object `name`.
    pub(crate) async fn publishing(
        mut self,
        store: &Store,
        caller: &Caller,
        name: &ObjectName,
        is_public: bool,
    ) -> S3Result<Self> {
        if is_public {
            caller.require_to_publish(name.key.as_str())?;
            store.require_public_acls(&name.marker).await?;
        }
        self.options.publishes = is_public;
        Ok(self)
    }

    /// Makes the commit fail unless `key` exists.
    pub(crate) fn requiring(mut self, key: Key) -> Self {
        self.options.required_keys.push(key);
        self
    }

    /// Makes the commit first delete `key`, if it exists.
    pub(crate) fn deleting(mut self, key: Key) -> Self {
        self.options.before.push(Store::deletion(key));
        self
    }

    /// Makes the commit replace only the version `current`, and give the file `attributes`.
    pub(crate) fn updating(mut self, current: &KeyEntry, attributes: Attributes) -> Self {
        if self.precondition == Precondition::None {
            self.precondition = Precondition::Blob(current.blob);
        }
        // The contents stay the same, so the set-user-ID and set-group-ID bits do too.
        self.options.attribute_merge = Some(AttributeMerge::new(current.file, AttributeMask::MTIME, None));
        Self { attributes: Some(attributes), ..self }
    }

    /// Gives a new file the mode and owner of the file `source`, so that a copy or a move does not open it.
    pub(crate) fn copying_access(self, source: Attributes) -> Self {
        let new = new_attributes(&self.key, SystemTime::now());
        let mode = source.mode & if self.key.as_str().ends_with(DELIMITER) { 0o7777 } else { 0o777 };
        let copied = Attributes { mode, uid: source.uid, gid: source.gid, ..new };
        Self { attributes: source.is_regular().then_some(copied), ..self }
    }

    /// Commits `contents`. An error other than a 5xx means that nothing has changed.
    pub(crate) async fn commit(
        &self,
        store: &Store,
        contents: Contents,
        etag: Option<ETag>,
        user_attributes: UserAttributes,
    ) -> S3Result<Committed> {
        let target = CommitTarget {
            key: self.key.clone(),
            precondition: self.precondition,
            attributes: self.attributes.unwrap_or_else(|| new_attributes(&self.key, SystemTime::now())),
            options: CommitOptions { etag, user_attributes: Some(user_attributes), ..self.options.clone() },
        };
        let committed = match contents {
            Contents::Written(writer) => writer.commit_to(target).await,
            Contents::Shared(composition) => store.client.commit_composition(composition, target).await,
        };
        committed.map_err(|error| self.explain(error))
    }

    /// Converts an error of this write.
    pub(crate) fn explain(&self, error: ClientError) -> S3Error {
        match &error {
            ClientError::KeyNotFound { key } if key == self.marker.as_str() => no_such_bucket(),
            ClientError::KeyNotFound { key } if key.starts_with(UPLOADS) => no_such_upload(),
            // The commit allowed an existing key, so the masters' policy refused it.
            ClientError::KeyExists { .. } if self.precondition != Precondition::Absent => write_once(),
            ClientError::KeyExists { .. } | ClientError::KeyChanged { .. } if self.conflict_fails_condition => {
                precondition_failed()
            }
            ClientError::KeyExists { .. } if !self.may_replace => needs_delete_right(),
            ClientError::InvalidRequest { why } if self.options.lock.is_some() => s3_error!(InvalidArgument, "{why}"),
            ClientError::NotAuthenticated { why, .. } => s3_error!(AccessDenied, "{why}"),
            ClientError::AccessDenied { .. } | ClientError::Refused { .. } if self.options.publishes => {
                settings::explain(error)
            }
            _ => to_s3(error),
        }
    }
}

/// Returns whether a write failed because the existing object may not be replaced.
pub(super) fn is_refused_replacement(error: &S3Error) -> bool {
    error.message().is_some_and(|message| message.starts_with(EXISTS))
}

fn needs_delete_right() -> S3Error {
    s3_error!(AccessDenied, "{EXISTS}, and replacing it needs the delete right")
}

fn write_once() -> S3Error {
    s3_error!(AccessDenied, "{EXISTS}, and the setting overwrite = worm forbids replacing it")
}
