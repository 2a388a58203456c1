use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use cairn_disk::sync_dir;
use uuid::Uuid;

use crate::store::disk::durable_files::{create_dir, rename_dir};

/// The directory of numbered state generations. Renaming a directory to the next number makes it the current state.
#[derive(Debug, Clone)]
pub(crate) struct StateDirectory {
    root: PathBuf,
}

impl StateDirectory {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self { root }
    }

    /// Returns the path of the newest generation, and true if it does not exist yet.
    pub(crate) fn newest(&self) -> io::Result<(PathBuf, bool)> {
        let newest = self.newest_number()?;
        Ok((self.generation(newest.unwrap_or(1)), newest.is_none()))
    }

    /// Deletes everything but the newest generation. Call this only after that generation has opened, so that a failed
    /// start leaves all files for manual repair.
    pub(crate) fn remove_others(&self) -> io::Result<()> {
        let newest = self.newest_number()?;
        if self.renewal().try_exists()? {
            // A crash must not leave a partial copy under this name.
            rename_dir(&self.renewal(), &self.staging()?)?;
        }
        for entry in fs::read_dir(&self.root)? {
            let entry = entry?;
            if newest.is_none() || number(&entry.path()) != newest {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    /// Creates an empty staging directory for the next generation.
    pub(crate) fn staging(&self) -> io::Result<PathBuf> {
        let dir = self.root.join(format!("staging-{}", Uuid::now_v7()));
        create_dir(&dir)?;
        Ok(dir)
    }

    /// Returns the path at which a verified copy of another master's state waits for the next start.
    pub(crate) fn renewal(&self) -> PathBuf {
        self.root.join("renewal")
    }

    /// Makes a complete, synced staging directory the newest generation. A crash leaves the old one or the new one.
    pub(crate) fn install(&self, staging: &Path) -> io::Result<PathBuf> {
        sync_dir(staging)?;
        let generation = self.generation(self.newest_number()?.unwrap_or(0) + 1);
        rename_dir(staging, &generation)?;
        Ok(generation)
    }

    fn newest_number(&self) -> io::Result<Option<u64>> {
        let mut newest = None;
        for entry in fs::read_dir(&self.root)? {
            newest = newest.max(number(&entry?.path()));
        }
        Ok(newest)
    }

    fn generation(&self, number: u64) -> PathBuf {
        self.root.join(format!("{number:010}"))
    }
}

fn number(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::StateDirectory;

    #[test]
    fn crash_during_install_leaves_one_generation() {
        let dir = tempfile::tempdir().unwrap();
        let states = StateDirectory::new(dir.path().to_owned());
        let (first, missing) = states.newest().unwrap();
        assert!(missing);
        std::fs::create_dir(&first).unwrap();

        let abandoned = states.staging().unwrap();
        states.remove_others().unwrap();
        assert_eq!(states.newest().unwrap(), (first.clone(), false));
        assert!(!abandoned.exists());

        let staging = states.staging().unwrap();
        let second = states.install(&staging).unwrap();
        assert_eq!(states.newest().unwrap(), (second, false));
        states.remove_others().unwrap();
        assert!(!first.exists());
    }
}
