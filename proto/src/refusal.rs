//! Structured service errors (refusals) that a client can decode and match.
//!
//! A refusal is sent as a gRPC status whose details contain a `google.rpc.ErrorInfo` with domain `cairn`. The reason
//! names the variant and the metadata holds its fields. A status without these details is a transport failure.

use std::collections::HashMap;

use bytes::Bytes;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// The `ErrorInfo` domain of refusals.
const DOMAIN: &str = "cairn";
/// Maximum length of a refusal field on the wire, twice the maximum key length. The message and details are sent in
/// headers, and a peer closes the connection if those exceed 16 KiB.
const FIELD_LIMIT_BYTES: usize = 2048;
/// Suffix of a truncated field.
const TRUNCATION_MARK: &str = "…";
/// The label of [`RefusalCause::QuotaExceeded`].
pub const QUOTA_EXCEEDED: &str = "quota exceeded";

/// Reasons why a node is temporarily unavailable for placement. [`Refusal::TooFewNodes`] lists them in parentheses
/// after the node's name, and clients match the exact text.
pub mod late_node {
    /// The node has missed heartbeats.
    pub const SUSPECT: &str = "suspect";
    /// The node did not respond to the last request.
    pub const NOT_ANSWERING: &str = "not answering";
    /// The master was just elected and has had no response from the node yet.
    pub const NOT_HEARD_YET: &str = "not heard yet";
}

/// The error of a gRPC call: a refusal by the service or a transport failure.
#[derive(Debug, thiserror::Error)]
pub enum WireRefusal {
    /// The service refused the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The call failed in the transport, for example because of a lost connection, a timeout or overload.
    #[error("{}: {}", .0.code(), .0.message())]
    Transport(Box<Status>),
}

impl From<Status> for WireRefusal {
    fn from(status: Status) -> Self {
        match Refusal::from_status(&status) {
            Some(refusal) => Self::Refused(refusal),
            None => Self::Transport(Box::new(status)),
        }
    }
}

