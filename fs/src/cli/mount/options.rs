use std::path::{Path, PathBuf};
use std::str::FromStr;

use bytesize::ByteSize;
use cairn_codec::Layout;
use cairn_proto::{RateLimit, values};

use super::prefix::Prefix;
use crate::client::ClientOptions;
use crate::filesystem::KilledWriter;
use crate::fuse::MountOptions;

/// Words that `mount`, fstab and their users add and that ask for nothing here, in order: who mounts and when; what is
/// so on every mount; access times, which are not kept; devices and the rights of a program's owner, which a mount
/// never gives, because whoever may write to the cluster could make himself root by them.
const WITHOUT_MEANING: &[&str] = &[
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
    "default_permissions",
    "async",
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
/// Beginnings of words that are for other programs.
const FOR_OTHERS: &[&str] = &["x-", "X-", "comment=", "user="];

/// One word of `-o`. Of those that contradict each other the last one counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MountOption {
    /// Other users may use the mount.
    AllowOther,
    /// Layout of new files.
    Layout(Layout),
    /// Memory for cells that were read.
    CacheSize(ByteSize),
    /// Memory for cells that are being written.
    WriteMemory(ByteSize),
    /// What becomes of a file whose writer is killed.
    OnKilledWriter(KilledWriter),
    /// Extended attributes tell what a file is in the store.
    Attributes,
    /// Whether changes are refused.
    ReadOnly(bool),
    /// Whether running programs is refused.
    RefusesPrograms(bool),
    /// What all files together may read and write in a second; 0 for no limit.
    Bandwidth(ByteSize),
    /// Owner that is shown.
    Uid(u32),
    /// Group that is shown.
    Gid(u32),
    /// Permissions that are shown are all but these.
    Umask(u32),
    /// File with the access key.
    AccessKey(PathBuf),
    /// What all keys that are shown begin with.
    Prefix(Prefix),
    /// Where metrics and health are served.
    Http(String),
    /// Allows HTTP outside loopback. `insecure` is another name for it.
    PublicHttp,
    /// Accepted for the sake of fstab.
    WithoutMeaning,
}

/// A word of `-o` that means nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidOption {
    /// No such option.
    #[error(
        "unknown mount option {0:?}; known are allow_other, ro, noexec, uid=ID, gid=ID, umask=MODE, layout=N+M, \
         cache_size=SIZE, write_memory=SIZE, bandwidth=SIZE, on_killed_writer=commit|abort, xattrs, \
         access_key=FILE, prefix=PREFIX, http=HOST:PORT, public_http, and what fstab has for others"
    )]
    Unknown(String),
    /// Its value is wrong.
    #[error("mount option {option}: {why}")]
    Value {
        /// The option.
        option: String,
        /// What is wrong.
        why: String,
    },
}

impl MountOption {
    /// Sets it.
    pub(crate) fn apply(&self, client: &mut ClientOptions, mount: &mut MountOptions) {
        match self {
            Self::AllowOther => mount.allow_other = true,
            Self::Layout(layout) => (client.layout, mount.files.layout) = (Some(*layout), Some(*layout)),
            Self::CacheSize(size) => client.cache_bytes = in_memory(*size),
            Self::Bandwidth(size) => client.bandwidth = RateLimit::unless_zero(size.as_u64()),
            Self::WriteMemory(size) => client.write_memory_bytes = in_memory(*size),
            Self::OnKilledWriter(becomes) => mount.files.killed_writer = *becomes,
            Self::Attributes => mount.shows_extended_attributes = true,
            Self::ReadOnly(is_wanted) => mount.read_only = *is_wanted,
            Self::RefusesPrograms(is_wanted) => mount.refuses_programs = *is_wanted,
            Self::Uid(uid) => mount.shown.uid = Some(*uid),
            Self::Gid(gid) => mount.shown.gid = Some(*gid),
            Self::Umask(umask) => mount.shown.umask = Some(*umask),
            Self::AccessKey(_) | Self::Prefix(_) | Self::Http(_) | Self::PublicHttp | Self::WithoutMeaning => {}
        }
    }

    /// The file with the access key, if it names that.
    pub(crate) fn access_key(&self) -> Option<&Path> {
        match self {
            Self::AccessKey(file) => Some(file),
            _ => None,
        }
    }

    /// The prefix, if it is that.
    pub(super) fn prefix(&self) -> Option<&Prefix> {
        match self {
            Self::Prefix(prefix) => Some(prefix),
            _ => None,
        }
    }

    /// Where metrics and health are served, if it says that.
    pub(crate) fn http(&self) -> Option<&str> {
        match self {
            Self::Http(address) => Some(address),
            _ => None,
        }
    }
}

impl FromStr for MountOption {
    type Err = InvalidOption;

