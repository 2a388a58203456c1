//! Builds the RPCs that `requests.txt` describes. Each has its own session.

use bytes::Bytes;
use cairn_codec::{CellId, Frame};
use cairn_proto::ids::BlobId;
use cairn_proto::records::VersionId;
use cairn_proto::wire::{self, BucketSettingKind, RetentionMode};
use prost::Message;

use super::connection::Connection;
use super::vault::Target;

const MARKER: &str = "vault/";
const NODE_SERVICES: [&str; 4] = ["Chunks/", "ChunkBatches/", "ChunkRecoding/", "NodeControl/"];

/// Builds a message whose other fields have their defaults.
macro_rules! message {
    ($name:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update, reason = "only some callers set all fields")]
        let message = wire::$name { $($field $(: $value)?,)* ..Default::default() };
        message
    }};
}

macro_rules! encoded {
    ($($message:tt)*) => { message!($($message)*).encode_to_vec() };
}

/// Sends a request to the master, or to each node that has a chunk of `target`.
pub(super) fn send(connection: &Connection, rpc: &str, request: &str, target: &Target) -> Vec<Result<(), String>> {
    let session = Session::open(connection, target);
    if NODE_SERVICES.iter().any(|service| rpc.starts_with(service)) {
        return session.found.nodes.iter().map(|node| session.send_to_node(rpc, request, node)).collect();
    }
    vec![session.send_to_master(rpc, request)]
}

pub(super) fn retain(connection: &Connection, target: &Target, retention: wire::Retention) -> Result<(), String> {
    let session = Session::open(connection, target);
    connection.send(None, "ObjectVersions/SetObjectLock", session.retain(retention)).map(drop)
}

struct Session<'a> {
    connection: &'a Connection,
    id: u64,
    key: String,
    version_id: u64,
    found: wire::LookUpResponse,
    entry: wire::KeyEntry,
    version: wire::ObjectVersion,
}

impl<'a> Session<'a> {
    fn open(connection: &'a Connection, target: &Target) -> Self {
        let request = wire::OpenSessionRequest { version: cairn_proto::VERSION.to_owned(), ..Default::default() };
        let opened: wire::OpenSessionResponse = connection.call("Metadata/OpenSession", &request).unwrap();
        let (key, version_id) = (target.key.to_owned(), target.id.parse::<VersionId>().unwrap().to_wire());
        let target = Some(wire::look_up_request::Target::Key(key.clone()));
        let lookup = message!(LookUpRequest { target, version_id, with_version: true });
        let found: wire::LookUpResponse = connection.call("Metadata/LookUp", &lookup).unwrap();
        let (entry, version) = (found.entry.clone().unwrap(), found.version.unwrap());
        Self { connection, id: opened.session, key, version_id, found, entry, version }
    }

    fn request(&self, sequence: u64) -> wire::RequestId {
        wire::RequestId { client: self.id, sequence, lowest_unanswered: sequence }
    }

    fn transaction(&self) -> wire::TransactionId {
        wire::TransactionId { session: self.id, sequence: 1 }
    }

    fn send_to_master(&self, rpc: &str, name: &str) -> Result<(), String> {
        let request = match rpc {
            _ if name == "empty" => Vec::new(),
            "Metadata/CommitBlob" | "ObjectVersions/CommitVersion" => self.commit(name).encode_to_vec(),
            "Recoding/Recode" => return self.weaken(rpc),
            "Buckets/AdvanceLifecyclePass" => self.expiry()?,
            _ => self.change_of_key(name).or_else(|| self.change_of_lock(name)).unwrap_or_else(|| self.other(name)),
        };
        let response = self.connection.send(None, rpc, request)?;
        if rpc == "ObjectVersions/DeleteObjects" {
            let refusal = wire::DeleteObjectsResponse::decode(response).unwrap().deleted.remove(0).refusal;
            return if refusal.is_empty() { Ok(()) } else { Err(String::from_utf8_lossy(&refusal).into_owned()) };
        }
        Ok(())
    }

