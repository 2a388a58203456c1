//! The argument of `cairn undo`: a key, or a path in a mount.

use std::fs::File;
use std::path::{Component, Path, PathBuf};

use cairn_proto::records::{Key, common_directory};
use cairn_report::Failure;
use cairn_undo::key_streams::directory_prefix;

use crate::mount_description::{MountDescription, key_of_path, mount_point_of};
use crate::output::console;

/// A file or a directory, which need not exist.
#[derive(Debug)]
pub(super) struct Place {
    /// The key if the place is a file.
    pub(super) name: String,
    /// The start of the keys if the place is a directory.
    pub(super) prefix: String,
    /// The mount through which the place was named, and its mount point.
    pub(super) mount: Option<(MountDescription, PathBuf)>,
    /// An argument that names the place again.
    pub(super) argument: String,
}

impl Place {
    /// Reads `text` as a path if that leads into a mount, and otherwise as a key. The default is the working directory
    /// in a mount, and all keys elsewhere.
    pub(super) fn resolve(text: Option<&str>) -> Result<Self, Failure> {
        let path =
            Some(text.unwrap_or(".")).filter(|text| !text.is_empty()).and_then(|text| real_path(Path::new(text)));
        let root = path.as_deref().and_then(mount_point_of);
        let Some(((path, root), (mount, _))) =
            path.as_ref().zip(root).zip(path.as_deref().and_then(MountDescription::containing))
        else {
            if root.is_some() {
                return Err(Failure::usage(
                    "the key of this path is unknown, because its mount belongs to another user or is not visible from \
                     here; name its key from a directory outside the mount",
                ));
            }
            // The working directory may be in a mount that was detached.
            if text.is_none() && std::env::current_dir().is_err() {
                return Err(Failure::usage("the working directory is gone; name a path or a key, or '' for all keys"));
            }
            let name = text.unwrap_or_default().to_owned();
            return Ok(Self { prefix: directory_prefix(&name), argument: name.clone(), name, mount: None });
        };
        let unknown = || Failure::usage("the key of this path is unknown; name the directory above it");
        let argument = path.to_str().ok_or_else(unknown)?.to_owned();
        let name = key_of_path(&argument).ok_or_else(unknown)?;
        let prefix = if name == mount.prefix { name.clone() } else { directory_prefix(&name) };
        Ok(Self { name, prefix, mount: Some((mount, root.to_owned())), argument })
    }

    /// Returns the whole mount or volume that contains this place, if it was named by a path.
    pub(super) fn whole_mount(&self) -> Result<Option<Self>, Failure> {
        let root = self.mount.as_ref().and_then(|(_, root)| root.to_str());
        root.map(|root| Self::resolve(Some(root))).transpose()
    }

    fn contains(&self, key: &Key) -> bool {
        key.as_str() == self.name || key.as_str().starts_with(&self.prefix)
    }

    /// Waits until the mount has sent its deferred attribute changes, which may be the end of the accident.
    pub(super) fn flush(&self) {
        if let Some((_, root)) = &self.mount
            && let Err(error) = File::open(root).and_then(|directory| directory.sync_all())
        {
            console::warning(format_args!("cannot sync the mount {}: {error}", root.display()));
        }
    }

    /// Returns an argument for a place that also contains `keys`.
    pub(super) fn widened<'a>(&self, keys: impl Iterator<Item = &'a Key>) -> String {
        let outside = keys.filter(|key| !self.contains(key));
        let directory = outside.map(Key::as_str).fold(self.prefix.as_str(), common_directory);
        match &self.mount {
            _ if directory == self.prefix => self.argument.clone(),
            Some((_, root)) => key_of_path(&format!("{}/", root.display()))
                .and_then(|top| directory.strip_prefix(&top))
                .map(|rest| format!("{}/{rest}", root.display()))
                .unwrap_or_default(),
            None => directory.to_owned(),
        }
    }
}

/// Makes `path` absolute and resolves the links above it, as far as its directories still exist.
fn real_path(path: &Path) -> Option<PathBuf> {
    let deleted_directory = || {
        let link = std::fs::read_link("/proc/self/cwd").ok()?;
        link.to_str()?.strip_suffix(" (deleted)").map(PathBuf::from)
    };
    let mut real =
        if path.is_absolute() { PathBuf::new() } else { std::env::current_dir().ok().or_else(deleted_directory)? };
    for component in path.components() {
        real = real.canonicalize().unwrap_or(real);
        match component {
            Component::CurDir => {}
            Component::ParentDir => _ = real.pop(),
            name => real.push(name),
        }
    }
    // A link in a mount has a key of its own, unless a slash follows it. Any other link may lead into a mount.
    let is_directory = path.to_str().is_some_and(|text| text.ends_with('/') || text.ends_with("/."));
    Some(if real.is_symlink() && (is_directory || mount_point_of(&real).is_none()) {
        real.canonicalize().unwrap_or(real)
    } else {
        real
    })
}
