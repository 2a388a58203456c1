//! The master process: startup, serving and graceful shutdown.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::store::BackupReader;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::{CredentialsError, Guard, Peer, Protection};
use cairn_proto::transport::{self, Connector, LinkProber, Services};
use cairn_proto::wire::links_server::LinksServer;
use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::clock::{Clock, WallClock};
use crate::cluster::nodes::GrpcNodeClient;
use crate::metadata::access::suspend_access_keys;
use crate::server::access_guard::AccessGuard;
use crate::server::backups::{BackupContents, BackupDirCheck, BackupSchedule, BackupStatus, backup_time, inspect};
use crate::server::clock_probe::ClockProbe;
use crate::server::config::{Config, InvalidConfig, MemoryBudget};
use crate::server::environment::Environment;
use crate::server::group_status::Group;
use crate::server::handover::Handover;
use crate::server::leader_state::{Dependencies, Settings};
use crate::server::leadership::Leadership;
use crate::server::link_monitor::LinkProbing;
use crate::server::node_probe::NodeProbe;
use crate::server::service::{AdminService, ConnectivityService, services};
use crate::state::State;
use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::lineage::mark_state_older;
use crate::store::{
    self, FatalError, LeaseOptions, LogLimits, Member, OpenError, RecoverError, RecoveryPlan, ReplicatedStore, Store,
    StoreOptions, Survivor, open_with,
};

/// Maximum number of concurrent requests per connection.
const STREAMS_PER_CONNECTION: u32 = 1024;
/// Timeout for releasing the lease at shutdown. If it passes, the lease is left to expire.
const LEASE_RELEASE_TIMEOUT: Duration = Duration::from_millis(600);
/// The same timeout before a damaged store is opened again, for which the shutdown must finish.
const RESTART_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// Time that in-flight requests get to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);

/// An error that prevents a master from starting, or stops it.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The credentials cannot be loaded.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The listen address cannot be bound.
    #[error("cannot listen on {listen}: {error}{}", cairn_proto::transport::listen_advice(.error))]
    Listen {
        /// The configured address.
        listen: String,
        /// The operating system's error.
        error: std::io::Error,
    },
    /// The store cannot be opened.
    #[error("cannot use {}: {error}; {}", dir.display(), open_advice(.error))]
    Open {
        /// The master's directory.
        dir: PathBuf,
        /// The error from opening the store.
        error: OpenError,
    },
    /// The directory is intact, but a marker file prevents a master from starting on it.
    #[error("cannot start on {}: {error}", dir.display())]
    Marked {
        /// The master's directory.
        dir: PathBuf,
        /// The reason for the marker.
        error: OpenError,
    },
    /// A recovery or restore failed.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] FatalError),
    /// Never returned. The variant remains for programs that match on it.
    #[error("the serving thread failed: {0}")]
    ServingThread(std::io::Error),
    /// A background task panicked or was cancelled.
    #[error("a background task of the master ended unexpectedly: {0}")]
    Task(#[from] tokio::task::JoinError),
}

fn open_advice(error: &OpenError) -> String {
    let if_damaged = || format!("if the cause is damage, {}", store::IF_DAMAGE_LASTS);
    cairn_disk::remedy(&error.to_string()).map_or_else(if_damaged, str::to_owned)
}

/// Runs a master in the given environment until `shutdown` completes.
pub async fn run_in(
    environment: Environment,
    config: Config,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), RunError> {
    ListeningMaster::start_in(environment, &config, MemoryBudget::default()).await?.run_until(shutdown).await
}

/// A master with an open store and a bound socket. It serves requests once [`Self::run_until`] is called.
pub struct ListeningMaster {
    master: Master,
    listener: TcpListener,
    backups: Option<BackupSchedule>,
}

impl ListeningMaster {
    /// Binds the listen address, then opens the store.
    pub async fn start(config: &Config) -> Result<Self, RunError> {
        Self::start_within(config, MemoryBudget::default()).await
    }

    /// Starts a master like [`Self::start`], with the given memory budget.
    pub async fn start_within(config: &Config, memory: MemoryBudget) -> Result<Self, RunError> {
        Self::start_in(Environment::default(), config, memory).await
    }

    async fn start_in(environment: Environment, config: &Config, memory: MemoryBudget) -> Result<Self, RunError> {
        let address = config.listen_address()?;
        let listening = TcpListener::bind(address).await;
        let listener = listening.map_err(|error| RunError::Listen { listen: config.listen.clone(), error })?;
        Self::start_on(environment, config, memory, listener).await
    }

