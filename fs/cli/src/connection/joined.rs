//! The access keys and configuration files that `cairn mount --join` saves, one pair for each invitation.

use std::cmp::Reverse;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use cairn_daemon::config_file;
use cairn_disk::{parent_of, sync_dir};
use cairn_proto::security::{InvitationToken, Right, is_granted};
use cairn_proto::wire::{AccessKey, Grant};
use cairn_report::Failure;
use tempfile::NamedTempFile;

use super::client_config::ClientConfigFile;
use super::invitation_section::InvitedMount;
use super::redemption::Redemption;

fn directory() -> Option<PathBuf> {
    let base = std::env::var_os("XDG_CONFIG_HOME").filter(|path| !path.is_empty()).map(PathBuf::from);
    Some(base.or_else(|| Some(std::env::home_dir()?.join(".config")))?.join("cairn/joined"))
}

/// Returns this user's configuration files, the latest first.
pub(super) fn files() -> Vec<PathBuf> {
    let entries = directory().and_then(|directory| fs::read_dir(directory).ok()).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "toml"));
    files.sort_by_cached_key(|file| Reverse(file.metadata().and_then(|metadata| metadata.modified()).ok()));
    files
}

/// Returns the configuration file of the latest invitation that was accepted for `mount_point`.
pub(crate) fn file_for(mount_point: &Path) -> Option<PathBuf> {
    let mount_of = |file: &PathBuf| config_file::load::<ClientConfigFile>(file).ok()?.invitation;
    files().into_iter().find(|file| mount_of(file).is_some_and(|mount| mount.mount_point == mount_point))
}

/// Returns the configuration file of the latest invitation to one of `masters` that includes `prefix`.
pub(super) fn file_covering(prefix: &str, masters: &[String]) -> Option<PathBuf> {
    let covers = |config: ClientConfigFile| {
        let mut prefixes = config.invitation.iter().flat_map(|mount| mount.writable.iter().chain([&mount.prefix]));
        config.masters.iter().any(|master| masters.contains(master)) && prefixes.any(|own| prefix.starts_with(own))
    };
    files().into_iter().find(|file| config_file::load(file).is_ok_and(covers))
}

/// Returns whether `file` was saved for an invitation.
pub(super) fn has(file: &Path) -> bool {
    directory().is_some_and(|directory| file.parent() == Some(&directory))
}

/// Returns the prefix that the holder of `key` mounts: the first that it may list and read, preferably a writable one.
pub(crate) fn home_prefix(key: &AccessKey) -> Option<&str> {
    let may_mount =
        |grant: &&Grant| [Right::List, Right::Read].iter().all(|right| is_granted(&key.grants, *right, &grant.prefix));
    let listed = key.grants.iter().filter(may_mount).min_by_key(|grant| !grant.write);
    listed.map(|grant| grant.prefix.as_str()).or(key.administrator.then_some(""))
}

/// A person's token, which may have been used here before.
pub(crate) struct PersonalToken {
    redemption: Redemption,
    file: PathBuf,
}

impl PersonalToken {
    /// Parses the value of `--join`.
    pub(crate) fn parse(value: &str) -> Result<Self, Failure> {
        let directory = directory().ok_or_else(|| Failure::usage("the access key needs a place; set HOME"))?;
        let redemption = Redemption::of(value, false, &directory)?;
        let file = directory.join(InvitationToken::short_id(&redemption.token.id())).with_extension("toml");
        Ok(Self { redemption, file })
    }

    /// Saves the access key, and the configuration for `mount_point`. Returns the path of the latter.
    pub(crate) async fn accept(self, mount_point: &Path) -> Result<PathBuf, Failure> {
        let mut config = if self.file.exists() { config_file::load(&self.file)? } else { self.fetch().await? };
        if let Some(mount) = &mut config.invitation {
            mount_point.clone_into(&mut mount.mount_point);
        }
        let text =
            toml::to_string(&config).map_err(|_| Failure::usage("the path is not valid UTF-8; choose another"))?;
        write_private(&self.file, &text).map_err(Failure::file("write", &self.file))?;
        self.redemption.finish().map(|()| self.file)
    }

    async fn fetch(&self) -> Result<ClientConfigFile, Failure> {
        let (bundle, key) = self.redemption.redeem().await?;
        let (key, key_file) = (key.unwrap_or_default(), self.file.with_extension("pem"));
        write_private(&key_file, &bundle.client).map_err(Failure::file("write", &key_file))?;
        let writable = key.grants.iter().filter(|grant| grant.write).map(|grant| grant.prefix.clone());
        let mount = InvitedMount {
            mount_point: PathBuf::new(),
            prefix: home_prefix(&key).unwrap_or_default().to_owned(),
            writable: writable.chain(key.administrator.then(String::new)).collect(),
        };
        Ok(ClientConfigFile {
            masters: self.redemption.token.masters.clone(),
            access_key: key_file.file_name().map(PathBuf::from),
            invitation: Some(mount),
            ..ClientConfigFile::default()
        })
    }
}

/// Replaces a file atomically and durably with one that only its owner can read.
fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(parent_of(path))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    sync_dir(parent_of(path))
}
