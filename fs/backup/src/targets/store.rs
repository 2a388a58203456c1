//! The operations on objects that a directory and a bucket have in common.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use cairn_proto::RateLimit;
use cairn_report::Failure;
use parking_lot::Mutex;
use serde::Serialize;

/// Maximum size of an object. The largest is a pack.
pub(super) const MAX_OBJECT_BYTES: usize = 32 << 20;
pub(super) const FULL_ADVICE: &str = "add space at the target, or use another. If it has more than two backups, \
    or one and the data of failed runs, this frees space: cairn backup prune TARGET --keep N --unfinished --yes";

#[async_trait]
pub(super) trait Store: Send + Sync {
    /// Stores a new object, and returns its ETag. It is durable once a manifest has been stored after it.
    async fn put(&self, name: &str, body: Vec<Bytes>) -> Result<Option<String>, Failure>;

    /// Returns an object, or the part of `range` that it has.
    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Fetched<Bytes>;

    /// Returns all objects in `directory`, by their names there. Fails if the listing may be incomplete.
    async fn list(&self, directory: &str) -> Result<Vec<(String, Listed)>, Failure>;

    /// Deletes those of the objects that exist, durably.
    async fn delete(&self, names: &[String]) -> Result<(), Failure>;
}

/// The bandwidth limit and the counts of one command.
#[derive(Debug)]
pub(super) struct Meter {
    limit: Option<Arc<RateLimit>>,
    pub(super) traffic: Mutex<Traffic>,
    /// Whether an object has been refused for lack of space.
    pub(super) was_full: AtomicBool,
}

impl Meter {
    pub(super) fn new(bandwidth: u64) -> Self {
        Self { limit: RateLimit::unless_zero(bandwidth), traffic: Mutex::default(), was_full: AtomicBool::new(false) }
    }

    /// Waits until the limit allows `bytes` more.
    pub(super) async fn pace(&self, bytes: usize) {
        if let Some(limit) = &self.limit {
            limit.spend(bytes as u64).await;
        }
    }
}

/// The requests of a command to its target, and the bytes of their bodies.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Traffic {
    pub requests: u64,
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

/// The metadata of an object in a listing of the target.
#[derive(Debug, Clone)]
pub(super) struct Listed {
    pub(super) size: u64,
    pub(super) etag: Option<String>,
    pub(super) modified: SystemTime,
    /// Whether its storage class forbids reading it.
    pub(super) is_archived: bool,
}

impl Listed {
    /// Returns whether the object has `etag`; `None` if either ETag is unknown.
    pub(super) fn has_etag(&self, etag: Option<&str>) -> Option<bool> {
        Some(self.etag.as_deref()?.trim_matches('"') == etag?.trim_matches('"'))
    }
}

/// The reason that an object cannot be used. It concerns only the backups that need this object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Damage {
    #[error("the object {0} is missing or incomplete")]
    Missing(String),
    #[error("the object {0} has been altered or replaced")]
    Altered(String),
    #[error("the object {0} is in an archive storage class; thaw it, and end the lifecycle rule that moved it")]
    Archived(String),
    #[error("the object {0} is unreadable, although the target lists objects: {1}")]
    Unreadable(String, String),
    #[error("the object {0} was damaged or unreadable when it was last verified")]
    Noted(String),
    #[error("the object {0} is encrypted with a key that is not in the key file")]
    UnknownKey(String),
    #[error("the object {0} is not encrypted")]
    Unencrypted(String),
    #[error("the object {0} is encrypted")]
    Encrypted(String),
    #[error("the object {0} has the format of a later release")]
    NewerFormat(String),
}

/// The result of reading objects. The outer error ends the command.
pub(super) type Fetched<T> = Result<Result<T, Damage>, Failure>;

/// Returns the value of a [`Fetched`], or returns its error or damage to the caller.
macro_rules! intact {
    ($read:expr) => {
        match $read? {
            Ok(value) => value,
            Err(damage) => return Ok(Err(damage)),
        }
    };
}
pub(super) use intact;

impl Damage {
    /// Returns the next step if the object may be intact, and the fault is on this side.
    pub(super) fn local_remedy(&self) -> Option<&'static str> {
        match self {
            Self::UnknownKey(_) => Some("set encryption_key to the key file of these backups, or add their key to it"),
            Self::Unencrypted(_) => Some("omit --target-config, or use another directory for encrypted backups"),
            Self::Encrypted(_) => Some("pass --target-config FILE, with the encryption_key of these backups"),
            Self::NewerFormat(_) => Some("upgrade cairn"),
            Self::Missing(_) | Self::Altered(_) | Self::Archived(_) | Self::Unreadable(..) | Self::Noted(_) => None,
        }
    }
}