    fn from_str(word: &str) -> Result<Self, InvalidOption> {
        // Blanks at the end of a prefix or a file name are significant.
        let word = if word.contains('=') { word.trim_start() } else { word.trim() };
        if WITHOUT_MEANING.contains(&word) || FOR_OTHERS.iter().any(|beginning| word.starts_with(beginning)) {
            return Ok(Self::WithoutMeaning);
        }
        match word.split_once('=').map(|(name, value)| (name.trim_end(), value)) {
            None if word == "allow_other" => Ok(Self::AllowOther),
            None if ["public_http", "insecure"].contains(&word) => Ok(Self::PublicHttp),
            None if word == "xattrs" => Ok(Self::Attributes),
            None if ["ro", "rw"].contains(&word) => Ok(Self::ReadOnly(word == "ro")),
            None if ["noexec", "exec"].contains(&word) => Ok(Self::RefusesPrograms(word == "noexec")),
            Some(("layout", value)) => named("layout", value.parse()).map(Self::Layout),
            Some(("cache_size", value)) => named("cache_size", values::capacity(value)).map(Self::CacheSize),
            Some(("write_memory", value)) => named("write_memory", values::capacity(value)).map(Self::WriteMemory),
            Some(("bandwidth", value)) => named("bandwidth", values::bandwidth(value)).map(Self::Bandwidth),
            Some(("access_key", value)) => Ok(Self::AccessKey(value.into())),
            Some(("prefix", value)) => named("prefix", value.parse()).map(Self::Prefix),
            Some(("http", value)) => named("http", values::listen_address(value)).map(Self::Http),
            Some(("uid", value)) => named("uid", value.trim().parse()).map(Self::Uid),
            Some(("gid", value)) => named("gid", value.trim().parse()).map(Self::Gid),
            Some(("umask", value)) => permissions(value.trim()).map(Self::Umask),
            Some(("on_killed_writer", value)) => match values::choice(value).as_str() {
                "commit" => Ok(Self::OnKilledWriter(KilledWriter::Commits)),
                "abort" => Ok(Self::OnKilledWriter(KilledWriter::Aborts)),
                _ => Err(invalid("on_killed_writer", format!("{value:?} is neither commit nor abort"))),
            },
            _ => Err(InvalidOption::Unknown(word.to_owned())),
        }
    }
}

/// Adds the name of the option to a parser's error.
fn named<T>(option: &str, parsed: Result<T, impl std::fmt::Display>) -> Result<T, InvalidOption> {
    parsed.map_err(|why| invalid(option, why.to_string()))
}

fn permissions(value: &str) -> Result<u32, InvalidOption> {
    let mode = u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| invalid("umask", format!("{value:?} is no octal number up to 777")))
}

fn invalid(option: &str, why: String) -> InvalidOption {
    InvalidOption::Value { option: option.to_owned(), why }
}

/// A size for which memory is wanted; none is larger than what can be addressed.
fn in_memory(size: ByteSize) -> usize {
    usize::try_from(size.as_u64()).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::{ClientOptions, InvalidOption, KilledWriter, MountOption, MountOptions};
    use bytesize::ByteSize;
    use std::path::Path;

    #[test]
    fn mount_options_are_parsed() {
        assert_eq!("allow_other".parse(), Ok(MountOption::AllowOther));
        assert_eq!("layout=6+3".parse(), Ok(MountOption::Layout("6+3".parse().unwrap())));
        assert_eq!("cache_size=20M".parse(), Ok(MountOption::CacheSize(ByteSize::mb(20))));
        assert_eq!("write_memory=1GiB".parse(), Ok(MountOption::WriteMemory(ByteSize::gib(1))));
        assert_eq!("on_killed_writer=abort".parse(), Ok(MountOption::OnKilledWriter(KilledWriter::Aborts)));
        assert_eq!("xattrs".parse(), Ok(MountOption::Attributes));
        assert_eq!("http=[::1]:9100".parse::<MountOption>().unwrap().http(), Some("[::1]:9100"));
        assert_eq!("access_key=/k.pem".parse::<MountOption>().unwrap().access_key(), Some(Path::new("/k.pem")));
        assert_eq!("prefix=photos/".parse::<MountOption>().unwrap().prefix().unwrap().as_str(), "photos/");
        assert_eq!("umask=027".parse(), Ok(MountOption::Umask(0o27)));
        for word in ["_netdev", "relatime", "x-systemd.automount", "user=joe"] {
            assert_eq!(word.parse(), Ok(MountOption::WithoutMeaning), "{word}");
        }
    }

    #[test]
    fn ordinary_spellings_equal_the_canonical_ones() {
        for (typed, canonical) in [
            (" layout = 6 + 3", "layout=6+3"),
            ("bandwidth=100MB/s", "bandwidth=100000000"),
            ("on_killed_writer=Abort", "on_killed_writer=abort"),
            ("http=http://127.0.0.1:9100/", "http=127.0.0.1:9100"),
            ("insecure", "public_http"),
        ] {
            assert_eq!(typed.parse::<MountOption>().unwrap(), canonical.parse::<MountOption>().unwrap());
        }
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
    }

    #[test]
    fn unsupported_options_are_refused() {
        assert!(matches!("sync".parse::<MountOption>(), Err(InvalidOption::Unknown(_))));
        assert!(matches!("layout".parse::<MountOption>(), Err(InvalidOption::Unknown(_))));
        let error = "layout=200+100".parse::<MountOption>().unwrap_err();
        assert!(error.to_string().starts_with("mount option layout: "), "{error}");
        assert!(matches!("on_killed_writer=ask".parse::<MountOption>(), Err(InvalidOption::Value { .. })));
        for wrong in [
            "cache_size=big",
            "cache_size=512",
            "bandwidth=1Gb/s",
            "http=127.0.0.1",
            "uid=joe",
            "umask=888",
            "umask=7777",
        ] {
            assert!(matches!(wrong.parse::<MountOption>(), Err(InvalidOption::Value { .. })), "{wrong}");
        }
    }
}
