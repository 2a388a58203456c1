use std::ffi::OsString;
use std::path::PathBuf;

use cairn_daemon::process::{Process, daemon_command};
use cairn_disk::if_exists;
use tokio::process::Child;

use super::directory::{ClusterDirectory, read_pid_file, replace_file};
use super::failure::DevFailure;
use crate::connection::dev_section::DevSettings;
use crate::logging::open_log;

/// The role of a daemon in a dev cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DaemonKind {
    Master,
    Node,
    Mount,
    Gateway,
}

impl DaemonKind {
    /// Returns true for the daemons that use the cluster and store nothing.
    pub(crate) fn is_client(self) -> bool {
        matches!(self, Self::Mount | Self::Gateway)
    }
}

/// Options that limit each master to one thread. All daemons share one machine, so more threads would only compete.
const MASTER_THREADS: [&str; 2] = ["--threads", "1"];

/// A daemon of a dev cluster, running or not.
#[derive(Debug, Clone)]
pub(crate) struct Daemon {
    pub(crate) kind: DaemonKind,
    /// The daemon's name, such as `master-1`, `node-3`, `mount` or `s3`.
    pub(crate) name: String,
    /// The listen address, or the mount point.
    pub(crate) address: String,
    /// The address of the HTTP endpoint for metrics and health.
    pub(crate) http: String,
    /// The leading command-line arguments, which uniquely identify the daemon's process.
    arguments: Vec<OsString>,
    /// The remaining arguments. They may differ between releases, so they do not identify the process.
    options: Vec<OsString>,
}

/// Returns all daemons of a cluster in display order: masters, nodes, mount, S3 gateway.
pub(crate) fn daemons(directory: &ClusterDirectory, settings: &DevSettings) -> Vec<Daemon> {
    let configured = |kind, verb: &str, number: u16, port: u16, http: String| {
        let name = format!("{verb}-{number}");
        let arguments = vec![verb.into(), "--config".into(), directory.daemon_config(&name).into()];
        let options = if kind == DaemonKind::Master { MASTER_THREADS.map(OsString::from).into() } else { Vec::new() };
        Daemon { kind, name, address: format!("127.0.0.1:{port}"), http, arguments, options }
    };
    let masters = (1..=settings.masters).map(|i| {
        let http = format!("127.0.0.1:{}", settings.master_http_port(i));
        configured(DaemonKind::Master, "master", i, settings.master_port(i), http)
    });
    let nodes = (1..=settings.nodes).map(|i| {
        // Nodes can fill the cluster's port range, so each serves HTTP on its own port number at 127.0.0.2.
        let port = settings.node_port(i);
        configured(DaemonKind::Node, "node", i, port, format!("127.0.0.2:{port}"))
    });
    let mount_http = format!("127.0.0.1:{}", settings.mount_http_port());
    let mount = settings.mount.as_ref().map(|path| Daemon {
        kind: DaemonKind::Mount,
        name: "mount".to_owned(),
        address: path.display().to_string(),
        http: mount_http.clone(),
        arguments: vec!["mount".into(), path.into(), "--masters".into(), settings.master_addresses().join(",").into()],
        options: mount_options(directory, settings, &mount_http),
    });
    let gateway = settings.s3.then(|| Daemon {
        kind: DaemonKind::Gateway,
        name: "s3".to_owned(),
        address: format!("127.0.0.1:{}", settings.s3_port()),
        http: format!("127.0.0.2:{}", settings.s3_port()),
        arguments: vec!["s3".into(), "--config".into(), directory.daemon_config("s3").into()],
        options: Vec::new(),
    });
    masters.chain(nodes).chain(mount).chain(gateway).collect()
}

fn mount_options(directory: &ClusterDirectory, settings: &DevSettings, http: &str) -> Vec<OsString> {
    let mut options = vec!["-o".into(), format!("http={http}").into()];
    if settings.directories {
        options.extend(["-o".into(), "directories".into()]);
    }
    // Otherwise an access key from the user's own configuration could apply.
    options.extend(["--config".into(), directory.client_config().into()]);
    if settings.secure {
        options.extend(["--access-key".into(), directory.credentials().administrator().into()]);
    }
    options
}

/// Returns the daemon with the given name, or fails with `UnknownDaemon`.
pub(crate) fn find<'a>(daemons: &'a [Daemon], name: &str) -> Result<&'a Daemon, DevFailure> {
    daemons.iter().find(|daemon| daemon.name == name).ok_or_else(|| DevFailure::UnknownDaemon {
        name: name.to_owned(),
        known: daemons.iter().map(|daemon| daemon.name.as_str()).collect::<Vec<_>>().join(", "),
    })
}

impl Daemon {
    /// Returns the daemon's process, or `None` if it is not running.
    pub(crate) fn process(&self, directory: &ClusterDirectory) -> Result<Option<Process>, DevFailure> {
        match read_pid_file(&directory.pid_file(&self.name))? {
            None => Ok(None),
            Some(pid) => Process::find(pid, &self.arguments).map_err(DevFailure::process("inspect", &self.name)),
        }
    }

    /// Returns true if the daemon has a pid file: it was started and not stopped, although it may have died.
    pub(crate) fn was_started(&self, directory: &ClusterDirectory) -> bool {
        directory.pid_file(&self.name).exists()
    }

    /// Spawns the daemon and writes its pid file. The daemon can outlive this process. Also returns the length of its
    /// log before this start.
    pub(crate) fn spawn(&self, directory: &ClusterDirectory) -> Result<(Child, u64), DevFailure> {
        let log_path = directory.log(&self.name);
        let (log, log_start) = open_log(&log_path).map_err(DevFailure::file("open", log_path.clone()))?;
        let errors = log.try_clone().map_err(DevFailure::file("open", log_path.clone()))?;
        let start = || {
            daemon_command(&std::env::current_exe()?)
                .args(&self.arguments)
                .args(&self.options)
                .current_dir(directory.root())
                .stdout(log)
                .stderr(errors)
                .spawn()
        };
        let child = start().map_err(DevFailure::process("start", &self.name))?;
        let pid = child.id().expect("the child has not been waited for");
        replace_file(&directory.pid_file(&self.name), &format!("{pid}\n"))?;
        Ok((child, log_start))
    }

    /// Removes the pid file, so that the daemon shows as stopped instead of dead.
    pub(crate) fn remove_pid_file(&self, directory: &ClusterDirectory) -> Result<(), DevFailure> {
        remove_if_exists(directory.pid_file(&self.name))
    }

    /// Removes the recorded boot id, so that the readiness check accepts the process that is already running.
    pub(crate) fn remove_boot_file(&self, directory: &ClusterDirectory) -> Result<(), DevFailure> {
        remove_if_exists(directory.boot_file(&self.name))
    }
}

fn remove_if_exists(path: PathBuf) -> Result<(), DevFailure> {
    if_exists(std::fs::remove_file(&path)).map(drop).map_err(DevFailure::file("remove", path))
}
