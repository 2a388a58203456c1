use std::sync::Arc;

use bytesize::ByteSize;
use cairn_client::{Client, ClientError, KeyView};
use cairn_proto::values;
use cairn_report::{ExitStatus, Failure};
use clap::Args;

use crate::arguments::history_point::SourceArguments;
use crate::connection::ClusterArguments;
use crate::names::{Name, Role, resolve_all};
use crate::output::console;

/// Number of bytes per read request.
const READ_BYTES: u64 = 1 << 20;

/// Arguments of `cairn cat`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn cat notes.txt\n  \
    cairn cat video.mp4 --offset 1MiB --length 64KiB > part.bin")]
pub(crate) struct CatArguments {
    /// Files to read, in order
    #[arg(required = true)]
    keys: Vec<String>,

    /// Byte offset at which to start reading each file
    #[arg(long, value_name = "SIZE", default_value = "0", value_parser = values::size)]
    offset: ByteSize,

    /// Number of bytes to read from each file [default: up to the end]
    #[arg(long, value_name = "SIZE", value_parser = values::size)]
    length: Option<ByteSize>,

    #[command(flatten)]
    source: SourceArguments,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl CatArguments {
    pub(crate) fn subject(&self) -> String {
        let keys: Vec<_> = self.keys.iter().map(|key| console::name_in_message(key)).collect();
        format!("cat {}", keys.join(" "))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let names = resolve_all(&mut self.cluster, &self.keys, Role::Contents).await?;
        let first = names.first().map_or("", Name::text);
        let copy =
            async |client: &Client| self.copy_all(&self.source.at.view_of_file(client, first).await?, &names).await;
        self.cluster.with_client("cat", copy).await
    }

    async fn copy_all(&self, view: &KeyView, names: &[Name]) -> Result<ExitStatus, Failure> {
        let mut status = ExitStatus::Done;
        for name in names {
            match self.copy(view, name).await {
                Ok(()) => {}
                Err(failure) if failure.is_closed_pipe() => return Ok(status),
                Err(failure) => status = console::key_failure("cat", name.given(), &failure),
            }
        }
        console::flush()?;
        Ok(status)
    }

    async fn copy(&self, view: &KeyView, name: &Name) -> Result<(), Failure> {
        let key = self.source.key_of(name)?;
        let found = if self.source.selects_past() {
            self.source.find(view, &key).await?
        } else {
            let found = view.client().look_up_for_reading(&key).await?;
            Arc::new(found.ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })?)
        };
        let reader = view.client().reader(found);
        let length = self.length.map_or(u64::MAX, |length| length.as_u64());
        let (mut at, end) = range(reader.size_bytes(), self.offset.as_u64(), length);
        while at < end {
            let wanted = usize::try_from((end - at).min(READ_BYTES)).expect("1 MiB fits in usize");
            let bytes = reader.read(at, wanted).await?;
            console::bytes(&bytes)?;
            at += bytes.len() as u64;
        }
        Ok(())
    }
}

/// Clamps the requested range to the blob's size. Returns the start and end offsets.
fn range(size_bytes: u64, offset: u64, length: u64) -> (u64, u64) {
    let start = offset.min(size_bytes);
    (start, start.saturating_add(length).min(size_bytes))
}

#[cfg(test)]
mod tests {
    use super::range;

    #[test]
    fn range_is_clamped_to_blob_size() {
        assert_eq!(range(10, 0, u64::MAX), (0, 10));
        assert_eq!(range(10, 3, 4), (3, 7));
        assert_eq!(range(10, 8, 4), (8, 10));
        assert_eq!(range(10, 11, 4), (10, 10));
        assert_eq!(range(0, 0, 1), (0, 0));
    }
}
