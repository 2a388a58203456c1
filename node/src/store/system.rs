use bytes::Bytes;

use super::Store;
use super::change::{Change, LoggedFamily};
use super::error::StoreError;
use super::writer::Durability;

impl Store {
    /// Reads the system record called `name`, if it exists.
    pub fn system_record(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        self.context.database.record(LoggedFamily::System, name.as_bytes())
    }

    /// Writes a system record without syncing, so a crash may lose the update.
    pub async fn note_system_record(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        let change = Change::Put { family: LoggedFamily::System, key: name.as_bytes().to_vec(), value };
        self.write(vec![change], Durability::Buffered).await
    }

    /// Writes a system record and syncs it to disk.
    pub async fn keep_system_record(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        let change = Change::Put { family: LoggedFamily::System, key: name.as_bytes().to_vec(), value };
        self.write(vec![change], Durability::Synced).await
    }
}