macro_rules! refusals {
    ($($(#[$doc:meta])* $variant:ident $(($($field:ident),+))? = $reason:literal, $code:ident, $message:literal;)*) => {
        /// The reason why a service refused a request. `Display` gives the cause, then the next step if there is one.
        #[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
        pub enum Refusal {
            $(
                $(#[$doc])*
                #[error($message)]
                $variant $({ $(
                    #[doc = concat!("The `", stringify!($field), "` value shown in the error message.")]
                    $field: String
                ),+ })?,
            )*
        }

        impl Refusal {
            /// Returns the stable name of the variant on the wire.
            #[must_use]
            pub fn reason(&self) -> &'static str {
                match self { $(Self::$variant { .. } => $reason,)* }
            }

            /// Returns the gRPC status code, for clients that do not decode the error details.
            #[must_use]
            pub fn code(&self) -> Code {
                match self { $(Self::$variant { .. } => Code::$code,)* }
            }

            fn truncate_fields(self) -> Self {
                match self { $(Self::$variant $({ $($field),+ })? => Self::$variant $({ $($field: truncate_field($field)),+ })?,)* }
            }

            fn metadata(&self) -> HashMap<String, String> {
                match self { $(
                    Self::$variant $({ $($field),+ })? => HashMap::from([
                        $($((stringify!($field).to_owned(), $field.clone())),+)?
                    ]),
                )* }
            }

            fn from_parts(reason: &str, metadata: &HashMap<String, String>) -> Option<Self> {
                let _field = |name: &str| metadata.get(name).cloned();
                match reason {
                    $($reason => Some(Self::$variant $({ $($field: _field(stringify!($field))?),+ })?),)*
                    _ => None,
                }
            }

            #[cfg(test)]
            fn one_of_each() -> Vec<Self> {
                vec![$(Self::$variant $({ $($field: format!("some {}", stringify!($field))),+ })?,)*]
            }
        }
    };
}

refusals! {
    /// This master is not the elected master. `elected` is the elected master's address, or empty if unknown.
    NotElected(elected) = "NOT_ELECTED", Unavailable, "this master is not the elected master (elected: {elected})";
    /// This master is not the Raft leader. `leader` is the leader's address, or empty if unknown.
    NotLeading(leader) = "NOT_LEADING", Unavailable, "this master is not the Raft leader (leader: {leader})";
    /// The sender is permanently excluded from the master group: it was removed, or its id belongs to another disk.
    NotMember(why) = "NOT_MEMBER", FailedPrecondition, "not a member of the master group: {why}";
    /// The request is addressed to another disk that has, or had, this master's id.
    WrongDisk(disk) = "WRONG_DISK", FailedPrecondition,
        "the request is addressed to master disk {disk}, but this master has a different disk";
    /// The requested change to the master group is not allowed.
    GroupRefused(why) = "GROUP_REFUSED", FailedPrecondition, "{why}";
    /// The service is starting or temporarily unable to serve. The caller should retry soon.
    NotReady(why) = "NOT_READY", Unavailable, "not ready: {why}";
    /// The peer belongs to another cluster.
    ForeignCluster(ours, theirs) = "FOREIGN_CLUSTER", PermissionDenied,
        "cluster mismatch: the sender belongs to cluster {theirs}, but the receiver belongs to {ours}; check the \
         configured addresses";
    /// The sender has no credentials, or its access key is not valid.
    NotAuthenticated(why) = "NOT_AUTHENTICATED", Unauthenticated, "{why}";
    /// The sender lacks the rights for the request.
    AccessDenied(why) = "ACCESS_DENIED", PermissionDenied, "{why}";
    /// The read token for the segment is missing, invalid or expired.
    TokenRefused(segment) = "TOKEN_REFUSED", PermissionDenied,
        "the read token for segment {segment} is missing or expired; look the blob up again";
    /// The request is malformed.
    InvalidRequest(why) = "INVALID_REQUEST", InvalidArgument, "invalid request: {why}";

    /// The session timed out or was closed, and its transactions were aborted.
    SessionExpired(session) = "SESSION_EXPIRED", FailedPrecondition, "session {session} has expired";
    /// The record of the request is gone, so the master cannot determine whether it was executed.
    OutcomeUnknown(why) = "OUTCOME_UNKNOWN", Aborted, "outcome unknown: {why}";

    /// The key already exists.
    KeyExists(key) = "KEY_EXISTS", AlreadyExists, "key {key:?} already exists";
    /// The key does not exist.
    KeyNotFound(key) = "KEY_NOT_FOUND", NotFound, "key {key:?} not found";
    /// The key no longer points at the blob that the client expected.
    KeyChanged(key) = "KEY_CHANGED", Aborted, "key {key:?} was changed by another client";
    /// Key changes up to log index `lost` are no longer retained. The watcher must list the keys again.
    HistoryLost(lost) = "HISTORY_LOST", OutOfRange,
        "changes up to index {lost} are no longer retained; list the keys again and start a new watch";
    /// The master has reached its limit of concurrent watches.
    TooManyWatchers(limit) = "TOO_MANY_WATCHERS", ResourceExhausted,
        "too many watches on this master (limit: {limit}); close a watch or retry later";
    /// The key is not valid.
    InvalidKey(why) = "INVALID_KEY", InvalidArgument, "invalid key: {why}";
    /// The value would exceed the size limit of the key-value service.
    ValueTooLong(key, limit) = "VALUE_TOO_LONG", OutOfRange,
        "the value of {key:?} would exceed the limit of {limit} bytes";
    /// The blob does not exist or has been deleted.
    BlobNotFound(blob) = "BLOB_NOT_FOUND", NotFound, "blob {blob} not found";
    /// The layout is invalid.
    InvalidLayout(why) = "INVALID_LAYOUT", InvalidArgument, "invalid layout: {why}";

    /// Too few nodes accept writes for the layout. `missing` lists the unavailable nodes.
    TooFewNodes(needed, serving, missing) = "TOO_FEW_NODES", Unavailable,
        "too few writable nodes: {serving} available, but the layout needs {needed} (unavailable: {missing})";
    /// The operation on a node is not allowed in the current state. `why` gives the cause and the next step.
    NodeRefused(why) = "NODE_REFUSED", FailedPrecondition, "{why}";
    /// The writable nodes or the masters have too little free space, or a quota is full.
    NoSpace(what) = "NO_SPACE", ResourceExhausted, "no space left: {what}";

    /// The command's epochs are lower than the highest that this node has seen.
    StaleOrder(seen) = "STALE_ORDER", FailedPrecondition,
        "stale command: this node has received commands from a more recently elected master ({seen})";
    /// The request is addressed to another incarnation of this node's data.
    WrongIncarnation(current) = "WRONG_INCARNATION", FailedPrecondition,
        "the node's data was wiped or restored; its incarnation is now {current}";
    /// The node has restarted since the write began, and its unsealed cells are lost.
    WrongBoot(current) = "WRONG_BOOT", FailedPrecondition,
        "the node restarted and lost its unsealed cells; its boot id is now {current}";
    /// The session is not, or no longer, admitted on this node.
    NotAdmitted(session) = "NOT_ADMITTED", FailedPrecondition, "session {session} is not admitted on this node";
    /// The segment is sealed and accepts no more cells.
    AlreadySealed(segment) = "ALREADY_SEALED", FailedPrecondition, "segment {segment} is already sealed";
    /// The stored cells differ from the totals that the writer reported.
    SealMismatch(why) = "SEAL_MISMATCH", DataLoss, "cannot seal the chunk: {why}";
    /// The node refuses writes, for example because it is full or its disk is failing.
    NodeRefusesWrites(why) = "NODE_REFUSES_WRITES", ResourceExhausted, "the node refuses writes: {why}";
    /// A cell frame arrived damaged or with the wrong cell id.
    DamagedCell(why) = "DAMAGED_CELL", DataLoss, "damaged cell: {why}";
    /// The node does not have the requested chunk or cell.
    ChunkNotFound(segment) = "CHUNK_NOT_FOUND", NotFound,
        "the requested chunk or cell of segment {segment} was not found on this node";
    /// The node's chunk differs from the one in the metadata.
    ChunkStale(segment) = "CHUNK_STALE", DataLoss, "this node's chunk of segment {segment} does not match the metadata";
    /// A chunk could not be rebuilt from the other chunks of its segment.
    RebuildFailed(why) = "REBUILD_FAILED", Unavailable, "cannot rebuild the chunk: {why}";
    /// A stored cell failed verification.
    CellCorrupt(cell) = "CELL_CORRUPT", DataLoss, "stored cell is corrupt: {cell}";
}

/// Maximum time that a writer waits for the space of deleted data.
pub const SPACE_WAIT_LIMIT: std::time::Duration = std::time::Duration::from_mins(2);

/// A cause that shares its variant of [`Refusal`] with other causes.
///
/// The released error enums cannot gain a variant or a field, so the variant's reason begins with a label, which older
/// masters and clients rely on too. Only this type knows the labels, and they must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RefusalCause {
    /// `NoSpace`: a quota is full.
    QuotaExceeded,
    /// `NotReady`: another session reserves the key. The request had no effect.
    KeyReserved,
    /// `NotReady`: the write must wait for the space of deleted data. The request had no effect.
    FreeingSpace,
    /// `NotReady`: the plan of a drain or removal continues in the background. The request had no effect.
    Planning,
    /// `NotReady`: the request must wait for the rename of a large directory. The reason changes while the masters make
    /// progress. The request had no effect.
    Renaming,
    /// `GroupRefused`: a retention or a legal hold protects the version.
    VersionLocked,
    /// `GroupRefused`: the request has a lock, but its bucket has no object lock.
    NoObjectLock,
    /// `GroupRefused`: the bucket would have object lock without enabled versioning.
    LockNeedsVersioning,
    /// `GroupRefused`: the request needs contents, but the version is a delete marker.
    DeleteMarker,
    /// `GroupRefused`: the request would delete or rename a bucket that has versions.
    BucketHasVersions,
    /// `AccessDenied`: the sender, or the caller of a gateway, may not manage versions.
    MayNotManageVersions,
    /// `InvalidRequest`: a file would replace the marker of a directory.
    IsDirectory,
    /// `GroupRefused`: the request would remove or replace only the marker of a directory that has files.
    DirectoryNotEmpty,
    /// `GroupRefused`: the rename would leave a quota or the settings of a bucket behind.
    RenameDropsSettings,
    /// `GroupRefused`: a rename or a shared copy would cross the border of a placement rule with `only`.
    CrossesPlacementBorder,
    /// `NoSpace`: the pool of a placement rule with `only` is full or too small.
    PoolIsFull,
}

impl RefusalCause {
    const fn label(self) -> &'static str {
        match self {
            Self::QuotaExceeded => QUOTA_EXCEEDED,
            Self::KeyReserved => "another client is creating",
            Self::FreeingSpace => "the nodes are full until deleted data has been freed; try again later",
            Self::Planning => "the plan is still being computed",
            Self::Renaming => "a large directory is being renamed",
            Self::VersionLocked => "the version is locked",
            Self::NoObjectLock => "the bucket has no object lock",
            Self::LockNeedsVersioning => "object lock needs versioning to be enabled",
            Self::DeleteMarker => "the version is a delete marker",
            Self::BucketHasVersions => "the bucket still has versions",
            Self::MayNotManageVersions => "the access key may not manage the versions",
            Self::IsDirectory => "a file cannot replace the directory",
            Self::DirectoryNotEmpty => "the directory is not empty",
            Self::RenameDropsSettings => "the rename would drop",
            Self::CrossesPlacementBorder => "the data would cross the border of the placement rule",
            Self::PoolIsFull => "the placement rule for",
        }
    }

    /// Returns whether `reason`, the field of a refusal or of the client error made from it, has this cause.
    #[must_use]
    pub fn labels(self, reason: &str) -> bool {
        reason.starts_with(self.label())
    }

    /// Returns the refusal with this cause. `details` continues the label.
    #[must_use]
    #[doc(hidden)]
    pub fn refusal(self, details: &str) -> Refusal {
        let why = format!("{}{details}", self.label());
        match self {
            Self::QuotaExceeded | Self::PoolIsFull => Refusal::NoSpace { what: why },
            Self::KeyReserved | Self::FreeingSpace | Self::Planning | Self::Renaming => Refusal::NotReady { why },
            Self::VersionLocked
            | Self::NoObjectLock
            | Self::LockNeedsVersioning
            | Self::DeleteMarker
            | Self::DirectoryNotEmpty
            | Self::RenameDropsSettings
            | Self::CrossesPlacementBorder
            | Self::BucketHasVersions => Refusal::GroupRefused { why },
            Self::MayNotManageVersions => Refusal::AccessDenied { why },
            Self::IsDirectory => Refusal::InvalidRequest { why },
        }
    }
}

