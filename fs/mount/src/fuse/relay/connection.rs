//! One command's connection, and the rule for each of its calls.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_client::{Client, RequestContext};
use cairn_proto::transport::WireMessage;
use cairn_proto::wire::directories_client::DirectoriesClient;
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::quotas_client::QuotasClient;
use cairn_proto::wire::relay_request::Call;
use cairn_proto::wire::relay_response::Result as RelayResult;
use cairn_proto::wire::settings_client::SettingsClient;
use cairn_proto::{Origin, Refusal, wire};
use lru::LruCache;
use parking_lot::Mutex;
use prost::Message;

use super::key_history::KeyHistories;
use crate::filesystem::{FileSystem, Inode, User};
use crate::fuse::options::ShownAttributes;

/// Number of the latest positions in listings of changes that a connection keeps.
const CURSORS_LIMIT: NonZeroUsize = NonZeroUsize::new(256).expect("not 0");

/// The facts about a command that the kernel and `/proc` had when it connected.
pub(in crate::fuse) struct Caller {
    pub(in crate::fuse) user: User,
    pub(in crate::fuse) origin: Origin,
    /// The directory through which it connected, and the start of the keys in that without the mount's prefix.
    pub(in crate::fuse) directory: Inode,
    pub(in crate::fuse) path: String,
    pub(in crate::fuse) files: Arc<FileSystem>,
    pub(in crate::fuse) shown: ShownAttributes,
}

pub(super) struct Connection {
    pub(super) client: Client,
    pub(super) caller: Caller,
    /// The start of the keys that the mount shows.
    pub(super) prefix: String,
    /// The start of the keys that the command reaches.
    pub(super) scope: String,
    allows_changes: AtomicBool,
    /// The sessions that the command has opened at the masters.
    pub(super) sessions: Mutex<Vec<u64>>,
    pub(super) histories: KeyHistories,
    /// The keys at which listings continue, by the text that the command got in their place.
    pub(super) cursors: Mutex<LruCache<String, String>>,
}

impl Connection {
    pub(super) fn new(client: Client, prefix: &str, caller: Caller) -> Self {
        let (allows_changes, sessions, histories) = Default::default();
        let (scope, cursors) = (format!("{prefix}{}", caller.path), Mutex::new(LruCache::sparse(CURSORS_LIMIT)));
        Self { client, caller, prefix: prefix.to_owned(), scope, allows_changes, sessions, histories, cursors }
    }

    pub(super) fn allow_changes(&self) {
        self.allows_changes.store(true, Ordering::Release);
    }

    pub(super) fn allows_changes(&self) -> bool {
        self.allows_changes.load(Ordering::Acquire)
    }

    /// Returns the encoded response to an encoded request.
    pub(super) async fn serve(&self, request: Bytes) -> Bytes {
        let result = RequestContext::with_origin(Some(self.caller.origin.clone()), self.call(request)).await;
        let result = result.map_or_else(|refusal| RelayResult::Refusal(refusal.into_details()), RelayResult::Response);
        wire::RelayResponse { result: Some(result) }.encode_to_vec().into()
    }

    async fn call(&self, request: Bytes) -> Result<Bytes, Refusal> {
        // Another directory may have the keys of the scope after a rename.
        match self.caller.files.keys_below(self.caller.directory).await {
            Ok(path) if path == self.caller.path => {}
            Ok(_) => return Err(denied("the directory has moved meanwhile; repeat the command")),
            Err(error) => return Err(Refusal::NotReady { why: error.to_string() }),
        }
        match wire::RelayRequest::decode(request).map_err(|error| Refusal::invalid(error.to_string()))?.call {
            Some(Call::Master(call)) => self.call_master(call).await,
            Some(Call::Read(range)) => Box::pin(self.read_version(range)).await,
            Some(Call::Caller(_)) => {
                let origin = wire::Origin { host: cairn_proto::host_name(), ..self.caller.origin.fields().clone() };
                Ok(origin.encode_to_vec().into())
            }
            Some(Call::Query(query)) => Box::pin(self.check_query(query)).await.map(|()| Bytes::new()),
            None => Err(needs_access_key()),
        }
    }

    async fn call_master(&self, wire::MasterCall { path, request }: wire::MasterCall) -> Result<Bytes, Refusal> {
        macro_rules! rules {
            ($($method:expr => $rule:ident,)*) => {$(
                if path == $method.path() {
                    let request = WireMessage::read_from(request).map_err(|error| Refusal::invalid(error.message()))?;
                    return Ok(Box::pin(self.$rule(request)).await?.to_bytes());
                }
            )*};
        }
        rules! {
            MetadataClient::OPEN_SESSION => open_session,
            MetadataClient::HEARTBEAT => heartbeat,
            MetadataClient::CLOSE_SESSION => close_session,
            HistoryClient::CREATE_SNAPSHOT => hold_state,
            HistoryClient::DELETE_SNAPSHOT => release_state,

            MetadataClient::LOOK_UP => look_up,
            MetadataClient::LIST => list,
            MetadataClient::GET_STATUS => status,
            DirectoriesClient::FIND_NAME => find_name,
            HistoryClient::RESOLVE_POINT => resolve_point,
            HistoryClient::LIST_VERSIONS => list_versions,
            HistoryClient::LIST_DELETED => list_deleted,
            HistoryClient::LIST_GAPS => list_gaps,
            HistoryClient::LIST_KEY_CHANGES => list_key_changes,
            HistoryClient::LIST_LOST_SETTINGS => list_lost_settings,
            HistoryClient::LIST_SNAPSHOTS => list_snapshots,
            QuotasClient::LIST_QUOTAS => list_quotas,
            QuotasClient::GET_QUOTAS => quotas_over,
            SettingsClient::GET_SETTINGS => settings,

            HistoryClient::RESTORE_VERSION => restore,
            HistoryClient::DISCARD_UNFINISHED => discard_unfinished,
            MetadataClient::COMMIT_BLOB => commit,
            MetadataClient::DELETE => delete,
            MetadataClient::RENAME => rename,
            MetadataClient::SET_ATTRIBUTES => set_attributes,
            MetadataClient::CHANGE_NAMES => change_attributes,
            DirectoriesClient::RENAME_DIRECTORY => rename_directory,
            DirectoriesClient::REMOVE_DIRECTORY => remove_directory,
        }
        Err(needs_access_key())
    }
}

pub(super) fn denied(why: impl Into<String>) -> Refusal {
    Refusal::AccessDenied { why: why.into() }
}

pub(super) fn needs_access_key() -> Refusal {
    denied("a mount does not do that for its users; repeat the command with --access-key FILE")
}
