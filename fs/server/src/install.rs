//! `cairn server install`: configures and restarts the systemd service.

mod credentials;
mod files;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;

use cairn_daemon::CredentialsDirectory;
use cairn_disk::{if_exists, parent_of};
use cairn_proto::security::Credentials;
use cairn_report::Failure;
use nix::unistd::{Uid, User};
use tokio::process::Command;

use crate::backup_schedule::BackupSchedule;
use crate::config::{CONFIG_FILE, ConfigOverrides, SECURITY_DIR, ServerConfig};
use crate::device::device_of;
use crate::disk::{Contents, Disk};
use crate::disk_plan::label_in;
use crate::encryption::KeyFile;
use crate::failure::ServerFailure;
use crate::host::{Host, local_address};
use crate::host_list::{HostList, parse_host};
use crate::joining::{self, Admission};
use crate::members::hosts_in;
use crate::state::cluster_id;
use crate::{daemon_config, startup};
use credentials::NewCredentials;
use files::{Readers, create_public_dir, write};

const KEY_FILE: &str = "/etc/cairn/encryption.key";
const UNIT: &str = "cairn-server";
const USER: &str = "cairn";
/// Directories that the unit hides from the service or makes read-only.
const PROTECTED_DIRS: [&str; 7] = ["/home", "/root", "/tmp", "/var/tmp", "/usr", "/etc", "/boot"];
/// Directories in which the service cannot read a key.
const HIDDEN_DIRS: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

/// An installation that has changed nothing yet.
#[derive(Debug)]
pub struct Installer {
    user: User,
    config: ServerConfig,
    /// The contents of the configuration file.
    previous: Option<Vec<u8>>,
}

impl Installer {
    /// Fails unless the caller may install the service, and the server's own settings are valid.
    pub async fn new(overrides: ConfigOverrides) -> Result<Self, Failure> {
        let (user, file) = (service_user()?, Path::new(CONFIG_FILE));
        let previous = if_exists(fs::read(file)).map_err(Failure::file("read", file))?;
        let mut config = ServerConfig::load(previous.as_ref().map(|_| file))?;
        if let Some(name) = overrides.host.as_ref().filter(|_| overrides.hosts.is_none()) {
            config.hosts = with_own_entry(&config, name).await?;
        }
        let config = overrides.apply(config)?;
        config.check()?;
        Ok(Self { user, config, previous })
    }

    /// Returns whether this host's service already runs one of the disks in the cluster at `masters`.
    pub async fn is_member(&self, masters: &[String]) -> bool {
        // Whatever cannot be read here is no proof, and fails the installation if it matters.
        let (Some(credentials), Ok(disks)) = (&self.config.security, Disk::all_of(&self.config)) else { return false };
        let Ok(contents) = Disk::contents_of_all(&disks).await else { return false };
        let Some(own) = contents.iter().find_map(label_in).map(|label| &label.host) else { return false };
        let Ok(credentials) = Credentials::read(&CredentialsDirectory::at(credentials).master()) else { return false };
        let status = joining::status(masters, &credentials).await;
        // A retired host still has its labels.
        status.is_ok_and(|status| cluster_id(&status).ok() == own.cluster && hosts_in(&status).contains(&own.name))
    }

    /// Installs and restarts the service, and returns a message that says so. With an `admission`, the host joins that
    /// cluster. The only host of a new cluster gets new credentials, unless it has some or is `insecure`.
    ///
    /// Runs the server's startup checks first, so that a mistake does not stop a running service.
    pub async fn run(self, admission: Option<Admission>) -> Result<String, Failure> {
        let Self { user, mut config, previous } = self;
        let key = config.encryption_key.as_deref().map(|path| service_key(path, &user)).transpose()?;
        let disks = Disk::all_with(&config, key.clone());
        if let Some(disk) = disks.iter().find(|disk| PROTECTED_DIRS.iter().any(|dir| disk.path.starts_with(dir))) {
            let why = format!("the service may not write to {disk}; mount the disk below /mnt, /srv or /var/lib");
            return Err(ServerFailure::Settings(why).into());
        }
        check_backup_access(&mut config, &user)?;
        let contents = Disk::contents_of_all(&disks).await?;
        let is_founded = admission.is_none() && needs_authority(&config, &contents, previous.is_some());
        let mut cluster = None;
        match &admission {
            Some(admission) => cluster = Some(admission.configure(&mut config).await?),
            None => config.detect_address |= is_founded && config.hosts.is_default() && config.host.is_none(),
        }
        let invited = admission.as_ref().map(|admission| &admission.credentials);
        let staged =
            (is_founded || invited.is_some()).then(|| NewCredentials::stage(invited, &mut config)).transpose()?;
        let mut host = Host::resolve_with(config, &contents).await?;
        daemon_config::check(&host)?;
        if let Some(cluster) = &cluster {
            joining::check(&host, &disks, &contents, cluster).await?;
        }
        prepare_disks(&host, &disks, &contents, &user).await?;

        let file = Path::new(CONFIG_FILE);
        create_public_dir(parent_of(file))?;
        if let Some(key) = key.filter(|key| key.path == Path::new(KEY_FILE)) {
            write(&key.path, &key.contents, Readers::Service(&user))?;
            host.config.encryption_key = Some(key.path);
        }
        credentials::install(&mut host.config, staged.is_some(), &user)?;
        drop(staged);
        if host.is_detected {
            host.config.hosts = HostList::default();
        }
        let text = host.config.to_toml();
        if let Some(previous) = previous.filter(|previous| previous != text.as_bytes()) {
            write(&file.with_added_extension("old"), &previous, Readers::All)?;
        }
        write(file, text.as_bytes(), Readers::All)?;
        let log = format!("see its log with: journalctl -u {UNIT}");
        run_program("systemctl", &["enable", UNIT], "check that the package is installed and systemd is running")
            .await?;
        run_program("systemctl", &["restart", UNIT], &log).await?;
        let mut lines = host.config.durations_in_words();
        lines.push(format!("{UNIT} is running with {CONFIG_FILE}; {log}"));
        let created = disks.iter().zip(&contents).filter(|(disk, it)| **it == Contents::Absent && disk.path.exists());
        lines.extend(
            created.map(|(disk, _)| format!("created {disk}; it is no mount point, so it uses its parent's disk")),
        );
        lines.extend(cluster.map(|_| format!("this host has joined as {}; see cairn status", host.name)));
        lines.extend(is_founded.then(|| founding_note(&host.name)));
        Ok(lines.join("\n"))
    }
}