    /// Returns a commit of zeros that have the length of the target.
    /// Requests a layout without code chunks for the version's blob, and polls until that has an outcome.
    fn weaken(&self, rpc: &str) -> Result<(), String> {
        let request = encoded!(RecodeRequest {
            id: cairn_proto::ids::CommandId::generate().to_wire(),
            target: Some(wire::recode_request::Target::Blob(self.entry.blob.clone())),
            layout: self.found.segments[0].layout.map(|layout| wire::Layout { code: 0, ..layout }),
        });
        loop {
            let response = wire::RecodeResponse::decode(self.connection.send(None, rpc, request.clone())?).unwrap();
            if response.outcome() != wire::RecodeOutcome::Running {
                return Ok(());
            }
        }
    }

    fn commit(&self, name: &str) -> wire::CommitBlobRequest {
        let on = |blob: &Bytes| {
            Some(wire::Precondition { condition: Some(wire::precondition::Condition::Blob(blob.clone())) })
        };
        let mut commit = message!(CommitBlobRequest {
            request: Some(self.request(1)),
            key: self.key.clone(),
            blob: BlobId::generate().to_wire(),
            size_bytes: self.entry.size_bytes,
            digest: vec![0; 32].into(),
            attributes: self.entry.attributes,
        });
        match name {
            "overwrite $KEY" => {}
            "claim to append to $KEY" => (commit.appends, commit.precondition) = (true, on(&self.entry.blob)),
            "claim to recode $KEY" => (commit.recodes, commit.precondition) = (true, on(&self.entry.blob)),
            "keep a refused write of $KEY" => (commit.keeps_refused, commit.precondition) = (true, on(&commit.blob)),
            "delete $KEY and the bucket first" => commit.before = deletions(&self.key),
            "reuse the blob id of $ID" => commit.blob = self.entry.blob.clone(),
            "import over $ID" => commit.imports = Some(self.import()),
            "seal the segment of $ID again" => {
                let (segment, transaction) = (self.found.segments[0].clone(), Some(self.transaction()));
                commit.sealed = Some(wire::Segment { uses: 0, transaction, ..segment });
                commit.extents = self.found.blob.clone().unwrap().extents;
            }
            _ => panic!("unknown commit: {name}"),
        }
        commit
    }

    fn import(&self) -> wire::VersionImport {
        let wire::ObjectVersion { number, is_null, is_latest, created_at_ms, .. } = self.version;
        message!(VersionImport { number, is_null, is_latest, created_at_ms, replaces: self.entry.blob.clone() })
    }

    fn change_of_key(&self, name: &str) -> Option<Vec<u8>> {
        let (request, key, blob) = (Some(self.request(1)), self.key.clone(), self.entry.blob.clone());
        let change = Some(wire::change_user_attributes_request::Change::ReplaceAll(wire::UserAttributes::default()));
        let rename_directory = |from: &str, to: &str| {
            encoded!(RenameDirectoryRequest { request, from: from.into(), to: to.into(), allows_batches: true })
        };
        Some(match name {
            "delete $KEY" => encoded!(DeleteRequest { request, key }),
            "delete the bucket" => encoded!(DeleteRequest { request, key: MARKER.into() }),
            "delete $KEY and the bucket" => encoded!(ChangeNamesRequest { request, changes: deletions(&key) }),
            "remove the bucket" => encoded!(RemoveDirectoryRequest { request, marker: MARKER.into() }),
            "discard an unfinished $KEY" => {
                let version = Some(wire::UnfinishedId { key, number: self.found.applied_index, ..Default::default() });
                encoded!(DiscardUnfinishedRequest { request, version })
            }
            "purge $KEY" => encoded!(PurgeRequest { request, key }),
            "purge the bucket" => encoded!(PurgeRequest { request, key: MARKER.into() }),
            "purge $KEY and the bucket" => {
                let purge = |key| Some(wire::batched_change::Call::Purge(message!(PurgeRequest { key })));
                let changes = [key, MARKER.into()].map(|key| wire::BatchedChange { call: purge(key) }).into();
                encoded!(ChangeKeysRequest { request, changes })
            }
            "rename $KEY" => encoded!(RenameRequest { request, from: key, to: "vault/moved".into() }),
            "rename the marker" => encoded!(RenameRequest { request, from: MARKER.into(), to: "moved/".into() }),
            "rename the directory" => rename_directory("vault/dir/", "vault/moved/"),
            "rename the bucket" => rename_directory(MARKER, "moved/"),
            "restore $KEY" => encoded!(RestoreVersionRequest { request, key, at_index: self.found.applied_index }),
            "backdate $KEY" => {
                let attributes = self.entry.attributes.map(|old| wire::Attributes { mtime_seconds: 1, ..old });
                encoded!(SetAttributesRequest { request, key, blob, attributes })
            }
            "strip $KEY" => encoded!(ChangeUserAttributesRequest { request, key, change }),
            "strip $ID" => encoded!(ChangeUserAttributesRequest { request, key, change, version_id: self.version_id }),
            "publish $KEY" => encoded!(SetPublicRequest { request, key, blob, is_public: true }),
            _ => return None,
        })
    }