    /// Starts a master like [`Self::start_in`], on an already bound socket.
    async fn start_on(
        environment: Environment,
        config: &Config,
        memory: MemoryBudget,
        listener: TcpListener,
    ) -> Result<Self, RunError> {
        config.backup.check(&config.dir)?;
        let mut master = Master::open_within(environment, config, memory).await?;
        master.services = master.services.with_local_admission(config.local_admission());
        let backups = config.backup.dir.clone().map(|dir| BackupSchedule {
            dir,
            dir_check: None,
            config: config.backup.clone(),
            store: Arc::clone(master.store()),
            status: Arc::default(),
            leadership: Arc::clone(&master.leadership),
        });
        tracing::info!(name = %config.name, listen = %config.listen, "master started");
        Ok(Self { master, listener, backups })
    }

    /// Returns the replicated store.
    pub fn store(&self) -> &Arc<ReplicatedStore> {
        self.master.store()
    }

    /// Sets the number of voters that the status requires for full redundancy.
    #[doc(hidden)]
    pub fn set_expected_masters(&self, count: u32) {
        self.master.leadership.expected_masters.store(count, Ordering::Relaxed);
    }

    /// Makes each rotating backup fail to whose directory `check` objects.
    pub fn set_backup_dir_check(&mut self, check: BackupDirCheck) {
        if let Some(backups) = &mut self.backups {
            backups.dir_check = Some(check);
        }
    }

    /// Returns the status of the rotating backups, or `None` if none are configured.
    pub fn backup_status(&self) -> Option<Arc<BackupStatus>> {
        self.backups.as_ref().map(|backups| Arc::clone(&backups.status))
    }

    /// Serves until `shutdown` completes. Then releases the lease and drains in-flight requests, within a second.
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<(), RunError> {
        let Self { master, listener, backups } = self;
        let backups = backups.map(|backups| AbortOnDropHandle::new(cairn_proto::spawn(backups.run())));
        let shutdown = async move {
            shutdown.await;
            drop(backups);
        };
        master.run(|services, close| serve(services, listener, close), shutdown).await
    }
}

/// Serves over TCP until `stop` is cancelled, then briefly drains in-flight requests.
/// An `async fn` would be compiled as part of the command line, which is optimized less.
pub(crate) fn serve(
    services: Services,
    listener: TcpListener,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), RunError>> {
    Box::pin(async move {
        let incoming = transport::tcp_incoming(listener);
        transport::serve_tcp(services, STREAMS_PER_CONNECTION, incoming, stop, DRAIN_TIMEOUT).await;
        Ok(())
    })
}

/// A master with an open store that is not yet listening.
pub struct Master {
    store: Arc<ReplicatedStore>,
    leadership: Arc<Leadership>,
    handover: Handover,
    services: Services,
}

impl Master {
    /// Opens a master's store. The master connects to other masters and to nodes through `connector`.
    pub async fn open(config: &Config, connector: Arc<dyn Connector>) -> Result<Self, RunError> {
        Self::open_in(Environment { connector, ..Environment::default() }, config).await
    }

    /// Opens a master like [`Self::open`], in the given environment.
    pub async fn open_in(environment: Environment, config: &Config) -> Result<Self, RunError> {
        Self::open_within(environment, config, MemoryBudget::default()).await
    }

    async fn open_within(environment: Environment, config: &Config, memory: MemoryBudget) -> Result<Self, RunError> {
        let settings = config.settings()?;
        let options = store_options(config, &environment)?;
        let limits = options.log.into();
        Self::open_protected(options, limits, environment.clock, settings, config.protection()?, memory).await
    }

    /// Opens a master like [`Self::open`], with explicit options and log limits instead of a configuration.
    pub async fn open_with(
        options: StoreOptions,
        limits: LogLimits,
        clock: Arc<dyn Clock>,
        settings: Settings,
    ) -> Result<Self, RunError> {
        Self::open_protected(options, limits, clock, settings, None, MemoryBudget::default()).await
    }

