use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use bytesize::ByteSize;
use cairn_client::{ClientOptions, Point, WritePath};
use cairn_codec::Layout;
use cairn_mount::filesystem::{FileSystemOptions, KilledWriter, LockScope};
use cairn_mount::fuse::MountOptions;
use cairn_proto::records::DEFAULT_OWNER;
use cairn_proto::{RateLimit, values};

use super::option_table;
use crate::arguments::history_point::parse_point;
use crate::names::stored_prefix;

/// Generic mount and fstab options that are accepted and ignored. In order, they cover:
/// - who may mount, and when;
/// - behavior that every Cairn mount has, and flags that FUSE does not use;
/// - access times, which are not stored;
/// - device files and setuid, which are always disabled, because any client with write access could use them to become
///   root.
const IGNORED_OPTIONS: &[&str] = &[
    "defaults",
    "auto",
    "noauto",
    "nofail",
    "_netdev",
    "user",
    "nouser",
    "users",
    "owner",
    "group",
    "nousers",
    "noowner",
    "nogroup",
    "default_permissions",
    "async",
    "dirsync",
    "iversion",
    "noiversion",
    "mand",
    "nomand",
    "silent",
    "loud",
    "atime",
    "noatime",
    "diratime",
    "nodiratime",
    "relatime",
    "norelatime",
    "strictatime",
    "nostrictatime",
    "lazytime",
    "nolazytime",
    "dev",
    "nodev",
    "suid",
    "nosuid",
];
/// Generic options that are not supported, each with its alternative.
const REFUSED_OPTIONS: &[(&str, &str)] = &[
    ("sync", "call fsync, or store open files more often with commit=TIME"),
    ("remount", "unmount the directory, and mount it again"),
];
/// Prefixes of options that are meant for other programs and are ignored.
const IGNORED_PREFIXES: &[&str] = &["x-", "X-", "comment=", "user="];

/// One option of `-o`. If options conflict, the last one takes precedence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MountOption {
    /// Allows other users to access the mount.
    AllowOther,
    /// Layout of new files.
    Layout(Layout),
    /// Size of the read cache in memory.
    CacheSize(ByteSize),
    /// Directory of the disk cache.
    CacheDir(PathBuf),
    /// Size of the disk cache.
    CacheDirSize(ByteSize),
    /// Memory limit for write buffers.
    WriteMemory(ByteSize),
    /// Path of written data to the nodes.
    WritePath(WritePath),
    /// Policy for a file whose writer is killed.
    OnKilledWriter(KilledWriter),
    /// Exposes blob metadata as extended attributes.
    Xattrs,
    /// Shows keys as paths.
    Directories,
    /// Whether programs can store extended attributes.
    UserXattr(bool),
    /// Whether `link` creates a copy.
    CopyHardLinks(bool),
    /// Whether an open for reading may rely on the watch instead of asking the masters.
    NoCloseToOpen(bool),
    /// Scope of file locks.
    Locks(LockScope),
    /// Age at which the changes of open files are stored; 0 for never.
    Commit(Duration),
    /// Extends the periodic commits to every changed open file.
    CommitAll,
    /// Time without progress after which a write fails; 0 for no limit.
    WriteTimeout(Duration),
    /// Whether the mount is read-only.
    ReadOnly(bool),
    /// Whether executing files is forbidden.
    NoExec(bool),
    /// Whether following symbolic links is forbidden.
    NoSymlinkFollow(bool),
    /// Limit on the mount's total bytes read and written per second; 0 for no limit.
    Bandwidth(ByteSize),
    /// Owner reported for all files.
    Uid(u32),
    /// Group reported for all files.
    Gid(u32),
    /// Gives new files the owner and group of their directory.
    InheritOwner,
    /// Permission bits to clear: all files are reported with every other permission.
    Umask(u32),
    /// Whether to attach the mount before a master responds.
    ConnectLater(bool),
    /// Path of the access key file.
    AccessKey(PathBuf),
    /// Key prefix that the mount is restricted to.
    Prefix(String),
    /// Past state to mount, read-only.
    At(Point),
    /// Accepts a past state that is no longer exact.
    Inexact,
    /// Address of the HTTP endpoint for metrics and health.
    Http(String),
    /// Allows a non-loopback HTTP address. `insecure` is an alias.
    PublicHttp,
    /// An option that is accepted for fstab compatibility and ignored.
    Ignored,
}

/// An error in parsing a mount option.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidOption {
    /// The option is unknown.
    #[error(
        "unknown mount option {0:?}; valid options are {valid}, and generic fstab options",
        valid = option_table::syntax_list()
    )]
    Unknown(String),
    /// The option is generic, but not supported.
    #[error("mount option {option} is not supported; {instead}")]
    Refused { option: &'static str, instead: &'static str },
    /// The option's value is invalid.
    #[error("mount option {option}: {why}")]
    Value { option: String, why: String },
}

