use std::sync::Arc;

use cairn_proto::ids::SessionId;
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;
use tokio::sync::watch;

use super::connection::Connection;
use crate::client::error::ClientError;
use crate::client::options::ClientOptions;

/// A connection to a cluster, cheap to clone. All clones share one session, one set of node
/// connections, one write budget and one cell cache.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) connection: Arc<Connection>,
}

impl Client {
    /// Asks nobody yet. For what any master answers, as [`Self::masters`] and [`Self::leader`] do, also where none is
    /// elected.
    pub async fn open(options: ClientOptions) -> Result<Self, ClientError> {
        Ok(Self { connection: Connection::open(options).await? })
    }

    /// Finds the elected master. No session is opened before one is needed.
    pub async fn connect(options: ClientOptions) -> Result<Self, ClientError> {
        let client = Self::open(options).await?;
        let connection = &client.connection;
        // Any key will do: what counts is that an elected master answers.
        let probe = wire::ListRequest { limit: 1, ..wire::ListRequest::default() };
        match connection.ask("connect to the cluster", MetadataClient::LIST, probe).await {
            Ok(answer) => connection.open_segments.observe_index(answer.applied_index),
            // It knows the client's access key, which may list some keys alone.
            Err(ClientError::AccessDenied { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(client)
    }

    /// Makes open files survive a pause or disconnection of this client for the masters' `open_file_timeout`, instead of
    /// their `session_timeout`. If the process dies, its uncommitted chunks stay as long. A mount does this by itself.
    ///
    /// Applies to sessions opened later, so call it before the first read or write.
    pub fn keep_open_files(&self) {
        self.connection.sessions.keep_open_files();
    }

    /// Returns the number of the latest session, and of each later one.
    pub(crate) fn session_ids(&self) -> watch::Receiver<Option<SessionId>> {
        self.connection.sessions.ids()
    }

    /// Ends the session of a process that has died. Retries until the client's deadline, which outlasts an election.
    pub(crate) async fn close_session_of_dead_process(&self, session: SessionId) -> Result<(), ClientError> {
        self.connection.sessions.close_by_id(session, self.connection.deadline()).await
    }

    /// Ends the session. Segments still being written are aborted.
    pub async fn close(self) {
        self.connection.sessions.close().await;
    }
}