impl Refusal {
    /// Returns the refusal of a malformed request.
    pub fn invalid(why: impl Into<String>) -> Self {
        Self::InvalidRequest { why: why.into() }
    }

    /// Returns the refusal of a write that must wait for space. Clients of all releases retry it.
    #[must_use]
    pub fn freeing_space() -> Self {
        RefusalCause::FreeingSpace.refusal("")
    }

    /// Returns the refusal of a request whose plan is unfinished. Clients of all releases retry it.
    #[must_use]
    pub fn planning(examined_chunks: u64) -> Self {
        RefusalCause::Planning
            .refusal(&format!(" (chunks examined: {examined_chunks}); repeat the command to wait for it"))
    }

    /// Returns the refusal of a request that must wait for a rename. Clients of all releases retry it.
    #[must_use]
    #[doc(hidden)]
    pub fn renaming(steps_done: u64) -> Self {
        RefusalCause::Renaming.refusal(&format!(" (step {steps_done}); try again, or check cairn status"))
    }

    /// Returns the refusal to create a key that another session reserves. Clients of all releases retry it.
    #[must_use]
    pub fn key_reserved(key: &str) -> Self {
        RefusalCause::KeyReserved.refusal(&format!(" {key:?} exclusively; try again when it has closed the file"))
    }

