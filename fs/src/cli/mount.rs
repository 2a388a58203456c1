//! `cairn mount`: shows the keys as files of one folder.

mod background;
mod control;
mod end;
pub(crate) mod failure;
mod guard;
mod mount_helper;
mod options;
mod point;
mod prefix;
mod umount;

use std::path::{Path, PathBuf};

use clap::Args;

use crate::cli::cluster::ClusterArguments;
use crate::cli::monitoring::{HttpServer, MountMonitor};
use crate::cli::output::{ExitStatus, Failure, console};
use crate::cli::service::{LogArguments, StopSignals, prepare_process, systemd};
use crate::client::{Client, ClientOptions};
use crate::filesystem::ClientStore;
use crate::fuse::{Mount, MountOptions, mounted_at};
use background::MOUNTED_AT;
use control::ControlSocket;
use failure::MountFailure;
use options::MountOption;
use prefix::Prefix;

pub(crate) use guard::MountGuardArguments;
pub(crate) use mount_helper::command_line;
pub(crate) use point::{is_dead, mount_point};
pub(crate) use umount::UmountArguments;

/// Attempts to take over a mount point whose last mount is just ending.
const CLAIM_ATTEMPTS: usize = 3;

/// `cairn mount`: shows the keys as files of one folder.
#[derive(Debug, Args)]
pub(crate) struct MountArguments {
    /// Folder to mount at
    path: PathBuf,

    /// `allow_other`, `ro`, `noexec`, `uid=ID`, `gid=ID`, `umask=MODE`, `layout=N+M`, `cache_size=SIZE`,
    /// `write_memory=SIZE`, `bandwidth=SIZE`, `on_killed_writer=commit|abort`, `xattrs`, `access_key=FILE`, `prefix=PREFIX`,
    /// `http=HOST:PORT` for metrics and health, `public_http` to allow that outside loopback, and what fstab has for others
    #[arg(short, value_name = "OPTIONS", value_delimiter = ',')]
    options: Vec<MountOption>,

    /// Show the keys that begin so, without this beginning: with `photos/` the key `photos/a.jpg` is the file `a.jpg`
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: Prefix,

    /// Return when it is mounted and leave it running
    #[arg(long)]
    daemon: bool,

    /// With --daemon, where the log goes [default: the user's state folder]
    #[arg(long, value_name = "FILE")]
    log_file: Option<PathBuf>,

    /// What the mount table names as its source
    #[arg(long, hide = true, value_name = "NAME")]
    source: Option<String>,

    #[command(flatten)]
    log: LogArguments,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl MountArguments {
    pub(crate) fn subject(&self) -> String {
        format!("mount {}", self.path.display())
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let path = mount_point(&self.path)?;
        if self.daemon { self.start_in_background(&path).await } else { self.stay(&path).await }
    }

    async fn start_in_background(self, path: &Path) -> Result<ExitStatus, Failure> {
        let default = || background::default_log(path, |name| std::env::var_os(name).map(PathBuf::from));
        background::start(&self.log_file.unwrap_or_else(default)).await?;
        console::line(format_args!("{MOUNTED_AT}{}", path.display()))?;
        Ok(ExitStatus::Done)
    }

    async fn stay(self, path: &Path) -> Result<ExitStatus, Failure> {
        prepare_process()?;
        let control = claim(path).await?;
        self.log.install()?;
        let signals = StopSignals::listen()?;
        let is_public = self.options.contains(&MountOption::PublicHttp);
        let (client, options) = self.client_and_mount_options(path)?;
        let http = HttpServer::start(
            self.options.iter().rev().find_map(MountOption::http),
            is_public,
            client.protection.is_some(),
        )
        .await?;
        let client = Client::connect(client).await?;
        let cluster = self.cluster().resolved_arguments()?;
        let prefix = self.options.iter().rev().find_map(MountOption::prefix).unwrap_or(&self.prefix);
        let store = ClientStore::new(client.clone(), prefix.as_str());
        let mounted = Mount::new(store, options, path).await;
        let mount = mounted.map_err(MountFailure::from)?;
        if let Some(http) = &http {
            http.started(MountMonitor::new(client.clone()));
        }
        // From here: the guard lasts as long as this thread.
        let abort = mount.abort_switch().inspect_err(|error| {
            tracing::warn!(%error, "if this process is killed, programs may wait until the mount is taken away by force");
        });
        let guard = guard::start(abort.ok(), &cluster, client.session_ids()).inspect_err(|error| {
            tracing::warn!(%error, "cannot start the guard; if this process is killed, nothing cleans up after it");
        });
        console::line(format_args!("{MOUNTED_AT}{}", path.display()))?;
        console::flush()?;
        systemd::tell_serving();
        let outcome = end::serve_to_the_end(mount, control, signals, client).await?;
        if let Ok(guard) = guard {
            guard.release();
        }
        if outcome.failures.is_empty() {
            return Ok(ExitStatus::Done);
        }
        Err(MountFailure::Unfinished(outcome.failures).into())
    }

    /// Returns the cluster arguments, with the access key of the mount options if they name one.
    fn cluster(&self) -> ClusterArguments {
        let mut cluster = self.cluster.clone();
        if let Some(file) = self.options.iter().rev().find_map(MountOption::access_key) {
            cluster.access_key = Some(file.to_owned());
        }
        cluster
    }

    fn client_and_mount_options(&self, path: &Path) -> Result<(ClientOptions, MountOptions), Failure> {
        let mut client = self.cluster().client_options(&format!("mount {}", path.display()))?;
        let mut mount = MountOptions { source: self.source.clone(), ..MountOptions::default() };
        for option in &self.options {
            option.apply(&mut client, &mut mount);
        }
        Ok((client, mount))
    }
}

/// Claims the mount point for this process. A mount that is just ending may need a moment to release it.
async fn claim(path: &Path) -> Result<ControlSocket, MountFailure> {
    for _ in 0..CLAIM_ATTEMPTS {
        let control = ControlSocket::bind(path);
        let entry = mounted_at(path).map_err(MountFailure::Table)?;
        // The new mount removes the remains of a dead one; a live mount of another process stays.
        if entry.is_some_and(|entry| entry.is_cairn()) && !is_dead(path) {
            break;
        }
        match control {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => control::let_go(path).await,
            other => return other.map_err(MountFailure::Start),
        }
    }
    Err(MountFailure::Mounted(path.to_owned()))
}
