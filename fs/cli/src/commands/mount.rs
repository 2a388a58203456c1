//! `cairn mount`: mounts the cluster as a directory, with one file per key.

mod background;
mod control;
mod detach;
mod failure;
mod guard;
mod invited;
mod mount_helper;
mod mount_point;
mod option_table;
mod options;
mod shutdown;
mod umount;

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use cairn_client::{Client, ClientOptions, Point, Scope, WritePath};
use cairn_daemon::process::{StopSignals, notify_ready, prepare_process};
use cairn_monitoring::{HttpAccess, HttpServer};
use cairn_mount::filesystem::ClientStore;
use cairn_mount::fuse::{Mount, MountOptions};
use cairn_proto::records::prefix_pattern;
use cairn_report::{ExitStatus, Failure};
use cairn_undo::Exactness;
use clap::Args;

use crate::arguments::cache::CacheArguments;
use crate::arguments::history_point::AtArguments;
use crate::connection::invitation_section::InvitedMount;
use crate::connection::{ClusterArguments, cluster_of};
use crate::logging::LogArguments;
use crate::mount_description::MountDescription;
use crate::names::{KEY_SCHEME, Role, resolve};
use crate::output::{ConsoleReporter, console};
use background::{Log, READY_PREFIX};
use control::ControlSocket;
use failure::MountFailure;
use options::MountOption;

pub(crate) use guard::MountGuardArguments;
pub(crate) use mount_helper::translate_mount_arguments;
pub(crate) use mount_point::{is_mounted, is_stale_mount, mount_point};
pub(crate) use umount::UmountArguments;

/// Number of attempts to claim a mount point while its previous mount shuts down.
const CLAIM_ATTEMPTS: usize = 3;

const EXAMPLES: &str = "Examples:\n  \
    cairn mount /mnt/blobs --daemon\n  \
    cairn mount ~/seq --daemon --join TOKEN\n  \
    cairn mount /mnt/trees -o directories\n  \
    cairn mount /mnt/photos --prefix photos/ -o ro,allow_other\n  \
    cairn mount /mnt/data --cache-dir /var/cache/data --cache-dir-size 500GiB\n  \
    cairn mount /mnt/before --at 10m";

/// Arguments of `cairn mount`.
#[derive(Debug, Args)]
#[command(after_help = format!("{}\n\n{EXAMPLES}", option_table::table()))]
pub(crate) struct MountArguments {
    /// Mount point
    path: PathBuf,

    /// Comma-separated mount options from the table below; the last of two conflicting options applies. Generic fstab
    /// options, such as `noatime` and `_netdev`, are accepted and ignored
    #[arg(short, value_name = "OPTIONS", value_delimiter = ',')]
    options: Vec<MountOption>,

    /// Mount only this directory, or with TEXT* the keys that begin with TEXT: with `photos`, the key `photos/a.jpg` is
    /// the file `a.jpg`
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Accept an invitation from `cairn invite`: save its access key, and mount its directory; - reads the token from
    /// standard input
    #[arg(long, value_name = "TOKEN")]
    join: Option<String>,

    #[command(flatten)]
    at: AtArguments,

    #[command(flatten)]
    cache: CacheArguments,

    /// Exit once the mount is ready, and leave it running in the background
    #[arg(long)]
    daemon: bool,

    /// Leave the caller once the mount is ready; marks the background process of --daemon
    #[arg(long, hide = true)]
    detach: bool,

    /// Like --detach, and also leave the caller's standard error
    #[arg(long, hide = true)]
    detach_without_log: bool,

    /// Log file for --daemon [default: a file in `$XDG_STATE_HOME/cairn` or `~/.local/state/cairn`]
    #[arg(long, value_name = "FILE")]
    log_file: Option<PathBuf>,

    /// Source name to show in the mount table
    #[arg(long, hide = true, value_name = "NAME")]
    source: Option<String>,