    /// Returns the refusal of a rename or a shared copy across the border of the rule with `only` for `prefix`.
    #[must_use]
    #[doc(hidden)]
    pub fn crosses_border(prefix: &str) -> Self {
        RefusalCause::CrossesPlacementBorder.refusal(&format!(
            " for {prefix:?}, which has --only; copy the contents instead, as cp and mv do in a mount"
        ))
    }

    /// Returns the cause, if it is more specific than the variant.
    #[must_use]
    pub fn specific_cause(&self) -> Option<RefusalCause> {
        let (causes, reason) = match self {
            Self::NoSpace { what } => (&[RefusalCause::QuotaExceeded, RefusalCause::PoolIsFull][..], what),
            Self::NotReady { why } => (
                &[
                    RefusalCause::KeyReserved,
                    RefusalCause::FreeingSpace,
                    RefusalCause::Planning,
                    RefusalCause::Renaming,
                ][..],
                why,
            ),
            Self::GroupRefused { why } => (
                &[
                    RefusalCause::VersionLocked,
                    RefusalCause::NoObjectLock,
                    RefusalCause::LockNeedsVersioning,
                    RefusalCause::DeleteMarker,
                    RefusalCause::BucketHasVersions,
                    RefusalCause::CrossesPlacementBorder,
                ][..],
                why,
            ),
            Self::AccessDenied { why } => (&[RefusalCause::MayNotManageVersions][..], why),
            Self::InvalidRequest { why } => (&[RefusalCause::IsDirectory][..], why),
            _ => return None,
        };
        causes.iter().copied().find(|cause| cause.labels(reason))
    }

