//! `cairn server install`: configures and restarts the systemd service.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::os::unix::process::CommandExt;
use std::path::Path;

use cairn_daemon::CredentialsDirectory;
use cairn_disk::{if_exists, parent_of, sync_dir};
use cairn_report::Failure;
use nix::unistd::{Uid, User};
use tokio::process::Command;

use crate::config::{ConfigOverrides, ServerConfig};
use crate::device::device_of;
use crate::disk::{Contents, Disk};
use crate::encryption::KeyFile;
use crate::failure::ServerFailure;
use crate::host::Host;
use crate::{daemon_config, startup};

/// The configuration file of the installed service.
pub const CONFIG_FILE: &str = "/etc/cairn/server.toml";
const SECURITY_DIR: &str = "/etc/cairn/security";
const KEY_FILE: &str = "/etc/cairn/encryption.key";
const UNIT: &str = "cairn-server";
const USER: &str = "cairn";
/// Directories that the unit hides from the service or makes read-only.
const PROTECTED_DIRS: [&str; 7] = ["/home", "/root", "/tmp", "/var/tmp", "/usr", "/etc", "/boot"];
/// Directories in which the service cannot read a key.
const HIDDEN_DIRS: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

/// Installs and restarts the service, and returns a message that says so.
///
/// Runs the server's startup checks first, so that a mistake does not stop a running service.
pub async fn install(overrides: ConfigOverrides) -> Result<String, Failure> {
    let user = service_user()?;
    let file = Path::new(CONFIG_FILE);
    let previous = if_exists(fs::read(file)).map_err(Failure::file("read", file))?;
    let mut host = Host::resolve(overrides.apply(ServerConfig::load(previous.as_ref().map(|_| file))?)?).await?;
    daemon_config::check(&host)?;
    let key = host.config.encryption_key.as_deref().map(|path| service_key(path, &user)).transpose()?;
    let disks = host.disks_with(key.clone());
    if let Some(disk) = disks.iter().find(|disk| PROTECTED_DIRS.iter().any(|dir| disk.path.starts_with(dir))) {
        let why = format!("the service may not write to {disk}; mount the disk below /mnt, /srv or /var/lib");
        return Err(ServerFailure::Settings(why).into());
    }
    let contents = Disk::contents_of_all(&disks).await?;
    let plan = startup::rehearse(&host, &disks, &contents).await?;

    for ((disk, contents), known) in disks.iter().zip(&contents).zip(&plan.record.disks) {
        // The empty mount point of a missing disk keeps its owner.
        if plan.new.contains(&known.number) || matches!(contents, Contents::Labelled(_) | Contents::Replacement) {
            if !matches!(contents, Contents::Labelled(_)) {
                disk.check_encryptable().await?;
            }
            disk.create().await?;
            if disk.access("read", |path| fs::metadata(path)).await?.uid() != user.uid.as_raw() {
                let owner = format!("{}:{}", user.uid, user.gid);
                run_program("chown", &["-R", &owner, &format!("{disk}/")], "check the disk").await?;
            }
        }
    }
    create_public_dir(parent_of(file))?;
    if let Some(key) = key.filter(|key| key.path == Path::new(KEY_FILE)) {
        write(&key.path, &key.contents, Some(&user))?;
        host.config.encryption_key = Some(key.path);
    }
    copy_credentials(&mut host, &user)?;
    let text = host.config.to_toml();
    if let Some(previous) = previous.filter(|previous| previous != text.as_bytes()) {
        write(&file.with_added_extension("old"), &previous, None)?;
    }
    write(file, text.as_bytes(), None)?;
    let log = format!("see its log with: journalctl -u {UNIT}");
    run_program("systemctl", &["enable", UNIT], "check that the package is installed and systemd is running").await?;
    run_program("systemctl", &["restart", UNIT], &log).await?;
    let running = format!("{UNIT} is running with {CONFIG_FILE}; {log}");
    Ok([host.config.durations_in_words(), vec![running]].concat().join("\n"))
}

