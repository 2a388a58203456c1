//! The names of a listing without attributes, and their compact wire form.

use super::{FileKind, Key};
use crate::{Refusal, wire};

/// The position of the type bits in a mode.
const KIND_SHIFT: u32 = 12;

/// A key or a subdirectory in a listing without attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedName {
    /// The key, or the prefix of a subdirectory with its final `/`.
    pub key: Key,
    /// The file number, or 0 for a subdirectory without a marker.
    pub file: u64,
    /// The size of the file.
    pub size_bytes: u64,
    /// The type of the file.
    pub kind: FileKind,
}

impl ListedName {
    /// Validates and unpacks `names`.
    pub fn unpack(names: &wire::ListedNames) -> Result<Vec<Self>, Refusal> {
        let malformed = || Refusal::invalid("the list of names is malformed".to_owned());
        let count = names.shared_bytes.len();
        if [names.files.len(), names.sizes_bytes.len(), names.kinds.len()] != [count; 3] {
            return Err(malformed());
        }
        let (mut unpacked, mut key) = (Vec::with_capacity(count), Vec::new());
        let mut suffixes = names.suffixes.split_inclusive(|byte| *byte == 0);
        for at in 0..count {
            let shared = names.shared_bytes[at] as usize;
            let Some([suffix @ .., 0]) = suffixes.next().filter(|_| shared <= key.len()) else {
                return Err(malformed());
            };
            key.truncate(shared);
            key.extend_from_slice(suffix);
            unpacked.push(Self {
                key: std::str::from_utf8(&key).map_err(|_| malformed())?.try_into()?,
                file: names.files[at],
                size_bytes: names.sizes_bytes[at],
                kind: FileKind::of_mode(names.kinds[at] << KIND_SHIFT),
            });
        }
        suffixes.next().map_or(Ok(unpacked), |_| Err(malformed()))
    }
}

/// Builds a [`wire::ListedNames`].
#[derive(Debug, Default)]
pub struct NamePacker {
    names: wire::ListedNames,
    suffixes: Vec<u8>,
    previous: String,
}

impl NamePacker {
    /// Appends the valid key `key`.
    pub fn push(&mut self, key: &str, file: u64, size_bytes: u64, kind: FileKind) {
        let pairs = key.bytes().zip(self.previous.bytes());
        let shared = pairs.take_while(|(own, other)| own == other).fold(0_u32, |count, _| count + 1);
        self.suffixes.extend_from_slice(&key.as_bytes()[shared as usize..]);
        self.suffixes.push(0);
        self.names.shared_bytes.push(shared);
        self.names.files.push(file);
        self.names.sizes_bytes.push(size_bytes);
        self.names.kinds.push(kind as u32 >> KIND_SHIFT);
        key.clone_into(&mut self.previous);
    }

    /// Returns the number of names.
    #[must_use]
    pub fn count(&self) -> usize {
        self.names.files.len()
    }

    /// Returns the message, or `None` if there are no names.
    #[must_use]
    pub fn finish(self) -> Option<wire::ListedNames> {
        (self.count() > 0).then(|| wire::ListedNames { suffixes: self.suffixes.into(), ..self.names })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::{FileKind, ListedName, NamePacker, wire};

    const KINDS: [FileKind; 4] = [FileKind::Regular, FileKind::Symlink, FileKind::Fifo, FileKind::Socket];

    proptest! {
        #[test]
        fn names_survive_packing(files in btree_map("[aäö/]{1,5}", (any::<u64>(), any::<u64>(), 0..4_usize), 0..40)) {
            let (mut packer, mut expected) = (NamePacker::default(), Vec::new());
            for (key, (file, size_bytes, kind)) in files {
                packer.push(&key, file, size_bytes, KINDS[kind]);
                expected.push(ListedName { key: key.try_into().unwrap(), file, size_bytes, kind: KINDS[kind] });
            }
            prop_assert_eq!(ListedName::unpack(&packer.finish().unwrap_or_default()).unwrap(), expected);
        }
    }

    #[test]
    fn malformed_names_are_refused() {
        let unpack = |suffixes: &'static [u8], shared: &[u32]| {
            let (files, sizes_bytes, kinds) = (vec![1], vec![1], vec![0]);
            let (suffixes, shared_bytes) = (suffixes.into(), shared.to_vec());
            ListedName::unpack(&wire::ListedNames { suffixes, shared_bytes, files, sizes_bytes, kinds })
        };
        assert!(unpack(b"a\0", &[0]).is_ok());
        for suffixes in [&b""[..], b"a", b"\0", b"\xff\0", b"a\0b\0"] {
            assert!(unpack(suffixes, &[0]).is_err(), "{suffixes:?}");
        }
        assert!(unpack(b"a\0", &[1]).is_err());
        assert!(unpack(b"a\0b\0", &[0, 0]).is_err());
    }
}