    /// Returns whether this is `TooFewNodes` and some node is only temporarily unavailable, so that a retry may
    /// succeed.
    #[must_use]
    pub fn waits_for_late_nodes(&self) -> bool {
        let Self::TooFewNodes { missing, .. } = self else { return false };
        [late_node::SUSPECT, late_node::NOT_ANSWERING, late_node::NOT_HEARD_YET]
            .iter()
            .any(|why| missing.contains(&format!("({why})")))
    }

    /// Returns whether this is `NoSpace` because of a quota.
    #[must_use]
    pub fn is_quota_exceeded(&self) -> bool {
        self.specific_cause() == Some(RefusalCause::QuotaExceeded)
    }

    /// Returns whether a daemon would refuse in this way a request that was meant for another daemon.
    pub(crate) fn may_be_misdirected(&self) -> bool {
        matches!(
            self,
            Self::NotElected { .. }
                | Self::NotLeading { .. }
                | Self::ForeignCluster { .. }
                | Self::WrongIncarnation { .. }
                | Self::ChunkNotFound { .. }
                | Self::ChunkStale { .. }
        )
    }

    /// Encodes the refusal as gRPC status details, for responses that report several refusals.
    #[must_use]
    pub fn into_details(self) -> Bytes {
        Bytes::copy_from_slice(Status::from(self).details())
    }

    /// Decodes the output of [`Self::into_details`]. Returns `None` if `details` holds no refusal.
    #[must_use]
    pub fn from_details(details: Bytes) -> Option<Self> {
        Self::from_status(&Status::with_details(Code::Unknown, "", details))
    }