impl MountOption {
    /// Applies this option to the client and mount options.
    pub(crate) fn apply(&self, client: &mut ClientOptions, mount: &mut MountOptions) {
        match self {
            Self::AllowOther => mount.allow_other = true,
            Self::Layout(layout) => (client.layout, mount.files.layout) = (Some(*layout), Some(*layout)),
            Self::CacheSize(size) => client.cache_bytes = saturating_usize(*size),
            Self::Bandwidth(size) => client.bandwidth = RateLimit::unless_zero(size.as_u64()),
            Self::WriteMemory(size) => client.write_memory_bytes = saturating_usize(*size),
            Self::OnKilledWriter(policy) => mount.files.killed_writer = *policy,
            Self::Xattrs => mount.shows_extended_attributes = true,
            Self::ReadOnly(is_wanted) => mount.read_only = *is_wanted,
            Self::NoExec(is_wanted) => mount.refuses_programs = *is_wanted,
            Self::NoSymlinkFollow(is_wanted) => mount.refuses_symlinks = *is_wanted,
            Self::Uid(uid) => mount.shown.uid = Some(*uid),
            Self::Gid(gid) => mount.shown.gid = Some(*gid),
            Self::Umask(umask) => mount.shown.umask = Some(*umask),
            Self::AccessKey(_)
            | Self::CacheDir(_)
            | Self::CacheDirSize(_)
            | Self::ConnectLater(_)
            | Self::Prefix(_)
            | Self::At(_)
            | Self::Inexact
            | Self::Http(_)
            | Self::PublicHttp
            | Self::Ignored
            | Self::Directories
            | Self::NoCloseToOpen(_)
            | Self::UserXattr(_)
            | Self::CopyHardLinks(_)
            | Self::Commit(_)
            | Self::CommitAll
            | Self::InheritOwner
            | Self::WriteTimeout(_)
            | Self::WritePath(_)
            | Self::Locks(_) => {}
        }
    }

    /// Returns default options with the features that `options` select. `directories` and `xattrs` imply `user_xattr`.
    pub(super) fn features(options: &[Self]) -> FileSystemOptions {
        let directories = options.contains(&Self::Directories);
        let user_attributes = directories || options.contains(&Self::Xattrs);
        let mut features = FileSystemOptions { directories, user_attributes, ..FileSystemOptions::default() };
        for option in options {
            match option {
                Self::UserXattr(is_wanted) => features.user_attributes = *is_wanted,
                Self::CopyHardLinks(is_wanted) => features.copies_hard_links = *is_wanted,
                Self::Commit(interval) => features.commit_interval = Some(*interval),
                Self::CommitAll => features.commits_all = true,
                // A directory without an owner passes none on, so its files belong to every user who mounts them.
                Self::InheritOwner => {
                    (features.inherits_owner, features.uid, features.gid) = (true, DEFAULT_OWNER, DEFAULT_OWNER);
                }
                Self::WriteTimeout(timeout) => features.write_timeout = (!timeout.is_zero()).then_some(*timeout),
                Self::NoCloseToOpen(is_wanted) => features.trusts_watch = *is_wanted,
                Self::Locks(scope) => features.locks = *scope,
                _ => {}
            }
        }
        features
    }
}

impl FromStr for MountOption {
    type Err = InvalidOption;