    fn change_of_lock(&self, name: &str) -> Option<Vec<u8>> {
        let (request, key, version_id) = (Some(self.request(1)), self.key.clone(), self.version_id);
        let old = self.version.lock.unwrap().retention.unwrap();
        Some(match name {
            "destroy $ID" => {
                let deletions = vec![message!(ObjectDeletion { key, version_id })];
                encoded!(DeleteObjectsRequest { request, deletions, bypasses_governance: true })
            }
            "import over $ID" => encoded!(ImportDeleteMarkerRequest { request, key, imports: Some(self.import()) }),
            "unlock $ID" => self.retain(wire::Retention::default()),
            "shorten $ID" => self.retain(wire::Retention { until_ms: old.until_ms - 1, ..old }),
            "weaken $ID" => self.retain(wire::Retention { mode: RetentionMode::Governance.into(), ..old }),
            "suspend versioning" => self.setting(BucketSettingKind::Versioning, "suspended").encode_to_vec(),
            "remove versioning" => self.setting(BucketSettingKind::Versioning, "").encode_to_vec(),
            "remove object lock" => self.setting(BucketSettingKind::ObjectLock, "").encode_to_vec(),
            _ => return None,
        })
    }

    fn retain(&self, retention: wire::Retention) -> Vec<u8> {
        let (request, key, version_id) = (Some(self.request(1)), self.key.clone(), self.version_id);
        let change = Some(wire::set_object_lock_request::Change::Retention(retention));
        encoded!(SetObjectLockRequest { request, key, version_id, change, bypasses_governance: true })
    }

    fn setting(&self, kind: BucketSettingKind, document: &str) -> wire::SetBucketSettingRequest {
        let expires_versions = kind == BucketSettingKind::Lifecycle;
        let setting = Some(message!(BucketSetting { kind: kind.into(), document: document.into(), expires_versions }));
        message!(SetBucketSettingRequest { request: Some(self.request(1)), marker: MARKER.into(), setting })
    }

    /// Sets new rules, which start a pass. Returns a request that reports the target as expired.
    fn expiry(&self) -> Result<Vec<u8>, String> {
        // The gateway cannot parse these rules, so it leaves the pass to this session.
        let rules = self.setting(BucketSettingKind::Lifecycle, &format!("rules of session {}", self.id));
        let changed: wire::BucketChangeResponse = self.connection.call("Buckets/SetBucketSetting", &rules)?;
        Ok(encoded!(AdvanceLifecyclePassRequest {
            request: Some(self.request(2)),
            pass: Some(message!(LifecyclePass { marker: MARKER.into(), version: changed.applied_index })),
            expired: vec![message!(ListedKey { key: self.key.clone(), entry: Some(self.entry.clone()) })],
            expired_versions: vec![message!(ExpiredVersion { key: self.key.clone(), number: self.version.number })],
        }))
    }