    async fn open_protected(
        mut options: StoreOptions,
        limits: LogLimits,
        clock: Arc<dyn Clock>,
        settings: Settings,
        protection: Option<Protection>,
        memory: MemoryBudget,
    ) -> Result<Self, RunError> {
        let dir = options.dir.clone();
        let connector = Protection::over(protection.as_ref(), Arc::clone(&options.connector), Peer::Node);
        options.connector = Protection::over(protection.as_ref(), options.connector, Peer::Master);
        let prober = LinkProber::new(Arc::clone(&options.connector), Arc::clone(&connector));
        let (store, raft) = open_with(options, limits).await.map_err(|error| match error {
            OpenError::Removed { .. } | OpenError::Interrupted { .. } => RunError::Marked { dir: dir.clone(), error },
            _ => RunError::Open { dir: dir.clone(), error },
        })?;
        let file_system = cairn_disk::file_system_id(&dir).inspect_err(
            |error| tracing::info!(%error, "cannot identify the file system; it counts as a separate disk"),
        );
        let settings = Settings { file_system: file_system.ok(), ..settings };
        store.set_cache_bytes(memory.cache_bytes());
        let probe = NodeProbe { store: Arc::clone(&store), connector: Arc::clone(&connector) };
        let dependencies = Dependencies {
            store: Arc::clone(&store) as Arc<dyn Store>,
            clock: Arc::clone(&clock),
            node_client: Arc::new(GrpcNodeClient::new(connector)),
        };
        let leadership = Leadership::new(dependencies, settings)
            .with_clock_probe(ClockProbe(Some(Arc::clone(&store))))
            .with_link_probing(LinkProbing { group: Arc::clone(&store) as Arc<dyn Group>, prober: prober.clone() });
        let leadership = Arc::new(leadership);
        let accepts_plaintext = protection.as_ref().is_none_or(Protection::takes_plaintext);
        let guard: Arc<dyn Guard> = Arc::new(AccessGuard::new(Arc::clone(&leadership), accepts_plaintext));
        let services = services(&leadership, Arc::clone(&store) as Arc<dyn Group>, memory)
            .with(raft.into_server())
            .with(ConnectivityService::new(store.master_id(), probe.clone(), clock).into_server())
            .with(LinksServer::new(prober))
            .with(AdminService::new(Arc::clone(&store)).into_server())
            .with_acceptor(protection.map(|protection| protection.acceptor(Arc::clone(&guard))))
            .with_delegation(guard);
        let handover = Handover { store: Arc::clone(&store), leadership: Arc::clone(&leadership), probe };
        Ok(Self { store, leadership, handover, services })
    }

    /// Returns the replicated store.
    pub fn store(&self) -> &Arc<ReplicatedStore> {
        &self.store
    }

    /// Runs the master until `shutdown` completes, then releases the lease. `serve` must serve the given services at
    /// the master's address until its token is cancelled.
    pub async fn run<S, F>(self, serve: S, shutdown: impl Future<Output = ()>) -> Result<(), RunError>
    where
        S: FnOnce(Services, CancellationToken) -> F,
        F: Future<Output = Result<(), RunError>> + Send + 'static,
    {
        let Self { store, leadership, handover, services } = self;
        let (retire, close) = (CancellationToken::new(), CancellationToken::new());
        let mut serving = cairn_proto::spawn(serve(services, close.clone()));
        let following = cairn_proto::spawn({
            let retire = retire.clone();
            async move {
                tokio::join!(leadership.follow(retire.clone()), retire.run_until_cancelled(handover.run()));
            }
        });
        let ended = tokio::select! {
            () = shutdown => Ok(()),
            fatal = store.fatal() => Err(RunError::Store(fatal)),
            served = &mut serving => return Err(served?.err().unwrap_or_else(unexpected_end)),
        };
        retire.cancel();
        following.await?;
        let restarts = ended.is_err() && store.restart_helps();
        release_lease(&store, if restarts { RESTART_SHUTDOWN_TIMEOUT } else { LEASE_RELEASE_TIMEOUT }).await;
        close.cancel();
        serving.await??;
        ended
    }
}

fn unexpected_end() -> RunError {
    RunError::Store(FatalError { why: "the gRPC server stopped unexpectedly".to_owned() })
}

/// Shuts down the store and releases the lease. Must run while the server still accepts Raft requests.
async fn release_lease(store: &ReplicatedStore, limit: Duration) {
    if tokio::time::timeout(limit, store.shutdown()).await.is_err() {
        tracing::warn!("timed out releasing the lease during shutdown; the lease will expire instead");
    }
}

/// Returns the plan that [`recover`] would carry out, or the error that it would return. The master must be stopped.
pub async fn plan_recovery(config: &Config) -> Result<RecoveryPlan, RunError> {
    Ok(store::plan_recovery(&recovery_options(config, &Environment::default())?).await?)
}

