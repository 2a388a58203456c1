//! The operations that the cluster's settings and the client's rights allow.

use cairn_codec::Layout;
use cairn_proto::records::Key;
use cairn_proto::security::Right;

use crate::client::Client;
use crate::error::ClientError;

impl Client {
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