    /// Returns a request that names the target's segment or records, or the node with its first chunk.
    fn other(&self, name: &str) -> Vec<u8> {
        let (request, transaction, key) = (Some(self.request(1)), Some(self.transaction()), self.key.clone());
        let (segment, node) = (self.found.segments[0].id.clone(), self.found.segments[0].chunks[0].node.clone());
        let nodes: Vec<Bytes> = self.found.nodes.iter().map(|node| node.id.clone()).collect();
        let open = message!(OpenTransactionState {
            transaction,
            segment: segment.clone(),
            nodes: nodes.clone(),
            key: key.clone()
        });
        let record = format!("../object-head/{key}");
        match name {
            "open $KEY" => encoded!(OpenTransactionRequest { transaction, key }),
            "claim to write $ID" => encoded!(HeartbeatRequest { session: self.id, transactions: vec![open] }),
            "replace a node of $ID" => encoded!(ReplaceTargetRequest { open: Some(open) }),
            "abort $ID" => encoded!(AbortTransactionRequest { transaction, segment, nodes }),
            "adopt $ID" => encoded!(AdoptOrphanRequest { segment, salvage: true }),
            "supply zeros for $ID" => {
                let (blob, data) = (self.entry.blob.clone(), Some(self.commit("overwrite $KEY")));
                encoded!(SupplyBlobRequest { session: self.id, blob, data })
            }
            "close" => encoded!(CloseSessionRequest { session: self.id }),
            "evict the writer of $ID" => {
                encoded!(EvictClientRequest { session: self.found.segments[0].transaction.unwrap().session })
            }
            "put the record of $KEY" => encoded!(PutValueRequest { request, key: record }),
            "append to the record of $KEY" => encoded!(AppendValueRequest { request, key: record, suffix: segment }),
            "drain a node" => encoded!(SetNodeIntentRequest { node, intent: wire::NodeState::Draining.into() }),
            "retire a node" => encoded!(RetireRequest { nodes: vec![node], start: true, accept_lower_tolerance: true }),
            "mark $DEAD as removed" => encoded!(SetNodeIntentRequest { node, intent: wire::NodeState::Removed.into() }),
            "remove a node" | "remove $DEAD" => encoded!(RemoveNodeRequest { node, accept_loss: true }),
            "remove the master" => encoded!(RemoveMasterRequest { master: 1 }),
            _ => panic!("unknown request: {name}"),
        }
    }

    fn send_to_node(&self, rpc: &str, name: &str, node: &wire::NodeInfo) -> Result<(), String> {
        let request = match name {
            "empty" => Vec::new(),
            "delete $ID" => encoded!(DeleteBlobRequest { segments: vec![self.found.segments[0].id.clone()] }),
            "overwrite $ID" => self.write_to_chunk(rpc, node)?,
            _ => panic!("unknown request: {name}"),
        };
        self.connection.send(Some(node.address.as_str()), rpc, request).map(drop)
    }

    fn write_to_chunk(&self, rpc: &str, node: &wire::NodeInfo) -> Result<Vec<u8>, String> {
        // The transaction makes the nodes admit the session.
        self.send_to_master("Metadata/OpenTransaction", "open $KEY")?;
        let segment = &self.found.segments[0];
        let chunk = u8::try_from(segment.chunks.iter().position(|chunk| chunk.node == node.id).unwrap()).unwrap();
        let cell = CellId { segment: segment.id[..].try_into().unwrap(), stripe: 0, row: 0, chunk };
        let frame = Frame::from_payload(&cell, &[0; 64]);
        let digest: Bytes = frame.digest().as_bytes().to_vec().into();
        let (expected, cells) =
            (Some(message!(Chunk { cells: 1, length_bytes: 64, digest })), vec![frame.into_bytes()]);
        let target = Some(wire::ChunkTarget {
            transaction: Some(self.transaction()),
            segment: segment.id.clone(),
            chunk_index: chunk.into(),
            incarnation: node.incarnation.clone(),
            boot: node.boot.clone(),
            attempt: 1,
        });
        Ok(if rpc == "Chunks/PutChunk" {
            encoded!(PutChunkRequest { target, cells })
        } else {
            encoded!(SealBlobRequest { target, cells, expected })
        })
    }
}

impl Drop for Session<'_> {
    /// The end of a session aborts the transactions that it has claimed.
    fn drop(&mut self) {
        if let Err(error) = self.send_to_master("Metadata/CloseSession", "close") {
            println!("cannot close session {}: {error}", self.id);
        }
    }
}

/// Returns the deletions of `key` and of its bucket.
fn deletions(key: &str) -> Vec<wire::NameChange> {
    let delete = |key: &str| Some(wire::name_change::Change::Delete(message!(DeleteRequest { key: key.into() })));
    vec![message!(NameChange { change: delete(key) }), message!(NameChange { change: delete(MARKER) })]
}