    /// Extracts the refusal from a gRPC status. Returns `None` if it holds none.
    #[must_use]
    pub fn from_status(status: &Status) -> Option<Self> {
        let info = status.get_details_error_info()?;
        if info.domain != DOMAIN {
            return None;
        }
        Self::from_parts(&info.reason, &info.metadata)
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let refusal = refusal.truncate_fields();
        let details = ErrorDetails::with_error_info(refusal.reason(), DOMAIN, refusal.metadata());
        Status::with_error_details(refusal.code(), refusal.to_string(), details)
    }
}

fn truncate_field(mut field: String) -> String {
    if field.len() > FIELD_LIMIT_BYTES {
        field.truncate(field.floor_char_boundary(FIELD_LIMIT_BYTES - TRUNCATION_MARK.len()));
        field.push_str(TRUNCATION_MARK);
    }
    field
}

impl From<crate::ids::InvalidId> for Refusal {
    fn from(error: crate::ids::InvalidId) -> Self {
        Self::InvalidRequest { why: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::{Refusal, RefusalCause, WireRefusal};
    use tonic::Status;

    #[test]
    fn causes_keep_the_reasons_of_older_versions() {
        let not_ready = |why: &str| Refusal::NotReady { why: why.to_owned() };
        let freeing = "the nodes are full until deleted data has been freed; try again later";
        for (cause, older) in [
            (RefusalCause::QuotaExceeded, Refusal::NoSpace { what: "quota exceeded".to_owned() }),
            (RefusalCause::KeyReserved, not_ready("another client is creating")),
            (RefusalCause::FreeingSpace, not_ready(freeing)),
            (RefusalCause::Planning, not_ready("the plan is still being computed")),
        ] {
            assert_eq!(cause.refusal(""), older);
            assert_eq!(cause.refusal(" and details").specific_cause(), Some(cause));
        }
        assert_eq!(not_ready("quota exceeded").specific_cause(), None);
    }

    #[test]
    fn every_refusal_round_trips() {
        for refusal in Refusal::one_of_each() {
            assert_eq!(Refusal::from_status(&Status::from(refusal.clone())), Some(refusal.clone()));
            assert_eq!(Refusal::from_details(refusal.clone().into_details()), Some(refusal));
        }
    }

    #[test]
    fn long_refusal_is_truncated_to_fit_headers() {
        for missing in ["node-1 (dead), ".repeat(10_000), "ключ".repeat(10_000)] {
            let refusal = Refusal::TooFewNodes { needed: "5".into(), serving: "4".into(), missing: missing.clone() };
            let status = Status::from(refusal);
            let mut headers = tonic::codegen::http::HeaderMap::new();
            status.add_header(&mut headers).unwrap();
            let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
            assert!(bytes < 16 << 10, "{bytes} bytes of headers");
            let Some(Refusal::TooFewNodes { missing: reported, .. }) = Refusal::from_status(&status) else {
                panic!("expected TooFewNodes, got {status:?}");
            };
            assert!(missing.starts_with(reported.strip_suffix('…').unwrap()), "{reported}");
        }
    }

    #[test]
    fn waits_only_for_temporarily_unavailable_nodes() {
        let refusal =
            |missing: &str| Refusal::TooFewNodes { needed: "5".into(), serving: "4".into(), missing: missing.into() };
        assert!(refusal("node-1 (dead), node-2 (not answering)").waits_for_late_nodes());
        assert!(refusal("node-1 (suspect)").waits_for_late_nodes());
        assert!(!refusal("node-1 (dead), node-2 (full)").waits_for_late_nodes());
        assert!(!Refusal::NotReady { why: "(suspect)".into() }.waits_for_late_nodes());
    }

    #[test]
    fn status_without_details_is_transport_failure() {
        assert!(matches!(WireRefusal::from(Status::unavailable("gone")), WireRefusal::Transport(_)));
    }
}