    /// Time without progress after which a request fails, for tests
    #[arg(long, hide = true, value_name = "TIME")]
    deadline: Option<humantime::Duration>,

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
        if self.path.starts_with("/dev/fd") && self.path.metadata().is_ok_and(|file| file.file_type().is_char_device())
        {
            return Err(MountFailure::MountedByHelper.into());
        }
        if let Some(token) = &self.join {
            if self.cluster.is_named() {
                return Err(Failure::usage(
                    "the token names the cluster and the access key; omit --masters, --config and --access-key, and \
                     unset their CAIRN_ variables",
                ));
            }
            Box::pin(invited::join(token, &self.path)).await?;
        }
        let path = mount_point(&self.path)?;
        let cache = self.disk_cache(&path)?;
        if self.daemon { self.start_in_background(&path).await } else { self.run_in_foreground(&path, cache).await }
    }

    /// Returns the directory and size of the disk cache, if any. Does not access the directory, whose disk may hang.
    fn disk_cache(&self, mount_point: &Path) -> Result<Option<(PathBuf, u64)>, Failure> {
        let (mut directory, mut size) = (self.cache.cache_dir.as_deref(), self.cache.cache_dir_size);
        for option in &self.options {
            match option {
                MountOption::CacheDir(given) => directory = Some(given.as_path()),
                MountOption::CacheDirSize(given) => size = Some(*given),
                _ => {}
            }
        }
        let Some(directory) = directory else {
            let why = "the disk cache has a size but no directory; add --cache-dir DIR or -o cache_dir=DIR";
            return if size.is_some() { Err(Failure::usage(why)) } else { Ok(None) };
        };
        let directory = std::path::absolute(directory).map_err(MountFailure::file("resolve", directory))?;
        if directory.strip_prefix(mount_point).is_ok_and(|rest| !rest.starts_with("..")) {
            let why = format!("the cache directory {} is inside the mount; choose a local disk", directory.display());
            return Err(Failure::usage(why));
        }
        Ok(Some((directory, size.map_or(Client::DISK_CACHE_BYTES, |size| size.as_u64()))))
    }

    /// Adds the options of an invited person, unless an option names another access key.
    fn add_defaults(&mut self, invited: Option<InvitedMount>, prefix: &str) {
        if let Some(invited) =
            invited.filter(|_| !self.options.iter().any(|it| matches!(it, MountOption::AccessKey(_))))
        {
            let defaults = invited::default_options(&invited, self.prefix.as_ref().map(|_| prefix), &self.options);
            self.options.splice(..0, defaults);
        }
    }

    async fn start_in_background(self, path: &Path) -> Result<ExitStatus, Failure> {
        // Only mount(8) supplies a source.
        if self.source.is_some() && is_mounted(path)? && background::is_running(path) && !is_stale_mount(path) {
            return Ok(ExitStatus::Done);
        }
        background::start(self.log_file.map(Log::open).transpose()?.or_else(|| Log::open_default(path))).await?;
        console::line(format_args!("{READY_PREFIX}{}", path.display()))?;
        Ok(ExitStatus::Done)
    }

    async fn run_in_foreground(mut self, path: &Path, cache: Option<(PathBuf, u64)>) -> Result<ExitStatus, Failure> {
        prepare_process()?;
        let mut control = claim(path).await?;
        self.log.install()?;
        let signals = StopSignals::listen()?;
        let invited = self.cluster.select_for_mount(path);
        let scope = resolve(&mut self.cluster, self.prefix.as_deref().unwrap_or(KEY_SCHEME), Role::Rule).await?;
        self.add_defaults(invited, scope.prefix());
        // Mount options override the other arguments.
        let (mut cluster, mut prefix, mut point, mut http) = (self.cluster, scope.prefix(), self.at.point(), None);
        let (mut connects_later, mut write_path, mut exactness) = (false, WritePath::default(), self.at.exactness());
        for option in &self.options {
            match option {
                MountOption::AccessKey(file) => cluster.access_key = Some(file.clone()),
                MountOption::ConnectLater(is_wanted) => connects_later = *is_wanted,
                MountOption::WritePath(given) => write_path = *given,
                MountOption::Prefix(given) => prefix = given,
                MountOption::At(given) => point = Some(given),
                MountOption::Inexact => exactness = Exactness::Waived,
                MountOption::Http(address) => http = Some(address.as_str()),
                _ => {}
            }
        }
        // The file is read again after the working directory has changed.
        cluster.access_key = cluster.access_key_file()?;
        let mut client = cluster.client_options(&format!("mount {}", path.display()))?;
        let files = MountOption::features(&self.options);
        let mut options = MountOptions { source: self.source, files, ..MountOptions::default() };
        if let Some(deadline) = self.deadline {
            (client.deadline, options.deadline) = (*deadline, *deadline);
        }
        if cairn_daemon::memory::is_small() {
            halve_memory(&mut client, &mut options);
        }
        self.options.iter().for_each(|option| option.apply(&mut client, &mut options));
        let is_public = self.options.contains(&MountOption::PublicHttp);
        let http = HttpServer::start(http, is_public, HttpAccess::of(client.protection.clone(), false)).await?;
        let (masters, access_key) = (client.masters.clone(), cluster.access_key.clone());
        // Only the masters can resolve a point in the past.
        connects_later &= point.is_none();
        let client = if connects_later { Client::open(client).await? } else { Client::connect(client).await? };
        client.set_write_path(write_path);
        cluster.known_masters()?.into_iter().for_each(|known| known.follow(&client));
        let (mut cluster_id, is_past) = (None, point.is_some());
        if !connects_later {
            scope.check_rule(&client).await?;
            cluster_id = Some(cluster_of(&client).await?.to_string());
        }
        let cluster = cluster.resolved_arguments()?;
        options.read_only |= point.is_some();
        let store = store_at(&client, point, exactness, prefix).await?;
        let force = ControlSocket::bind_for_force(path).map_err(MountFailure::Start)?;
        let mounted = if connects_later {
            Mount::connecting_later(store, options, path).await
        } else {
            Mount::new(store, options, path).await
        };
        let mount = mounted.map_err(MountFailure::from)?;
        if !mount.is_connected() {
            let masters = masters.join(", ");
            console::warning(format_args!(
                "no response from an elected master yet at {masters}; the mount keeps trying"
            ));
        }
        let detaches = self.detach || self.detach_without_log;
        if detaches {
            // The guard would inherit them.
            detach::release_descriptors(access_key.as_deref(), self.detach_without_log).map_err(MountFailure::Start)?;
        }
        let (prefix, directories) = (prefix.to_owned(), MountOption::features(&self.options).directories);
        let description = MountDescription { masters, access_key, prefix, directories, ..MountDescription::default() };
        let description = MountDescription { is_past, cluster: cluster_id, relays: true, ..description };
        publish(&description, &mount, &mut control, path);
        if let Some(http) = &http {
            http.started(client.clone());
        }
        // Start the guard on this thread: it aborts the connection as soon as the thread that spawned it exits.
        let abort = mount.abort_switch().inspect_err(|error| {
            tracing::warn!(%error, "cannot open the FUSE abort file; applications may hang if this process is killed");
        });
        let guard = guard::start(abort.ok(), &cluster, client.session_ids()).inspect_err(|error| {
            tracing::warn!(%error, "cannot start the mount guard; there will be no cleanup if this process is killed");
        });
        // Only now can the cache detect a symbolic link that leads into this mount.
        if let Some((directory, size)) = cache
            && let Err(error) = client.cache_on_disk(&directory, size).await
        {
            console::warning(format_args!("{error}"));
        }
        if detaches {
            detach::leave_caller().map_err(MountFailure::Start)?;
            // A caller that was interrupted must not leave a mount behind.
            console::stop_at_closed_pipe();
        }
        console::line(format_args!("{READY_PREFIX}{}", path.display()))?;
        console::flush()?;
        notify_ready();
        let outcome = shutdown::serve_until_shutdown(mount, control, force, signals, client).await?;
        if let Ok(guard) = guard {
            guard.release();
        }
        if outcome.failures.is_empty() {
            return Ok(ExitStatus::Done);
        }
        Err(MountFailure::DataNotStored(outcome.failures).into())
    }
}

