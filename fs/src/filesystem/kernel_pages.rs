//! What the kernel has of the bytes of a file, and who reads them by way of it.
//!
//! The pages of an inode are of one version, and so is the length that the kernel ends reads at. A file that grew keeps its
//! inode: only the page in which it ended is another. Of a file that was written over, the old bytes stay under the inode as
//! long as somebody needs them there, and the new ones are shown under another.

use std::sync::Arc;

use cairn_proto::records::KeyEntry;
use parking_lot::Mutex;

use super::blob_store::OpenBlob;

/// A program that asks so often for the attributes of a file, and reads nothing in between, waits for the file to change.
const QUESTIONS_OF_A_FOLLOWER: u32 = 3;

/// A handle that only reads.
pub(super) struct Reader<B> {
    caller: u32,
    state: Mutex<ReaderState<B>>,
}

struct ReaderState<B> {
    /// `None`: it was opened while the file was written here, and has read nothing else.
    blob: Option<Arc<B>>,
    /// It has come to the end of what it was opened at, and goes on with the file as it is.
    follows: bool,
    questions: u32,
}

impl<B: OpenBlob> Reader<B> {
    /// Of a committed file; `caller` is the thread that opened it.
    pub(super) fn of_blob(blob: Arc<B>, caller: u32) -> Arc<Self> {
        Self::new(Some(blob), caller)
    }

    /// Of a file that is being written here.
    pub(super) fn of_session(caller: u32) -> Arc<Self> {
        Self::new(None, caller)
    }

    fn new(blob: Option<Arc<B>>, caller: u32) -> Arc<Self> {
        let follows = blob.is_none();
        Arc::new(Self { caller, state: Mutex::new(ReaderState { blob, follows, questions: 0 }) })
    }

    /// What it reads of what is committed.
    pub(super) fn blob(&self) -> Option<Arc<B>> {
        let mut state = self.state.lock();
        state.questions = 0;
        state.blob.clone()
    }

    /// Whether its bytes up to `end` are others now that the file has `entry`: it grew, or was written over and this handle
    /// follows it.
    pub(super) fn is_behind(&self, entry: &KeyEntry, end: u64) -> bool {
        let state = self.state.lock();
        match state.blob.as_ref().map(|blob| blob.entry()) {
            None => true,
            Some(own) if entry.begins_with(&own) => entry.serial != own.serial && end > own.size_bytes,
            Some(_) => state.follows,
        }
    }

    /// Whether it reads the bytes up to `end` of a file that is being written here and is `size_bytes` long by now. If they
    /// are behind the end of what it was opened at, it follows the file from then on.
    pub(super) fn follows(&self, size_bytes: u64, end: u64) -> bool {
        let mut state = self.state.lock();
        let own_size_bytes = state.blob.as_ref().map_or(0, |blob| blob.entry().size_bytes);
        state.follows |= end > own_size_bytes && size_bytes > own_size_bytes;
        state.follows
    }

    /// It goes on with `blob`.
    pub(super) fn go_on_with(&self, blob: Arc<B>) {
        let mut state = self.state.lock();
        (state.blob, state.follows) = (Some(blob), true);
    }

    fn needs_other_than(&self, new: &KeyEntry) -> bool {
        let state = self.state.lock();
        !state.follows && state.blob.as_ref().is_some_and(|blob| !new.begins_with(&blob.entry()))
    }

    fn keeps(&self) -> bool {
        !self.state.lock().follows
    }
}

/// What it takes to show another version of a file under an inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VersionSwitch {
    /// Nothing.
    Fits,
    /// Pages from this offset on must be dropped before the kernel hears of the new length.
    Drops {
        /// The offset.
        from: u64,
    },
    /// It cannot be: somebody reads the old bytes.
    Occupied,
}

/// The pages of one inode.
pub(super) struct KernelPages<B> {
    /// The version that they are of. `None`: of none for certain, and dropped at the next opening.
    version: Option<KeyEntry>,
    readers: Vec<Arc<Reader<B>>>,
}

impl<B> Default for KernelPages<B> {
    fn default() -> Self {
        Self { version: None, readers: Vec::new() }
    }
}

impl<B: OpenBlob> KernelPages<B> {
    /// What it takes to show `new`.
    pub(super) fn change_to(&self, new: &KeyEntry) -> VersionSwitch {
        if self.readers.iter().any(|reader| reader.needs_other_than(new)) {
            return VersionSwitch::Occupied;
        }
        match &self.version {
            Some(old) if old.begins_with(new) => VersionSwitch::Fits,
            Some(old) if new.begins_with(old) => VersionSwitch::Drops { from: old.size_bytes },
            _ if self.readers.is_empty() => VersionSwitch::Fits,
            _ => VersionSwitch::Drops { from: 0 },
        }
    }

    /// `new` is shown from now on, and [`VersionSwitch::Drops`] was done.
    pub(super) fn changed_to(&mut self, new: &KeyEntry) {
        self.version = match self.version {
            Some(old) if old.begins_with(new) => Some(old),
            Some(old) if new.begins_with(&old) => Some(*new),
            _ => (!self.readers.is_empty()).then_some(*new),
        };
    }

    /// A file was written here and is now `new`. `grew`: nothing but that.
    pub(super) fn written(&mut self, new: &KeyEntry, grew: bool) {
        self.version = self.version.filter(|_| grew).map(|_| *new);
    }