    fn from_str(word: &str) -> Result<Self, InvalidOption> {
        // Trailing whitespace is significant in a prefix or a file name.
        let word = if word.contains('=') { word.trim_start() } else { word.trim() };
        if IGNORED_OPTIONS.contains(&word) || IGNORED_PREFIXES.iter().any(|beginning| word.starts_with(beginning)) {
            return Ok(Self::Ignored);
        }
        if let Some((option, instead)) = REFUSED_OPTIONS.iter().find(|(option, _)| *option == word) {
            return Err(InvalidOption::Refused { option, instead });
        }
        match word.split_once('=').map(|(name, value)| (name.trim_end(), value)) {
            None if word == "allow_other" => Ok(Self::AllowOther),
            None if ["public_http", "insecure"].contains(&word) => Ok(Self::PublicHttp),
            None if word == "commit_all" => Ok(Self::CommitAll),
            None if word == "inherit_owner" => Ok(Self::InheritOwner),
            None if word == "inexact" => Ok(Self::Inexact),
            None if word == "xattrs" => Ok(Self::Xattrs),
            None if word == "directories" => Ok(Self::Directories),
            None if ["user_xattr", "nouser_xattr"].contains(&word) => Ok(Self::UserXattr(word == "user_xattr")),
            None if ["nocto", "cto"].contains(&word) => Ok(Self::NoCloseToOpen(word == "nocto")),
            None if ["ro", "rw"].contains(&word) => Ok(Self::ReadOnly(word == "ro")),
            None if ["noexec", "exec"].contains(&word) => Ok(Self::NoExec(word == "noexec")),
            None if ["nosymfollow", "symfollow"].contains(&word) => Ok(Self::NoSymlinkFollow(word == "nosymfollow")),
            Some(("layout", value)) => with_option_name("layout", value.parse()).map(Self::Layout),
            Some(("cache_size", value)) => with_option_name("cache_size", values::capacity(value)).map(Self::CacheSize),
            Some(("cache_dir", "")) => Err(invalid("cache_dir", "expected a directory".to_owned())),
            Some(("cache_dir", value)) => Ok(Self::CacheDir(value.into())),
            Some(("cache_dir_size", value)) => {
                with_option_name("cache_dir_size", values::capacity(value)).map(Self::CacheDirSize)
            }
            Some(("write_memory", value)) => {
                with_option_name("write_memory", values::capacity(value)).map(Self::WriteMemory)
            }
            Some(("write_path", value)) => with_option_name("write_path", value.parse()).map(Self::WritePath),
            Some(("bandwidth", value)) => with_option_name("bandwidth", values::bandwidth(value)).map(Self::Bandwidth),
            Some(("commit", value)) => with_option_name("commit", values::duration(value)).map(Self::Commit),
            Some(("write_timeout", value)) => {
                with_option_name("write_timeout", values::duration(value)).map(Self::WriteTimeout)
            }
            Some(("access_key", value)) => Ok(Self::AccessKey(value.into())),
            Some(("prefix", value)) => with_option_name("prefix", stored_prefix(value)).map(Self::Prefix),
            Some(("at", value)) => with_option_name("at", parse_point(value)).map(Self::At),
            Some(("http", value)) => with_option_name("http", values::listen_address(value)).map(Self::Http),
            Some(("uid", value)) => with_option_name("uid", value.trim().parse()).map(Self::Uid),
            Some(("gid", value)) => with_option_name("gid", value.trim().parse()).map(Self::Gid),
            Some(("umask", value)) => parse_umask(value.trim()).map(Self::Umask),
            Some(("on_killed_writer", value)) => match values::choice(value).as_str() {
                "commit" => Ok(Self::OnKilledWriter(KilledWriter::Commits)),
                "abort" => Ok(Self::OnKilledWriter(KilledWriter::Aborts)),
                _ => Err(invalid("on_killed_writer", format!("expected commit or abort, not {value:?}"))),
            },
            Some(("hardlinks", value)) => match values::choice(value).as_str() {
                "refuse" => Ok(Self::CopyHardLinks(false)),
                "copy" => Ok(Self::CopyHardLinks(true)),
                _ => Err(invalid("hardlinks", format!("expected refuse or copy, not {value:?}"))),
            },
            Some(("connect", value)) => match values::choice(value).as_str() {
                "first" => Ok(Self::ConnectLater(false)),
                "later" => Ok(Self::ConnectLater(true)),
                _ => Err(invalid("connect", format!("expected first or later, not {value:?}"))),
            },
            Some(("locks", value)) => match values::choice(value).as_str() {
                "cluster" => Ok(Self::Locks(LockScope::Cluster)),
                "local" => Ok(Self::Locks(LockScope::Local)),
                _ => Err(invalid("locks", format!("expected cluster or local, not {value:?}"))),
            },
            _ => Err(InvalidOption::Unknown(word.to_owned())),
        }
    }
}

/// Adds the name of the option to a parser's error.
fn with_option_name<T>(option: &str, parsed: Result<T, impl std::fmt::Display>) -> Result<T, InvalidOption> {
    parsed.map_err(|why| invalid(option, why.to_string()))
}

fn parse_umask(value: &str) -> Result<u32, InvalidOption> {
    let mode = u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| invalid("umask", format!("expected an octal number from 0 to 777, not {value:?}")))
}

fn invalid(option: &str, why: String) -> InvalidOption {
    InvalidOption::Value { option: option.to_owned(), why }
}

