//! The name of a target, or of one backup there.

use std::fmt;
use std::path::{Path, PathBuf};

use super::format::names::{LISTS, RunId};

/// Maximum length of a bucket and a prefix together. It leaves room for the names of the objects in an S3 key.
const MAX_PATH_BYTES: usize = 512;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub(super) place: Place,
    pub(super) backup: Option<RunId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Place {
    /// An absolute path.
    Directory(PathBuf),
    /// The prefix is empty, or ends with a slash.
    Bucket { bucket: String, prefix: String },
}

impl Location {
    /// Parses `s3://BUCKET/PREFIX`, or a path relative to `base`. Accesses no file.
    pub fn parse(name: &Path, base: &Path) -> Result<Self, String> {
        let text = name.to_string_lossy();
        let is_scheme = |(scheme, _): (&str, &str)| scheme.chars().all(|letter| letter.is_ascii_alphanumeric());
        if let Some(path) = text.strip_prefix("s3://") {
            return Self::of_bucket(path);
        }
        if text.is_empty() || text.starts_with("s3:") || text.split_once("://").is_some_and(is_scheme) {
            return Err(
                "a target is a directory or has the form s3://BUCKET/PREFIX; for a directory of that name, start \
                        the path with ./"
                    .to_owned(),
            );
        }
        let path = std::path::absolute(base.join(name)).map_err(|error| format!("cannot resolve the path: {error}"))?;
        let mut path: PathBuf = path.components().collect();
        let is_in_lists = path.parent().is_some_and(|parent| parent.ends_with(LISTS));
        let backup = path.file_name().and_then(|name| name.to_str()?.parse().ok()).filter(|_| is_in_lists);
        if backup.is_some() {
            path.pop();
            path.pop();
        }
        Ok(Self { place: Place::Directory(path), backup })
    }

    fn of_bucket(path: &str) -> Result<Self, String> {
        let mut names: Vec<&str> = path.strip_suffix('/').unwrap_or(path).split('/').collect();
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        if path.len() > MAX_PATH_BYTES
            || names.iter().any(|name| matches!(*name, "" | "." | "..") || !name.chars().all(is_allowed))
        {
            return Err(format!(
                "a target is s3://BUCKET/PREFIX, with up to {MAX_PATH_BYTES} letters, digits, dots, hyphens and \
                 underscores between single slashes; the endpoint and the credentials belong in --target-config"
            ));
        }
        let backup = match names[..] {
            [_, .., LISTS, name] => {
                Some(name.parse().map_err(|()| "cairn backup list shows the names of the backups")?)
            }
            _ => None,
        };
        names.truncate(names.len() - if backup.is_some() { 2 } else { 0 });
        let prefix = names[1..].iter().flat_map(|name| [name, "/"]).collect();
        Ok(Self { place: Place::Bucket { bucket: names[0].to_owned(), prefix }, backup })
    }

    #[must_use]
    pub fn names_one_backup(&self) -> bool {
        self.backup.is_some()
    }

    /// Returns the path of a target that is a directory.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        if let Place::Directory(path) = &self.place { Some(path) } else { None }
    }
}

/// Shows the target, without the backup.
impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Place::Directory(path) => path.display().fmt(formatter),
            Place::Bucket { bucket, prefix } => {
                formatter.write_str(format!("s3://{bucket}/{prefix}").trim_end_matches('/'))
            }
        }
    }
}

#[test]
fn name_is_a_target_or_one_backup() {
    let parse = |name: &str| Location::parse(Path::new(name), Path::new("/base"));
    for (name, target, is_one) in [
        ("s3://vault", "s3://vault", false),
        ("s3://vault/a/b/", "s3://vault/a/b", false),
        ("s3://lists/a", "s3://lists/a", false),
        ("s3://vault/a/lists/0000000007-0000000000000009-0123456789abcdef", "s3://vault/a", true),
        ("./s3://a/", "/base/s3:/a", false),
        ("/a/lists/7", "/a/lists/7", false),
        ("/a/lists/0000000007-0000000000000009-0123456789abcdef", "/a", true),
    ] {
        let location = parse(name).unwrap();
        assert_eq!((&*location.to_string(), location.names_one_backup()), (target, is_one));
    }
    for name in ["", "s3://", "s3:/a", "ftp://a", "s3://a//b", "s3://a/../b", "s3://id:secret@a", "s3://a/lists/7"] {
        assert!(parse(name).is_err(), "{name}");
    }
}