/// Makes a stopped master the only member of its group, after a majority is permanently lost.
pub async fn recover(config: &Config) -> Result<RecoveryPlan, RunError> {
    let environment = Environment::default();
    let options = recovery_options(config, &environment)?;
    let unix_ms = environment.clock.unix_ms();
    Ok(store::recover(&options, |view| recovery_commands(view, recovery_cause(config), None, unix_ms)).await?)
}

/// Builds the commands with which a restored or recovered state begins.
fn recovery_commands(
    view: &dyn store::View,
    cause: String,
    backup_ms: Option<u64>,
    unix_ms: u64,
) -> Result<Vec<store::Command>, store::ReadError> {
    let damaged = |error: StateError| store::ReadError::Damaged { what: error.to_string() };
    let mut commands = vec![mark_state_older(view, cause, backup_ms, unix_ms)?];
    commands.extend(suspend_access_keys(&State(view)).map_err(damaged)?);
    Ok(commands)
}

fn recovery_cause(config: &Config) -> String {
    format!("{} was recovered as the only master after the others were lost", config.name)
}

/// Verifies the copy of a stopped master in `config.dir`, whatever its id.
pub async fn inspect_survivor(config: &Config) -> Result<Survivor, RunError> {
    let options = store_options(config, &Environment::default())?;
    Ok(store::inspect_survivor(&options, |view| Ok(view.get(keys::OLDER_STATE)?.is_some())).await?)
}

/// Makes an inspected copy the only member of a group, under the id `config.id`. An interruption ruins the copy.
pub async fn recover_survivor(config: &Config, survivor: &Survivor) -> Result<(), RunError> {
    let environment = Environment::default();
    let options = store_options(config, &environment)?;
    let (cause, unix_ms) = (recovery_cause(config), environment.clock.unix_ms());
    Ok(store::recover_survivor(&options, survivor, |view| recovery_commands(view, cause, None, unix_ms)).await?)
}

/// Verifies a backup and installs it in a master's empty directory. That master becomes the only member of its group.
pub async fn restore(config: &Config, backup: BackupReader) -> Result<BackupContents, RunError> {
    Ok(restore_and_list_s3_keys(config, backup).await?.0)
}

/// Like [`restore`], and also returns the ids of the access keys that have an S3 secret in the backup.
pub async fn restore_and_list_s3_keys(
    config: &Config,
    backup: BackupReader,
) -> Result<(BackupContents, Vec<AccessKeyId>), RunError> {
    let environment = Environment::default();
    let options = store_options(config, &environment)?;
    let unix_ms = environment.clock.unix_ms();
    let made_at_ms = backup.header().made_at_ms;
    let made_at = backup_time(made_at_ms).map_err(RecoverError::from)?;
    let cause = format!("it was restored from a backup of {made_at}");
    let (files, records) = store::restore_backup(&options, backup, inspect, |view| {
        recovery_commands(view, cause, Some(made_at_ms), unix_ms)
    })
    .await?;
    let s3_keys = records.ids_with_s3_secret.clone();
    Ok((BackupContents::new(made_at, made_at_ms, files, records), s3_keys))
}

/// Returns the store's options with the master's credentials, since a recovery contacts the other masters.
fn recovery_options(config: &Config, environment: &Environment) -> Result<StoreOptions, RunError> {
    let options = store_options(config, environment)?;
    let connector = Protection::over(config.protection()?.as_ref(), options.connector, Peer::Master);
    Ok(StoreOptions { connector, ..options })
}

fn store_options(config: &Config, environment: &Environment) -> Result<StoreOptions, InvalidConfig> {
    let own = config.own_member()?;
    let member = |member: &crate::server::config::MemberConfig| Member {
        id: member.id,
        name: member.name.clone(),
        address: member.address.clone(),
    };
    Ok(StoreOptions {
        dir: config.dir.clone(),
        master: config.id,
        name: config.name.clone(),
        address: own.address,
        join: config.join.clone(),
        members: config.members.iter().map(member).collect(),
        lease: LeaseOptions {
            period: config.timing.lease_period,
            extension: config.timing.lease_extension,
            buffer: config.timing.lease_buffer,
        },
        connector: Arc::clone(&environment.connector),
        log: config.log_options()?,
        wall_clock: Arc::clone(&environment.clock) as Arc<dyn WallClock>,
        log_writing: environment.log_writing,
        min_free_bytes: config.min_free_space.map(|size| size.as_u64()),
    })
}

#[cfg(test)]
mod tests;
