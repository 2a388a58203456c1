use std::time::SystemTime;

use cairn_codec::Layout;
use cairn_proto::records::{Attributes, Precondition};
use nix::unistd::{getegid, geteuid};

/// Permission bits of a blob that is stored without attributes.
const DEFAULT_MODE: u32 = 0o644;

/// Options of [`Blobs::put_with`](super::Blobs::put_with) and [`Blobs::writer_with`](super::Blobs::writer_with).
///
/// ```
/// use cairn_client::{Precondition, PutOptions};
///
/// let create_only = PutOptions::default().with_precondition(Precondition::Absent);
/// ```
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
#[must_use]
pub struct PutOptions {
    pub(super) precondition: Precondition,
    pub(super) layout: Option<Layout>,
    pub(super) attributes: Option<Attributes>,
}

impl Default for PutOptions {
    fn default() -> Self {
        Self { precondition: Precondition::None, layout: None, attributes: None }
    }
}

impl PutOptions {
    /// Makes the write conditional: [`Precondition::Absent`] only creates the key, and [`Precondition::Blob`] replaces
    /// only the given version. By default, the write replaces any blob.
    pub fn with_precondition(self, precondition: Precondition) -> Self {
        Self { precondition, ..self }
    }

    /// Sets the erasure coding layout. The default is
    /// [`Client::default_layout`](crate::Client::default_layout).
    pub fn with_layout(self, layout: Layout) -> Self {
        Self { layout: Some(layout), ..self }
    }

    /// Sets the attributes that mounts show. By default, a replaced file keeps its mode and owner, and a new one has
    /// mode 0644 and the effective user and group of this process. Both get the time of the commit.
    pub fn with_attributes(self, attributes: Attributes) -> Self {
        Self { attributes: Some(attributes), ..self }
    }

    pub(super) fn attributes_at_commit(&self) -> Attributes {
        self.attributes.unwrap_or_else(|| {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            Attributes {
                mode: DEFAULT_MODE,
                uid: geteuid().as_raw(),
                gid: getegid().as_raw(),
                mtime_seconds: i64::try_from(now.as_secs()).unwrap_or(i64::MAX),
                mtime_nanoseconds: now.subsec_nanos(),
            }
        })
    }
}
