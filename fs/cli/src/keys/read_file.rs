//! The file that a queue's worker has read for its command. The command may delete or rename only those contents,
//! because newer ones would leave the queue unprocessed.

use cairn_client::{Client, ClientError};
use cairn_proto::records::{DELIMITER, Key, KeyEntry, Precondition, StampedEntry};
use cairn_report::Failure;

use crate::connection::ClusterArguments;

/// Identifies the contents by their file, serial and size, because a recoding changes the blob.
#[derive(Debug)]
pub(crate) struct ReadFile {
    pub(crate) key: Key,
    file: u64,
    serial: u64,
    size_bytes: u64,
}

impl ReadFile {
    /// The variable in which the command gets the result of [`Self::describe`].
    pub(crate) const VARIABLE: &str = "CAIRN_READ";

    pub(crate) fn describe(entry: &KeyEntry, masters: &str) -> String {
        format!("{}/{}/{}/{masters}", entry.file, entry.serial, entry.size_bytes)
    }

    /// Returns the file if this process belongs to a worker's command, and one of `keys` names it in its cluster.
    pub(crate) fn among<'a>(
        mut keys: impl Iterator<Item = &'a str>,
        cluster: &ClusterArguments,
    ) -> Result<Option<Self>, Failure> {
        let Some(key) = std::env::var("CAIRN_KEY").ok().filter(|own| keys.any(|key| key == own)) else {
            return Ok(None);
        };
        let Some(text) = std::env::var(Self::VARIABLE).ok().filter(|text| !text.is_empty()) else { return Ok(None) };
        let invalid = || Failure::usage(format!("{} was not set by a queue's worker; unset it", Self::VARIABLE));
        let [file, serial, size_bytes, masters] = text.splitn(4, '/').collect::<Vec<_>>()[..] else {
            return Err(invalid());
        };
        let [Ok(file), Ok(serial), Ok(size_bytes)] = [file, serial, size_bytes].map(str::parse::<u64>) else {
            return Err(invalid());
        };
        let read = Self { key: Key::try_from(key.as_str())?, file, serial, size_bytes };
        Ok((masters == cluster.masters_text()?).then_some(read))
    }

    /// Returns the key's entry, or `None` if it has none. Fails if it has other contents.
    pub(crate) async fn check(&self, client: &Client) -> Result<Option<StampedEntry>, Failure> {
        let Some(found) = client.look_up(&self.key).await? else { return Ok(None) };
        let entry = found.entry();
        if entry.file == self.file && entry.grown_since <= self.serial && entry.size_bytes == self.size_bytes {
            Ok(Some(found.stamped_entry()))
        } else {
            Err(changed())
        }
    }

    /// Returns whether a directory has the name of the file.
    pub(crate) async fn has_directory(&self, client: &Client) -> Result<bool, ClientError> {
        let Ok(marker) = Key::try_from(format!("{}{DELIMITER}", self.key)) else { return Ok(false) };
        Ok(client.view().find_name(&marker).await?.directory.is_some())
    }

    /// Deletes the file if it is unchanged. Returns false if it does not exist.
    pub(crate) async fn delete(&self, client: &Client) -> Result<bool, Failure> {
        let Some(found) = self.check(client).await? else { return Ok(false) };
        match client.delete(&self.key, Precondition::Blob(found.entry.blob)).await {
            Ok(()) => Ok(true),
            Err(ClientError::KeyNotFound { .. }) => Ok(false),
            Err(ClientError::KeyChanged { .. }) => Err(changed()),
            Err(error) => Err(error.into()),
        }
    }

    /// Renames the file if it is unchanged.
    pub(crate) async fn rename(&self, client: &Client, to: &Key, no_replace: bool) -> Result<(), Failure> {
        let found = self.check(client).await?.ok_or_else(|| ClientError::KeyNotFound { key: self.key.to_string() })?;
        // The masters compare the file and its attributes, whose modification time changes with the contents.
        if client.rename_after((&self.key, to), no_replace, None, &found).await? { Ok(()) } else { Err(changed()) }
    }
}

fn changed() -> Failure {
    Failure::other("the file has changed since the worker read it, so it stays for another run")
}
