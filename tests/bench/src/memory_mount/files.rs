use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;

/// Inode number of the root directory. Files have higher numbers.
pub(super) const ROOT: u64 = 1;

/// The reference-counted contents of a file.
pub(super) type File = Arc<RwLock<Vec<u8>>>;

/// The files of the root directory, indexed by name and by inode number.
#[derive(Debug)]
pub(super) struct Files {
    by_name: HashMap<OsString, u64>,
    by_number: BTreeMap<u64, (OsString, File)>,
    last: u64,
}

impl Default for Files {
    fn default() -> Self {
        Self { by_name: HashMap::new(), by_number: BTreeMap::new(), last: ROOT }
    }
}

impl Files {
    /// Creates or truncates the file `name`, and returns its inode number.
    pub(super) fn create(&mut self, name: &OsStr) -> u64 {
        if let Some((number, file)) = self.lookup_name(name) {
            file.write().clear();
            return number;
        }
        self.last += 1;
        self.by_name.insert(name.to_owned(), self.last);
        self.by_number.insert(self.last, (name.to_owned(), File::default()));
        self.last
    }

    pub(super) fn lookup_name(&self, name: &OsStr) -> Option<(u64, File)> {
        let number = *self.by_name.get(name)?;
        Some((number, self.file(number)?))
    }

    pub(super) fn file(&self, number: u64) -> Option<File> {
        self.by_number.get(&number).map(|(_, file)| file.clone())
    }

    /// Removes the file `name`. Returns false if it does not exist.
    pub(super) fn remove(&mut self, name: &OsStr) -> bool {
        let number = self.by_name.remove(name);
        number.is_some_and(|number| self.by_number.remove(&number).is_some())
    }

    /// Returns the files whose inode number is greater than `number`, in ascending order.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = (u64, &OsStr, &File)> {
        let files = self.by_number.range((Bound::Excluded(number), Bound::Unbounded));
        files.map(|(number, (name, file))| (*number, name.as_os_str(), file))
    }
}

#[cfg(test)]
mod tests {
    use super::{Files, ROOT};
    use std::ffi::OsStr;

    #[test]
    fn files_can_be_created_listed_and_removed() {
        let mut files = Files::default();
        let [first, second] = ["b", "a"].map(|name| files.create(OsStr::new(name)));
        assert!(ROOT < first && first < second);
        assert_eq!(files.create(OsStr::new("a")), second);
        let listed = |files: &Files, after| files.after(after).map(|(number, _, _)| number).collect::<Vec<_>>();
        assert_eq!(listed(&files, ROOT), [first, second]);
        assert_eq!(listed(&files, first), [second]);
        assert!(files.remove(OsStr::new("a")) && !files.remove(OsStr::new("a")));
        assert!(files.lookup_name(OsStr::new("a")).is_none() && files.file(second).is_none());
        assert_eq!(listed(&files, ROOT), [first]);
    }
}