fn halve_memory(client: &mut ClientOptions, mount: &mut MountOptions) {
    let rows = &mut mount.files.row_memory_bytes;
    for bytes in [&mut client.write_memory_bytes, &mut client.read_memory_bytes, &mut client.cache_bytes, rows] {
        *bytes /= 2;
    }
}

/// Lets the commands on this host and in its containers find the mount's cluster.
fn publish(description: &MountDescription, mount: &Mount, control: &mut ControlSocket, path: &Path) {
    if !serde_json::to_vec(description).is_ok_and(|json| mount.describe(json)) {
        tracing::warn!("the mount's description is too long; commands in a container need keys instead of paths");
    }
    if let Err(error) = control.describe(path, description) {
        tracing::warn!(%error, "cannot publish the mount's description; commands inside it need --masters");
    }
}

/// Returns the store for the keys under `prefix`. A past state is held in a temporary snapshot, so that it neither
/// expires nor is thinned out while it is mounted.
async fn store_at(
    client: &Client,
    point: Option<&Point>,
    exactness: Exactness,
    prefix: &str,
) -> Result<ClientStore, Failure> {
    let Some(point) = point else { return Ok(ClientStore::new(client.clone(), prefix)) };
    client.keep_open_files();
    let view = client.view_under(prefix, point).await?;
    let view = view.hold(prefix).await?.unwrap_or(view);
    if let Err(failure) = exactness.check(&view, Scope::Pattern(&prefix_pattern(prefix)), &ConsoleReporter).await {
        // Otherwise the snapshot would hold its versions until the session expires.
        client.clone().close().await;
        return Err(failure);
    }
    Ok(ClientStore::of_view(view, prefix))
}

/// Claims the mount point by binding its control socket. Waits for a previous mount that is shutting down.
async fn claim(path: &Path) -> Result<ControlSocket, MountFailure> {
    for _ in 0..CLAIM_ATTEMPTS {
        let control = ControlSocket::bind(path);
        // A stale mount is replaced; a live mount of another process is left alone.
        if is_mounted(path)? && !is_stale_mount(path) {
            break;
        }
        match control {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => control::wait_for_release(path).await,
            other => return other.map_err(MountFailure::Start),
        }
    }
    Err(MountFailure::AlreadyMounted(path.to_owned()))
}
