//! The operations that the masters' versions, the cluster's settings and the client's rights allow.

use cairn_codec::Layout;
use cairn_proto::records::Key;
use cairn_proto::security::Right;

use crate::client::Client;
use crate::connection::Connection;
use crate::error::{ClientError, MASTER_TOO_OLD};

/// A feature whose requests an older master would ignore or not answer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Feature {
    /// History, quotas and recoding.
    History,
    Directories,
    Locks,
    SymbolicLinks,
    UserAttributes,
    /// FIFOs and sockets.
    SpecialFiles,
    /// Finding a file by its number.
    FileIdentity,
    /// The right and the bucket settings for object versions.
    Versions,
}

impl Connection {
    /// Returns whether the masters support `feature`, as of the last heartbeat.
    pub(crate) async fn supports(&self, feature: Feature) -> Result<bool, ClientError> {
        let cluster = self.session().await?.cluster();
        Ok(match feature {
            Feature::History => cluster.serves_history,
            Feature::Versions => cluster.serves_versions,
            Feature::Directories | Feature::Locks | Feature::SymbolicLinks | Feature::UserAttributes => {
                cluster.allows_file_tree
            }
            Feature::SpecialFiles | Feature::FileIdentity => cluster.allows_file_identity,
        })
    }

    /// Refuses the operation `what` unless the masters support `feature`.
    pub(crate) async fn require(&self, feature: Feature, what: &'static str) -> Result<(), ClientError> {
        let why = match feature {
            Feature::History | Feature::Locks | Feature::FileIdentity | Feature::Versions => MASTER_TOO_OLD,
            Feature::Directories => "they need support from all masters; start and upgrade the masters",
            Feature::SymbolicLinks => "symbolic links need support from all masters; start and upgrade them",
            Feature::UserAttributes => "extended attributes need support from all masters; start and upgrade them",
            Feature::SpecialFiles => "FIFOs and sockets need support from all masters; start and upgrade them",
        };
        if self.supports(feature).await? { Ok(()) } else { Err(ClientError::Refused { what, why: why.to_owned() }) }
    }
}

impl Client {
    /// Fails with [`ClientError::Refused`] unless all masters support directories.
    pub async fn check_directories(&self) -> Result<(), ClientError> {
        self.connection.require(Feature::Directories, "use directories").await
    }

    /// Returns whether all masters support symbolic links and extended attributes.
    pub async fn allows_links_and_user_attributes(&self) -> Result<bool, ClientError> {
        self.connection.supports(Feature::UserAttributes).await
    }

    /// Returns whether all masters support FIFOs and sockets.
    pub async fn allows_special_files(&self) -> Result<bool, ClientError> {
        self.connection.supports(Feature::SpecialFiles).await
    }

    /// Returns whether all masters support locks.
    #[doc(hidden)]
    pub async fn allows_locks(&self) -> Result<bool, ClientError> {
        self.connection.supports(Feature::Locks).await
    }

    /// Returns whether a commit may have holes or more than 64 extents, which all masters must support. The answer is
    /// that of the last heartbeat, and false until this client has opened a session.
    pub fn allows_extent_pages(&self) -> bool {
        self.connection.sessions.allows_pages()
    }

    /// Returns the layout for blobs written without one:
    /// [`ClientOptions::layout`](crate::ClientOptions::layout) if set, otherwise the cluster's default. Opens a
    /// session if necessary.
    pub async fn default_layout(&self) -> Result<Layout, ClientError> {
        if let Some(layout) = self.connection.options.layout {
            return Ok(layout);
        }
        Ok(self.connection.session().await?.cluster().default_layout)
    }

    /// Returns whether the cluster forbids overwriting keys, as of the last heartbeat. Opens a session if necessary.
    pub async fn is_write_once(&self) -> Result<bool, ClientError> {
        Ok(self.connection.session().await?.cluster().is_write_once)
    }

    /// Returns whether this client has all rights on all `keys`, which is required to batch changes to them.
    pub async fn owns(&self, keys: &[&Key]) -> bool {
        let session = self.connection.session().await;
        session.is_ok_and(|session| keys.iter().all(|key| session.owns(key)))
    }

    /// Fails with [`ClientError::AccessDenied`] if the client's access key lacks one of `rights` on `key`, as of the
    /// last heartbeat. This lets a caller fail early; the masters still check every request.
    pub async fn check_rights(&self, key: &Key, rights: &[Right]) -> Result<(), ClientError> {
        let session = self.connection.session().await?;
        let Some(missing) = rights.iter().find(|right| !session.may(**right, key)) else { return Ok(()) };
        let (right, key) = (missing.name(), key.as_str());
        let why = format!("the access key may not {right} {key:?}; use an access key created with --{right}");
        Err(ClientError::AccessDenied { what: "change the file", why })
    }

    /// Fails if this client may not replace the file under `key`, with the reason why it cannot do `what`. The masters
    /// would only answer that the key exists.
    #[doc(hidden)]
    pub async fn check_replace(&self, key: &Key, what: &'static str) -> Result<(), ClientError> {
        self.check_rights(key, &[Right::Write, Right::Delete]).await?;
        if self.is_write_once().await? {
            let why = "the setting overwrite = worm forbids replacing stored files".to_owned();
            return Err(ClientError::Refused { what, why });
        }
        Ok(())
    }
}
