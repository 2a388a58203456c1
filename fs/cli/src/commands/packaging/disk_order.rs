//! The systemd generator that orders each daemon's service after the mounts of its disks. Without it, systemd would
//! neither wait for a `nofail` disk at boot nor keep it mounted at shutdown.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

use cairn_daemon::config_file;
use cairn_disk::if_exists;
use cairn_report::{ExitStatus, Failure, hide_secrets};
use clap::Args;
use serde::Deserialize;

use crate::output::console;

/// Arguments of `cairn disk-order`, which systemd runs at boot and at each `daemon-reload`.
#[derive(Debug, Args)]
pub(crate) struct DiskOrderArguments {
    /// Directory with the configuration files of the services
    configurations: PathBuf,

    /// Directory for the generated drop-ins
    output: PathBuf,
}

/// The settings of a server, master, node or device that name data directories or their key.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct DataDirectories {
    dir: Option<PathBuf>,
    disks: Vec<PathBuf>,
    devices: Vec<Self>,
    encryption_key: Option<PathBuf>,
}

impl DiskOrderArguments {
    pub(crate) fn run(&self) -> Result<ExitStatus, Failure> {
        let unreadable = || Failure::file("list", &self.configurations);
        for entry in if_exists(fs::read_dir(&self.configurations)).map_err(unreadable())?.into_iter().flatten() {
            let entry = entry.map_err(unreadable())?;
            let Some(service) = entry.file_name().to_str().and_then(service_of) else { continue };
            match config_file::load(&entry.path()) {
                Ok(settings) => self.write_drop_in(&service, settings)?,
                // The service reports the details when it starts, and the other services still need their order.
                Err(_) => console::warning(format_args!(
                    "cannot order {service} after its disks; run: cairn config check {}",
                    entry.path().display()
                )),
            }
        }
        Ok(ExitStatus::Done)
    }

    /// Uses `After` instead of `RequiresMountsFor`, so that a failed disk does not keep the other disks down.
    fn write_drop_in(&self, service: &str, settings: DataDirectories) -> Result<(), Failure> {
        let devices = settings.devices.into_iter().filter_map(|device| device.dir);
        // Every user can read the units, so a key that was pasted in place of its path must not appear in them.
        let key = settings.encryption_key.filter(|path| path.to_str().is_some_and(|text| hide_secrets(text) == text));
        let paths = settings.dir.into_iter().chain(settings.disks).chain(devices).chain(key);
        let units: BTreeSet<String> = paths.flat_map(|path| mount_units(&self.configurations.join(path))).collect();
        let text = format!("[Unit]\nAfter={}\n", Vec::from_iter(units).join(" "));
        let directory = self.output.join(format!("{service}.service.d"));
        let written = fs::create_dir_all(&directory).and_then(|()| fs::write(directory.join("cairn-disks.conf"), text));
        written.map_err(Failure::file("write", &directory))
    }
}

/// Returns the service that reads the configuration file `name`, if it stores data.
fn service_of(name: &str) -> Option<String> {
    let stem = name.strip_suffix(".toml")?;
    match stem.split_once('-') {
        None if stem == "server" => Some("cairn-server".to_owned()),
        Some((daemon @ ("master" | "node"), instance)) => Some(format!("cairn-{daemon}@{instance}")),
        _ => None,
    }
}

/// Returns the names of the mount units for `path` and its parents. Follows no symbolic link, because a disk that hangs
/// would block systemd.
fn mount_units(path: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name.as_encoded_bytes()),
            Component::ParentDir => names.truncate(names.len().saturating_sub(1)),
            _ => {}
        }
    }
    let escape = |(index, byte): (usize, u8)| match byte {
        b'/' => "-".to_owned(),
        b'.' if index > 0 => ".".to_owned(),
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b':' | b'_' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    let unit = |depth| names[..depth].join(&b'/').into_iter().enumerate().map(escape).collect::<String>() + ".mount";
    (1..=names.len()).map(unit).collect()
}

#[cfg(test)]
mod tests {
    use super::{DiskOrderArguments, fs};

    #[test]
    fn each_service_is_ordered_after_its_own_disks() {
        let (input, output) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for (name, text) in [
            ("server.toml", "s3 = true\ndisks = ['/mnt/disk-1/', '/mnt/x/../a.b c']"),
            ("node-a-1.toml", "dir = '/n'\n[[devices]]\nname = 'd'\ndir = '/.ü'"),
            ("master-1.toml", "dir = '/m'"),
            ("master-2.toml", "invalid"),
            ("server.toml.old", "disks = ['/old']"),
        ] {
            fs::write(input.path().join(name), text).unwrap();
        }
        DiskOrderArguments { configurations: input.path().into(), output: output.path().into() }.run().unwrap();
        assert_eq!(fs::read_dir(output.path()).unwrap().count(), 3);
        for (service, units) in [
            ("server", r"mnt-a.b\x20c.mount mnt-disk\x2d1.mount mnt.mount"),
            ("node@a-1", r"\x2e\xc3\xbc.mount n.mount"),
            ("master@1", "m.mount"),
        ] {
            let text = fs::read_to_string(output.path().join(format!("cairn-{service}.service.d/cairn-disks.conf")));
            assert_eq!(text.unwrap(), format!("[Unit]\nAfter={units}\n"));
        }
    }
}