    /// Whether a handle reads by way of them.
    pub(super) fn are_read(&self) -> bool {
        !self.readers.is_empty()
    }

    /// Whether a handle needs the bytes as they are.
    pub(super) fn are_kept(&self) -> bool {
        self.readers.iter().any(|reader| reader.keeps())
    }

    /// A handle begins to read: `shown`, or `None` if the file is being written here. Returns whether the pages that are
    /// there are right.
    pub(super) fn add(&mut self, reader: Arc<Reader<B>>, shown: Option<KeyEntry>) -> bool {
        self.readers.push(reader);
        std::mem::replace(&mut self.version, shown).is_some()
    }

    /// A handle is closed.
    pub(super) fn remove(&mut self, reader: &Arc<Reader<B>>) {
        if let Some(at) = self.readers.iter().position(|known| Arc::ptr_eq(known, reader)) {
            self.readers.swap_remove(at);
        }
    }

    /// `caller` asks for the attributes. If all who have the file open do nothing but that, they follow it from now on.
    pub(super) fn asked_by(&self, caller: u32) {
        for reader in &self.readers {
            if reader.caller == caller {
                reader.state.lock().questions += 1;
            }
        }
        let only_asks = |reader: &Arc<Reader<B>>| {
            let state = reader.state.lock();
            state.follows || state.questions >= QUESTIONS_OF_A_FOLLOWER
        };
        if self.readers.iter().all(only_asks) {
            self.all_follow();
        }
    }

    /// The bytes are written over where they are: whoever reads them sees the file as it is from now on.
    pub(super) fn all_follow(&self) {
        for reader in &self.readers {
            reader.state.lock().follows = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use cairn_codec::{Digest, Layout};
    use cairn_proto::ids::BlobId;
    use cairn_proto::records::{Attributes, Extent, KeyEntry};

    use super::{KernelPages, OpenBlob, Reader, VersionSwitch};
    use crate::client::ClientError;
    use crate::filesystem::Placement;

    struct Version(KeyEntry);

    impl OpenBlob for Version {
        fn entry(&self) -> KeyEntry {
            self.0
        }

        fn extents(&self) -> Vec<Extent> {
            Vec::new()
        }

        fn layout(&self) -> Option<Layout> {
            None
        }

        fn placement(&self) -> Placement {
            Placement::default()
        }

        fn digest(&self) -> Digest {
            Digest::ZERO
        }

        async fn read(&self, _offset: u64, _length: usize) -> Result<Bytes, ClientError> {
            Ok(Bytes::new())
        }
    }

    fn entry(serial: u64, grown_since: u64) -> KeyEntry {
        let (blob, attributes) = (BlobId::generate(), Attributes::default());
        KeyEntry { blob, serial, size_bytes: 100 * serial, attributes, file: 1, grown_since }
    }

    fn reader(entry: KeyEntry, caller: u32) -> Arc<Reader<Version>> {
        Reader::of_blob(Arc::new(Version(entry)), caller)
    }

    #[test]
    fn grown_file_drops_only_its_last_page() {
        let mut pages = KernelPages::default();
        let (first, grown) = (entry(1, 1), entry(2, 1));
        assert!(!pages.add(reader(first, 1), Some(first)), "nobody knows what is there");
        assert_eq!(pages.change_to(&first), VersionSwitch::Fits);
        assert_eq!(pages.change_to(&grown), VersionSwitch::Drops { from: 100 });
        pages.changed_to(&grown);
        assert_eq!(pages.change_to(&grown), VersionSwitch::Fits);
        assert_eq!(pages.change_to(&first), VersionSwitch::Fits, "an answer that comes late");
        assert!(pages.add(reader(grown, 2), Some(grown)));
    }

    #[test]
    fn overwritten_file_keeps_old_pages_for_their_readers() {
        let mut pages = KernelPages::default();
        let (first, other) = (entry(1, 1), entry(2, 2));
        let early = reader(first, 1);
        pages.add(early.clone(), Some(first));
        assert_eq!(pages.change_to(&other), VersionSwitch::Occupied);
        pages.remove(&early);
        assert_eq!(pages.change_to(&other), VersionSwitch::Fits);
        pages.changed_to(&other);
        assert!(!pages.add(reader(other, 1), Some(other)), "its pages are of the old bytes");
    }

    #[test]
    fn readers_at_the_end_follow_the_file() {
        let mut pages = KernelPages::default();
        let (first, other) = (entry(1, 1), entry(2, 2));
        let (tail, poller) = (reader(first, 1), reader(first, 2));
        pages.add(tail.clone(), Some(first));
        pages.add(poller, Some(first));
        assert!(!tail.is_behind(&other, 1000), "it keeps its bytes");
        assert!(!tail.follows(200, 100) && !tail.follows(100, 200) && tail.follows(101, 101));
        assert!(tail.is_behind(&other, 10));
        assert_eq!(pages.change_to(&other), VersionSwitch::Occupied);
        (0..2).for_each(|_| pages.asked_by(2));
        assert_eq!(pages.change_to(&other), VersionSwitch::Occupied);
        pages.asked_by(2);
        assert_eq!(pages.change_to(&other), VersionSwitch::Drops { from: 0 });
    }
}
