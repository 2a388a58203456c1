use cairn_proto::records::Key;
use cairn_proto::security::Right;

use crate::error::ClientError;
use crate::shared::Client;

impl Client {
    /// Fails with [`ClientError::AccessDenied`] if the client's access key lacks one of `rights` on `key`, as of the
    /// last heartbeat. This lets a caller fail early; the masters still check every request.
    pub async fn check_rights(&self, key: &Key, rights: &[Right]) -> Result<(), ClientError> {
        let session = self.connection.sessions.current(self.connection.deadline()).await?;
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