/// Returns the list of `config` with `name` as this host's entry. Fails if a new name does not lead to this machine.
async fn with_own_entry(config: &ServerConfig, name: &str) -> Result<HostList, ServerFailure> {
    let (name, hosts) = (parse_host(name).map_err(ServerFailure::Settings)?, &config.hosts);
    if hosts.all().contains(&name) {
        return Ok(hosts.clone());
    }
    local_address(&name).await.map_err(|why| {
        ServerFailure::Settings(format!(
            "--host does not name this machine ({why}); correct it, or behind address translation also pass --hosts"
        ))
    })?;
    let mut former = config.host.as_deref().and_then(|host| parse_host(host).ok());
    for host in hosts.all() {
        if former.is_none() && (hosts.all().len() == 1 || local_address(host).await.is_ok()) {
            former = Some(host.clone());
        }
    }
    Ok(former.map_or_else(|| hosts.clone(), |former| hosts.renamed(&former, &name)))
}

/// Returns whether the installation creates a cluster of one host, for which the operator has decided nothing else.
fn needs_authority(config: &ServerConfig, contents: &[Contents], was_installed: bool) -> bool {
    // A missing or unreadable disk of an installed host may belong to a cluster without credentials.
    let is_new = |contents| label_in(contents).is_none() && (!was_installed || *contents == Contents::Empty);
    config.security.is_none() && !config.insecure && config.hosts.all().len() == 1 && contents.iter().all(is_new)
}

fn founding_note(name: &str) -> String {
    let authority = CredentialsDirectory::at(SECURITY_DIR).authority();
    format!(
        "created a secured cluster at {name}; see cairn status\n\
         add a host with `cairn invite host`, or a person with `cairn invite NAME --all PREFIX`\n\
         {} signs these invitations; back it up, or move it off this host and name it with --authority",
        authority.display()
    )
}

/// Rehearses the start, and gives the disks to the service.
async fn prepare_disks(host: &Host, disks: &[Disk], contents: &[Contents], user: &User) -> Result<(), Failure> {
    let plan = startup::rehearse(host, disks, contents).await?;
    for ((disk, contents), known) in disks.iter().zip(contents).zip(&plan.record.disks) {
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
    Ok(())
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

/// Fails if the service could not write to the directory of its backups, or read their files.
fn check_backup_access(config: &mut ServerConfig, user: &User) -> Result<(), Failure> {
    let directory = config.backup_directory().map(|path| (path.to_owned(), "-w", &PROTECTED_DIRS[..]));
    let files =
        config.backup.iter_mut().flat_map(BackupSchedule::paths).map(|path| (path.clone(), "-r", &HIDDEN_DIRS[..]));
    for (path, access, closed) in directory.into_iter().chain(files) {
        let mut test = std::process::Command::new("test");
        let test = test.arg(access).arg(&path).uid(user.uid.as_raw()).gid(user.gid.as_raw()).status();
        if !test.map_err(Failure::file("check", &path))?.success() || closed.iter().any(|dir| path.starts_with(dir)) {
            let (name, closed) = (path.display(), closed.join(", "));
            let why = format!(
                "the service cannot use {name} of [backup]; it must exist, belong to {USER}, and be outside {closed}"
            );
            return Err(ServerFailure::Settings(why).into());
        }
    }
    Ok(())
}

async fn run_program(program: &str, arguments: &[&str], next_step: &str) -> Result<(), ServerFailure> {
    let cause = match Command::new(program).args(arguments).status().await {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(ServerFailure::Daemon(format!("`{program} {}` failed ({cause}); {next_step}", arguments.join(" "))))
}
