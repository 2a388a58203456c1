use std::ops::Range;

use cairn_fs::client::{Client, ClientError, Precondition};
use cairn_proto::records::{Attributes, Key};

use super::concurrent::for_each;

/// Creates an empty file for each number, such as `key-00000017` for 17.
///
/// # Panics
/// If the Tokio runtime cannot be created.
pub fn create_keys(masters: &[String], numbers: Range<u32>) -> Result<(), ClientError> {
    for_each(masters, numbers, |client, number| create_file(client, number, &[])).map(drop)
}

/// Creates the file for `number` with the given contents.
pub(in crate::bench) async fn create_file(client: Client, number: u32, bytes: &[u8]) -> Result<(), ClientError> {
    let attributes = Attributes { mode: 0o644, ..Attributes::default() };
    let mut writer = client.writer(key(number), Precondition::Absent, None);
    writer.write(bytes).await?;
    writer.commit(attributes).await.map(drop)
}

pub(in crate::bench) fn key(number: u32) -> Key {
    Key::try_from(format!("key-{number:08}")).expect("the generated key is valid")
}