fn service_user() -> Result<User, Failure> {
    if !Uid::effective().is_root() {
        return Err(ServerFailure::Settings("only root can install the service; use sudo".to_owned()).into());
    }
    let user =
        User::from_name(USER).map_err(|errno| Failure::System { action: "read the users", source: errno.into() })?;
    let missing =
        || ServerFailure::Settings(format!("the user {USER} does not exist; install the package, or run make install"));
    Ok(user.ok_or_else(missing)?)
}

/// Reads the key at `path`, and returns it with the location at which the service will read it. A key that `user` owns
/// stays in place, so that it need never be on the system disk.
fn service_key(path: &Path, user: &User) -> Result<KeyFile, Failure> {
    let (key, copy, name) = (KeyFile::read(path)?, Path::new(KEY_FILE), path.display());
    if fs::metadata(path).map_err(Failure::file("read", path))?.uid() == user.uid.as_raw() {
        let mut test = std::process::Command::new("test");
        let test = test.arg("-r").arg(path).uid(user.uid.as_raw()).gid(user.gid.as_raw()).status();
        let is_readable = test.map_err(Failure::file("check", path))?.success();
        if is_readable && !HIDDEN_DIRS.iter().any(|dir| path.starts_with(dir)) {
            return Ok(key);
        }
        let why = format!("the service cannot reach {name}; move it to a directory that {USER} may enter, as in /run");
        return Err(ServerFailure::Settings(why).into());
    }
    if copy.try_exists().map_err(Failure::file("read", copy))? && !key.includes(&KeyFile::read(copy)?) {
        let why = format!("{KEY_FILE} has a key that {name} lacks; add that key, or delete it if no disk needs it");
        return Err(ServerFailure::Settings(why).into());
    }
    create_public_dir(parent_of(copy))?;
    let device = device_of(parent_of(copy)).map_err(Failure::file("read", parent_of(copy)))?;
    Ok(key.stored_at(copy, device))
}

/// Copies the credentials that the daemons need, and never the authority. Points the configuration at the copies.
fn copy_credentials(host: &mut Host, user: &User) -> Result<(), Failure> {
    let Some(source) = host.credentials() else { return Ok(()) };
    let target = CredentialsDirectory::at(SECURITY_DIR);
    let mut files = vec![(source.master(), target.master()), (source.node(), target.node())];
    let has_administrators_backup = host.config.backup.as_ref().is_some_and(|backup| backup.access_key.is_none());
    if has_administrators_backup || (host.config.s3 && !host.config.gateway.contains_key("access_key")) {
        files.push((source.administrator(), target.administrator()));
    }
    create_public_dir(Path::new(SECURITY_DIR))?;
    for (from, to) in files {
        write(&to, &fs::read(&from).map_err(Failure::file("read", &from))?, Some(user))?;
    }
    host.config.security = Some(SECURITY_DIR.into());
    Ok(())
}

/// Creates a directory that the service can enter, regardless of root's umask.
fn create_public_dir(path: &Path) -> Result<(), Failure> {
    let create = || {
        fs::create_dir_all(path)?;
        fs::set_permissions(path, Permissions::from_mode(fs::metadata(path)?.mode() | 0o111))?;
        sync_dir(parent_of(path))
    };
    create().map_err(Failure::file("create", path))
}

/// Replaces a file atomically and durably. With an `owner`, no other user can read it.
fn write(path: &Path, contents: &[u8], owner: Option<&User>) -> Result<(), Failure> {
    let replace = || -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(parent_of(path))?;
        file.write_all(contents)?;
        match owner {
            Some(user) => fchown(&file, Some(user.uid.as_raw()), Some(user.gid.as_raw()))?,
            None => file.as_file().set_permissions(Permissions::from_mode(0o644))?,
        }
        file.as_file().sync_all()?;
        file.persist(path)?;
        sync_dir(parent_of(path))
    };
    replace().map_err(Failure::file("write", path))
}

async fn run_program(program: &str, arguments: &[&str], next_step: &str) -> Result<(), ServerFailure> {
    let cause = match Command::new(program).args(arguments).status().await {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(ServerFailure::Daemon(format!("`{program} {}` failed ({cause}); {next_step}", arguments.join(" "))))
}