/// Converts a memory size to `usize`, saturating on overflow.
fn saturating_usize(size: ByteSize) -> usize {
    usize::try_from(size.as_u64()).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::{ClientOptions, InvalidOption, KilledWriter, LockScope, MountOption, MountOptions};
    use bytesize::ByteSize;

    #[test]
    fn mount_options_are_parsed() {
        assert_eq!("allow_other".parse(), Ok(MountOption::AllowOther));
        assert_eq!("layout=6+3".parse(), Ok(MountOption::Layout("6+3".parse().unwrap())));
        assert_eq!("cache_size=20M".parse(), Ok(MountOption::CacheSize(ByteSize::mb(20))));
        assert_eq!("write_memory=1GiB".parse(), Ok(MountOption::WriteMemory(ByteSize::gib(1))));
        assert_eq!("on_killed_writer=abort".parse(), Ok(MountOption::OnKilledWriter(KilledWriter::Aborts)));
        assert_eq!("xattrs".parse(), Ok(MountOption::Xattrs));
        assert_eq!("http=[::1]:9100".parse(), Ok(MountOption::Http("[::1]:9100".into())));
        assert_eq!("access_key=/k.pem".parse(), Ok(MountOption::AccessKey("/k.pem".into())));
        assert!(matches!("prefix=photos/".parse(), Ok(MountOption::Prefix(prefix)) if prefix.as_str() == "photos/"));
        assert_eq!("umask=027".parse(), Ok(MountOption::Umask(0o27)));
        for word in ["_netdev", "relatime", "x-systemd.automount", "user=joe"] {
            assert_eq!(word.parse(), Ok(MountOption::Ignored), "{word}");
        }
    }

    #[test]
    fn alternative_spellings_equal_canonical_ones() {
        for (typed, canonical) in [
            (" layout = 6 + 3", "layout=6+3"),
            ("bandwidth=100MB/s", "bandwidth=100000000"),
            ("on_killed_writer=Abort", "on_killed_writer=abort"),
            ("http=http://127.0.0.1:9100/", "http=127.0.0.1:9100"),
            ("insecure", "public_http"),
            ("commit=1m", "commit=60s"),
            ("commit=0", "commit=0s"),
        ] {
            assert_eq!(typed.parse::<MountOption>().unwrap(), canonical.parse::<MountOption>().unwrap());
        }
    }

    #[test]
    fn directories_imply_user_attributes_unless_they_are_turned_off() {
        let features = |words: &str| {
            let options: Vec<MountOption> = words.split(',').map(|word| word.parse().unwrap()).collect();
            let features = MountOption::features(&options);
            (features.directories, features.user_attributes, features.locks)
        };
        assert_eq!(features("ro"), (false, false, LockScope::Cluster));
        assert_eq!(features("directories"), (true, true, LockScope::Cluster));
        assert_eq!(features("nouser_xattr,directories,locks=local"), (true, false, LockScope::Local));
        assert_eq!(features("xattrs"), (false, true, LockScope::Cluster));
    }

    #[test]
    fn zero_bandwidth_removes_the_limit() {
        let (mut client, mut mount) = (ClientOptions::new(Vec::new(), "test"), MountOptions::default());
        for (word, is_limited) in [("bandwidth=1M", true), ("bandwidth=0", false)] {
            word.parse::<MountOption>().unwrap().apply(&mut client, &mut mount);
            assert_eq!(client.bandwidth.is_some(), is_limited, "{word}");
        }
    }

    #[test]
    fn last_of_contradicting_options_wins() {
        let (mut client, mut mount) = (ClientOptions::new(Vec::new(), "test"), MountOptions::default());
        for word in ["ro", "noexec", "rw"] {
            word.parse::<MountOption>().unwrap().apply(&mut client, &mut mount);
        }
        assert_eq!((mount.read_only, mount.refuses_programs), (false, true));
        let trusts_watch =
            |words: [&str; 2]| MountOption::features(&words.map(|word| word.parse().unwrap())).trusts_watch;
        assert_eq!([["ro", "rw"], ["cto", "nocto"], ["nocto", "cto"]].map(trusts_watch), [false, true, false]);
    }

    #[test]
    fn unsupported_options_are_refused() {
        for option in ["sync", "remount"] {
            let error = option.parse::<MountOption>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("mount option {option} is not supported; ")), "{error}");
        }
        assert!(matches!("layout".parse::<MountOption>(), Err(InvalidOption::Unknown(_))));
        let error = "layout=200+100".parse::<MountOption>().unwrap_err();
        assert!(error.to_string().starts_with("mount option layout: "), "{error}");
        assert!(matches!("on_killed_writer=ask".parse::<MountOption>(), Err(InvalidOption::Value { .. })));
        for wrong in [
            "cache_size=big",
            "cache_size=512",
            "cache_dir=",
            "cache_dir_size=100",
            "bandwidth=1Gb/s",
            "http=127.0.0.1",
            "commit=30",
            "commit=often",
            "uid=joe",
            "umask=888",
            "umask=7777",
        ] {
            assert!(matches!(wrong.parse::<MountOption>(), Err(InvalidOption::Value { .. })), "{wrong}");
        }
    }
}
