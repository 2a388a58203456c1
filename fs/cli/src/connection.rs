//! Finds the masters and the access key of a command, and connects to the cluster.

mod client_config;
pub(crate) mod dev_section;
pub(crate) mod invitation_section;
pub(crate) mod joined;
mod known_masters;
pub(crate) mod owned_file;
pub(crate) mod redemption;
mod through_mount;

use std::ffi::OsString;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use bytesize::ByteSize;
use cairn_client::{Client, ClientError, ClientOptions};
use cairn_daemon::config_file::{self, ConfigFileError};
use cairn_mount::filesystem::origin_of_this_process;
use cairn_proto::ids::ClusterId;
use cairn_proto::security::{Credentials, CredentialsError, Protection};
use cairn_proto::wire::{Label, StatusScope};
use cairn_proto::{RateLimit, values};
use cairn_report::{ExitStatus, Failure, exact_duration, quote};
use cairn_server::LocalCluster;
use clap::Args;
use serde::Serialize;
use tokio::time::timeout;

use crate::invocation::Invocation;
use crate::mount_description::MountDescription;
use crate::output::console;

pub(crate) use client_config::ClientConfigFile;
use invitation_section::InvitedMount;
use known_masters::KnownMasters;
use through_mount::Route;

/// Heading that separates the shared options from a command's own.
const HELP_HEADING: &str = "Connection options";
/// Environment variable that holds the contents of an access key file.
const ACCESS_KEY_VARIABLE: &str = "CAIRN_ACCESS_KEY";
/// Delay before a command reports that it is still waiting for a master.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(3);
/// Timeout for a command when no master responds at all. It is long enough for masters that are just starting. A mount
/// waits for its full deadline instead.
const NO_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The value of one `--masters`. Without an alias, clap would read the inner `Vec` as a group of values.
type Addresses = Vec<String>;
/// The value of one `--locality`.
type Labels = Vec<Label>;

/// Options shared by all commands that connect to a cluster.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ClusterArguments {
    /// Comma-separated master addresses (HOST:PORT, or HOST for port 7001); a DNS name expands to all its addresses
    #[arg(long, env = "CAIRN_MASTERS", value_name = "LIST", value_parser = values::addresses)]
    #[arg(help_heading = HELP_HEADING)]
    masters: Vec<Addresses>,

    /// Configuration file that lists the masters [default: the first that lists any of ~/.config/cairn/cairn.toml,
    /// those from invitations, /etc/cairn/cairn.toml, ./cairn-dev/cairn.toml and ./cairn.toml]
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE")]
    #[arg(help_heading = HELP_HEADING)]
    pub(super) config: Option<PathBuf>,

    /// Access key file for a secured cluster; alternatively, put the file's contents in `CAIRN_ACCESS_KEY`
    #[arg(long, env = "CAIRN_ACCESS_KEY_FILE", hide_env_values = true, value_name = "FILE")]
    #[arg(help_heading = HELP_HEADING)]
    pub(super) access_key: Option<PathBuf>,

    /// Locality labels of this machine (key=value, widest first); reads prefer nodes that share more labels
    #[arg(long, env = "CAIRN_LOCALITY", value_name = "LABELS", value_parser = values::labels)]
    #[arg(help_heading = HELP_HEADING)]
    locality: Vec<Labels>,

    /// Bandwidth limit in bytes per second, set by commands that copy data.
    #[arg(skip)]
    bandwidth: Option<ByteSize>,

    /// Whether a path has selected another cluster than the configured one.
    #[arg(skip)]
    is_from_path: bool,

    /// Whether learned masters are kept even if `--masters` names some, as the source of an fstab line does.
    #[arg(skip)]
    is_mount: bool,

    #[arg(skip)]
    route: Route,
}

/// Options shared by commands that upload or download files.
#[derive(Debug, Clone, Args)]
pub(crate) struct CopyArguments {
    /// Limit the transfer rate to SIZE per second; 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = values::bandwidth)]
    bandwidth: Option<ByteSize>,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl CopyArguments {
    /// Returns whether the transfer rate is limited.
    pub(crate) fn is_limited(&self) -> bool {
        self.bandwidth.is_some_and(|limit| limit.as_u64() > 0)
    }

    /// Returns the cluster arguments without a limit, and the limit in bytes per second for another link; 0 for none.
    pub(crate) fn split(self) -> (ClusterArguments, u64) {
        (self.cluster, self.bandwidth.map_or(0, |limit| limit.as_u64()))
    }

    /// Returns the cluster arguments, in which a name selects its cluster.
    pub(crate) const fn cluster_mut(&mut self) -> &mut ClusterArguments {
        &mut self.cluster
    }

    /// Returns the cluster arguments with the bandwidth limit applied.
    pub(crate) fn cluster(self) -> ClusterArguments {
        ClusterArguments { bandwidth: self.bandwidth, ..self.cluster }
    }
}

impl ClusterArguments {
    /// Returns the arguments that connect to the cluster of a mount.
    pub(crate) fn of_mount(mount: MountDescription) -> Self {
        Self { masters: vec![mount.masters], access_key: mount.access_key, ..Self::default() }
    }

    /// Returns the client options: masters, credentials, locality and bandwidth limit. Timeouts keep their defaults,
    /// which suit a daemon.
    pub(crate) fn client_options(&self, purpose: &str) -> Result<ClientOptions, Failure> {
        let found = self.resolve_config()?;
        let named = self.locality.concat();
        let locality = if named.is_empty() { found.locality.iter().map(Label::from).collect() } else { named };
        let bandwidth = self.bandwidth.and_then(|limit| RateLimit::unless_zero(limit.as_u64()));
        let protection = self.protection(found.access_key.as_deref())?;
        let learned = self.known_masters()?.map_or_default(|known| known.read());
        Ok(ClientOptions {
            protection,
            locality,
            bandwidth,
            ..ClientOptions::new([found.masters, learned].concat(), purpose)
        })
    }

    /// Returns the store of the masters that this client learns, if it keeps any.
    pub(crate) fn known_masters(&self) -> Result<Option<KnownMasters>, Failure> {
        if !self.is_mount && !self.named_masters().is_empty() {
            return Ok(None);
        }
        let found = self.resolve_config()?;
        let is_secured = self.has_named_key() || found.access_key.is_some();
        Ok(KnownMasters::of(found.masters).filter(|_| is_secured && found.dev.is_none()))
    }

    /// Keeps the present masters of `client` for later commands.
    async fn keep_masters(&self, client: &Client) -> Result<(), Failure> {
        if let Some(known) = self.known_masters()? {
            Box::pin(known.refresh(client)).await;
        }
        Ok(())
    }

    /// Returns whether an option or a variable names the cluster or the access key.
    pub(crate) fn is_named(&self) -> bool {
        self.config.is_some() || !self.named_masters().is_empty() || self.has_named_key()
    }

    fn has_named_key(&self) -> bool {
        self.access_key.is_some() || access_key_text().is_some()
    }

    /// Prefers the invitation whose directory has `prefix` to a later one for the same cluster.
    pub(crate) fn select_invitation(&mut self, prefix: &str) {
        // The connection reports an invalid file.
        if !self.is_mount
            && !self.is_named()
            && let Ok(ClientConfigFile { masters, invitation: Some(_), .. }) = self.resolve_config()
        {
            self.config = joined::file_covering(prefix, &masters);
        }
    }

    /// Returns whether the access key is from an invitation.
    pub(crate) fn is_invited(&self) -> bool {
        // The connection reports an invalid configuration.
        !joined::files().is_empty() && self.access_key_file().ok().flatten().is_some_and(|file| joined::has(&file))
    }

    /// Prepares for a mount at `path`, and returns its defaults if its access key is from an invitation.
    pub(crate) fn select_for_mount(&mut self, path: &Path) -> Option<InvitedMount> {
        self.is_mount = true;
        if !self.is_named() {
            self.config = joined::file_for(path);
        }
        // The connection reports an invalid file.
        self.resolve_config().ok()?.invitation.filter(|_| !self.has_named_key())
    }

    /// Returns command-line arguments that let a child process with the same environment connect to the same cluster
    /// from any working directory.
    pub(crate) fn resolved_arguments(&self) -> Result<Vec<OsString>, Failure> {
        let found = self.resolve_config()?;
        let mut arguments = vec!["--masters".into(), found.masters.join(",").into()];
        // The child must not find another access key in a default file.
        arguments.extend(["--config".into(), "/dev/null".into()]);
        if let Some(file) = self.access_key_file()? {
            arguments.extend(["--access-key".into(), file.into()]);
        }
        Ok(arguments)
    }

    /// Returns the variables that give a child process this cluster and this access key, from any working directory.
    pub(crate) fn resolved_variables(&self) -> Result<Vec<(&'static str, OsString)>, Failure> {
        let masters = ("CAIRN_MASTERS", self.masters_text()?.into());
        let key = self.access_key_file()?.map(|file| ("CAIRN_ACCESS_KEY_FILE", file.into()));
        Ok(std::iter::once(masters).chain(key).collect())
    }

    /// Returns the addresses of the masters, as in `CAIRN_MASTERS`.
    pub(crate) fn masters_text(&self) -> Result<String, Failure> {
        Ok(self.resolve_config()?.masters.join(","))
    }

    /// Returns the absolute path of the access key, if it is read from a file.
    pub(crate) fn access_key_file(&self) -> Result<Option<PathBuf>, Failure> {
        let configured = self.resolve_config()?.access_key.filter(|_| access_key_text().is_none());
        let file = self.access_key.clone().or(configured).map(std::path::absolute).transpose();
        file.map_err(|source| Failure::System { action: "resolve the path of the access key", source })
    }

    /// Loads the access key from the command line, else the environment, else the configuration file.
    fn protection(&self, configured: Option<&Path>) -> Result<Option<Protection>, CredentialsError> {
        let credentials = match (&self.access_key, access_key_text()) {
            (Some(file), _) => Credentials::read(file)?,
            (None, Some(text)) => Credentials::of_variable(ACCESS_KEY_VARIABLE, &text.to_string_lossy())?,
            (None, None) => match configured {
                Some(file) => Credentials::read(file)?,
                None => return Ok(None),
            },
        };
        if credentials.has_extra_key() {
            console::warning(Credentials::EXTRA_KEY_WARNING);
        }
        Protection::new(&credentials, false).map(Some)
    }

    /// Resolves the client configuration. The masters come from the command line, else the environment, else the first
    /// configuration file that lists any, else the mount that contains the working directory, else this host's
    /// service. The service's credentials apply to its masters if nothing names others.
    fn resolve_config(&self) -> Result<ClientConfigFile, Failure> {
        let mut found = self.find_config()?;
        if self.config.is_none() && found.access_key.is_none() && found.dev.is_none() {
            let local = LocalCluster::find().filter(|local| found.masters.iter().any(|master| local.has(master)));
            found.access_key = local.and_then(|local| local.access_key());
        }
        Ok(found)
    }

    fn find_config(&self) -> Result<ClientConfigFile, Failure> {
        let files = match &self.config {
            Some(path) => vec![path.clone()],
            None => default_files(|name| std::env::var_os(name).map(PathBuf::from), default_invitations()),
        };
        let required = self.config.is_some();
        let masters = self.named_masters();
        if masters.is_empty() {
            return match find_masters(&files, |path| read(path, required)) {
                Err(none @ Failure::NoMasters(_)) if !required => {
                    config_of_current_mount().or_else(config_of_service).ok_or(none)
                }
                found => found,
            };
        }
        // The masters are known without a file, so an invalid file is only a warning.
        let mut parsed = files.iter().filter_map(|path| {
            let file =
                read(path, required).and_then(|text| text.map(|text| ClientConfigFile::parse(path, &text)).transpose());
            file.unwrap_or_else(|error| {
                console::warning(format_args!("ignoring a configuration file: {error}"));
                None
            })
        });
        let file = if required { parsed.next() } else { select_config_file(&masters, parsed) };
        Ok(ClientConfigFile { masters, ..file.unwrap_or_default() })
    }

    /// Selects the cluster of `mount`. Fails if an option or a variable names another one, or if the cluster `is_fixed`
    /// by another argument and differs.
    pub(crate) async fn select_mount(&mut self, mount: &MountDescription, is_fixed: bool) -> Result<(), Failure> {
        self.select_addresses(mount, is_fixed).await?;
        match &mount.cluster {
            Some(id) if Box::pin(self.cluster_id()).await?.to_string() != *id => Err(Failure::usage(format!(
                "the path is in a mount of another cluster than the one at {} from here; nothing was changed; run the \
                 command on the mount's host, or write s3://KEY for a key of this cluster",
                mount.masters.join(",")
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if only a default file names the cluster, and the working directory is in a mount of another one.
    pub(crate) async fn check_default_cluster(&self) -> Result<(), Failure> {
        let is_named = self.config.is_some() || !self.named_masters().is_empty();
        let Some(ClientConfigFile { masters, access_key, .. }) = config_of_current_mount().filter(|_| !is_named) else {
            return Ok(());
        };
        let configured = self.resolve_config()?.masters;
        if configured.iter().any(|address| masters.contains(address)) {
            return Ok(());
        }
        let (of_mount, configured) = (masters.join(","), configured.join(","));
        let mount =
            Self { masters: vec![masters], access_key: access_key.or(self.access_key_file()?), ..Self::default() };
        match Box::pin(async { tokio::try_join!(self.cluster_id(), mount.cluster_id()) }).await {
            Ok((own, other)) if own == other => Ok(()),
            _ => Err(Failure::usage(format!(
                "the working directory is in a mount of {of_mount}, but the configuration names {configured}; add \
                 --prefix . for this directory, or --prefix s3:// for the configured cluster"
            ))),
        }
    }

    async fn select_addresses(&mut self, mount: &MountDescription, is_fixed: bool) -> Result<(), Failure> {
        let mut is_invited = false;
        let configured = match self.resolve_config() {
            Ok(found) => {
                is_invited = found.invitation.is_some();
                found.masters
            }
            Err(Failure::NoMasters(_)) => Vec::new(),
            Err(failure) if is_fixed || self.config.is_some() => return Err(failure),
            // The mount replaces the default files, so their faults do not matter.
            Err(_) => Vec::new(),
        };
        if configured.iter().any(|address| mount.masters.contains(address)) {
            // A person may have several invitations to one cluster, each with its own mount.
            if is_invited && !self.is_named() {
                self.access_key.clone_from(&mount.access_key);
            }
            return Ok(());
        }
        let is_named = !self.is_from_path && (self.config.is_some() || !self.named_masters().is_empty());
        let mut of_mount = Self { masters: vec![mount.masters.clone()], is_from_path: true, ..self.clone() };
        if configured.is_empty() || !(is_named || is_fixed) {
            if !self.has_named_key() {
                of_mount.access_key.clone_from(&mount.access_key);
            }
            *self = of_mount;
            return Ok(());
        }
        // Different addresses may lead to the same cluster.
        of_mount.access_key = mount.access_key.clone().or(self.access_key_file()?);
        let verdict = match Box::pin(async { tokio::try_join!(self.cluster_id(), of_mount.cluster_id()) }).await {
            Ok((own, other)) if own == other => return Ok(()),
            Ok(_) => "another cluster".to_owned(),
            Err(failure) => format!("perhaps another cluster ({failure})"),
        };
        let (source, next_step) = if is_named {
            ("--masters, --config or a variable names", "remove that setting, or write s3://KEY for a key there")
        } else {
            ("another argument is in", "use one cluster in each command; cp -a copies between mounts")
        };
        Err(Failure::usage(format!(
            "the path is in a mount of {}, but {source} {}, which is {verdict}; nothing was changed; {next_step}",
            mount.masters.join(","),
            configured.join(",")
        )))
    }

    /// Returns the options, each followed by a blank, that a printed command without a path needs for this cluster.
    pub(crate) fn options_of_mount(&self) -> String {
        if !self.is_from_path {
            return String::new();
        }
        let key = self.access_key.as_ref().map(|file| format!("--access-key {} ", quote(&file.to_string_lossy())));
        format!("--masters {} {}", quote(&self.named_masters().join(",")), key.unwrap_or_default())
    }

    /// Requests the id of the cluster from its masters.
    pub(crate) async fn cluster_id(&self) -> Result<ClusterId, Failure> {
        let client = self.connect_within("identify", NO_RESPONSE_TIMEOUT).await?;
        let cluster = cluster_of(&client).await;
        client.close().await;
        Ok(cluster?)
    }

    /// Returns the masters from the command line or the environment.
    pub(super) fn named_masters(&self) -> Vec<String> {
        self.masters.concat()
    }

    /// Connects to the elected master, with the shorter timeout of a one-off command.
    pub(crate) async fn connect(&self, purpose: &str) -> Result<Client, Failure> {
        if let Some(client) = self.connect_through_mount(purpose).await? {
            return Ok(client);
        }
        let client = Self::connect_with(self.client_options(purpose)?, purpose).await?;
        self.keep_masters(&client).await.map(|()| client)
    }

    /// Connects like [`Self::connect`], but with the given options.
    pub(crate) async fn connect_with(mut options: ClientOptions, purpose: &str) -> Result<Client, Failure> {
        options.unanswered_limit = NO_RESPONSE_TIMEOUT;
        let masters = options.masters.join(", ");
        let [deadline, limit] = [options.deadline, NO_RESPONSE_TIMEOUT].map(exact_duration);
        let mut connecting = pin!(async {
            let client = Client::connect(options).await?;
            client.set_origin(origin_of_this_process());
            Ok::<_, ClientError>(client)
        });
        if let Ok(connected) = timeout(WAIT_NOTICE_DELAY, &mut connecting).await {
            return Ok(connected?);
        }
        console::message(format_args!(
            "cairn: {purpose}: no response from an elected master yet at {masters}; retrying for {deadline}, or for \
             {limit} if no master responds"
        ));
        Ok(connecting.await?)
    }

    /// Creates a client without waiting for an elected master, for requests that any master can serve.
    pub(crate) async fn open(&self, purpose: &str) -> Result<Client, Failure> {
        Ok(Client::open(self.client_options(purpose)?).await?)
    }

    /// Connects, runs `act`, and closes the session even if `act` fails.
    pub(crate) async fn with_client<T, E>(
        &self,
        purpose: &str,
        act: impl AsyncFnOnce(&Client) -> Result<T, E>,
    ) -> Result<T, Failure>
    where
        Failure: From<E>,
    {
        let client = self.connect(purpose).await?;
        let outcome = act(&client).await;
        client.close().await;
        Ok(outcome?)
    }

    /// Connects to the elected master, with `deadline` as the timeout of each request.
    pub(crate) async fn connect_within(&self, purpose: &str, deadline: Duration) -> Result<Client, Failure> {
        let mut options = self.client_options(purpose)?;
        options.deadline = deadline;
        let client = Client::connect(options).await?;
        self.keep_masters(&client).await.map(|()| client)
    }
}

/// Options of a command that connects to the cluster and prints one result.
#[derive(Debug, Clone, Args)]
pub(crate) struct QueryArguments {
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) cluster: ClusterArguments,
}

impl QueryArguments {
    /// Prints the result as one line of JSON or as text.
    pub(crate) fn print<D: Display>(
        &self,
        result: &impl Serialize,
        text: impl FnOnce() -> D,
    ) -> Result<ExitStatus, Failure> {
        console::print_result(self.json, result, text)
    }

    /// Returns a command that sends one request and prints the response.
    pub(crate) fn invocation<A: 'static, S: From<A> + Serialize + 'static>(
        self,
        subject: &'static str,
        request: impl AsyncFnOnce(&Client) -> Result<A, ClientError> + 'static,
        to_text: fn(&S) -> String,
    ) -> Invocation {
        Invocation::new(subject, async move {
            let output = S::from(self.cluster.with_client(subject, request).await?);
            self.print(&output, || to_text(&output))
        })
    }
}

pub(crate) async fn cluster_of(client: &Client) -> Result<ClusterId, ClientError> {
    let status = client.status_for(StatusScope::Capacity).await?;
    ClusterId::from_wire(&status.cluster).map_err(|error| ClientError::protocol("master", error))
}

/// Returns the default configuration file paths, in search order.
fn default_files(variable: impl Fn(&str) -> Option<PathBuf>, invitations: Vec<PathBuf>) -> Vec<PathBuf> {
    let user = variable("XDG_CONFIG_HOME").or_else(|| variable("HOME").map(|home| home.join(".config")));
    user.map(|directory| directory.join("cairn/cairn.toml"))
        .into_iter()
        .chain(invitations)
        .chain(["/etc/cairn/cairn.toml", "cairn-dev/cairn.toml", "cairn.toml"].map(PathBuf::from))
        .collect()
}

/// Returns the files from this user's invitations, unless the user administers this host's cluster.
fn default_invitations() -> Vec<PathBuf> {
    let files = joined::files();
    if files.is_empty() || LocalCluster::find().and_then(|local| local.access_key()).is_none() {
        files
    } else {
        Vec::new()
    }
}

fn config_of_service() -> Option<ClientConfigFile> {
    Some(ClientConfigFile { masters: LocalCluster::find()?.masters(), ..ClientConfigFile::default() })
}

/// Reads a configuration file. Returns `None` if the file is missing and not `required`.
fn read(path: &Path, required: bool) -> Result<Option<String>, ConfigFileError> {
    let is_in_working_directory = path.is_relative() && !required;
    // A command under `sudo -u` often has a working directory that its user may not enter.
    if is_in_working_directory && !Path::new(".").exists() {
        return Ok(None);
    }
    let option = format!("--config {}", path.display());
    match if is_in_working_directory { owned_file::read(path, &option) } else { config_file::read(path) } {
        Ok(text) => Ok(Some(text)),
        Err(ConfigFileError::Unreadable { source, .. }) if source.kind() == io::ErrorKind::NotFound && !required => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Returns the first file that lists one of `masters`, else the first that lists none. A file with only other masters
/// describes another cluster, whose access key would be refused.
fn select_config_file(masters: &[String], files: impl Iterator<Item = ClientConfigFile>) -> Option<ClientConfigFile> {
    let mut general = None;
    for file in files {
        if file.masters.iter().any(|master| masters.contains(master)) {
            return Some(file);
        }
        general = general.or(file.masters.is_empty().then_some(file));
    }
    general
}

/// Returns the first configuration file that lists any masters.
fn find_masters(
    files: &[PathBuf],
    read: impl Fn(&Path) -> Result<Option<String>, ConfigFileError>,
) -> Result<ClientConfigFile, Failure> {
    for path in files {
        let Some(text) = read(path)? else { continue };
        let file = ClientConfigFile::parse(path, &text)?;
        if !file.masters.is_empty() {
            return Ok(file);
        }
    }
    Err(Failure::NoMasters(files.to_vec()))
}

/// Returns the configuration of the mount that contains the working directory.
fn config_of_current_mount() -> Option<ClientConfigFile> {
    // After `rm -r`, the working directory may no longer exist.
    let directory = std::env::current_dir().or_else(|_| std::fs::read_link("/proc/self/cwd")).ok()?;
    let MountDescription { masters, access_key, .. } = MountDescription::containing(&directory)?;
    Some(ClientConfigFile { masters, access_key, ..ClientConfigFile::default() })
}

/// Returns the access key in the environment. An empty variable counts as unset, like the other variables.
fn access_key_text() -> Option<std::ffi::OsString> {
    std::env::var_os(ACCESS_KEY_VARIABLE).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::{ClientConfigFile, default_files, find_masters, select_config_file};
    use cairn_report::ExitStatus;
    use std::path::{Path, PathBuf};

    fn files() -> Vec<PathBuf> {
        default_files(|name| (name == "HOME").then(|| PathBuf::from("/h/me")), Vec::new())
    }

    #[test]
    fn explicit_masters_use_access_key_of_matching_config() {
        let key_of = |texts: &[&str]| {
            let files = texts.iter().map(|text| ClientConfigFile::parse(Path::new("/etc/cairn.toml"), text).unwrap());
            select_config_file(&["a:1".to_owned()], files).and_then(|file| file.access_key)
        };
        let other = "masters = 'c:3'\naccess_key = 'other.pem'";
        let general = "access_key = 'general.pem'";
        let own = "masters = 'b:2,a:1'\naccess_key = 'own.pem'";
        assert_eq!(key_of(&[other, general, own]), Some("/etc/own.pem".into()));
        assert_eq!(key_of(&[other, general]), Some("/etc/general.pem".into()));
        assert_eq!(key_of(&[other]), None);
        assert_eq!(key_of(&[general, "masters = 'a:1'"]), None);
    }

    #[test]
    fn first_file_with_masters_is_used() {
        let found = find_masters(&files(), |path| {
            Ok(match path.to_str().unwrap() {
                "/h/me/.config/cairn/cairn.toml" => Some(String::new()),
                "cairn-dev/cairn.toml" => Some("masters = [\"dev:1\"]\nlocality = [\"dc=a\"]".to_owned()),
                "cairn.toml" => Some("masters = [\"later:1\"]".to_owned()),
                _ => None,
            })
        });
        let found = found.unwrap();
        assert_eq!(found.masters, ["dev:1"]);
        assert_eq!(found.locality, ["dc=a".parse().unwrap()]);
    }

    #[test]
    fn user_configuration_precedes_system_configuration() {
        let files = default_files(|name| (name == "XDG_CONFIG_HOME").then(|| PathBuf::from("/x")), vec!["/j".into()]);
        assert_eq!(files[0], Path::new("/x/cairn/cairn.toml"));
        assert_eq!(files[1..3], ["/j", "/etc/cairn/cairn.toml"].map(PathBuf::from));
    }

    #[test]
    fn missing_masters_exit_as_unreachable() {
        let failure = find_masters(&files(), |_| Ok(None)).unwrap_err();
        assert_eq!(failure.exit_status(), ExitStatus::Unreachable);
        assert!(failure.report("ls").contains("cairn-dev/cairn.toml"), "{}", failure.report("ls"));
    }

    #[test]
    fn invalid_file_is_an_error_and_not_skipped() {
        let failure = find_masters(&files(), |_| Ok(Some("masters = 3".to_owned()))).unwrap_err();
        assert!(failure.to_string().contains("is not valid"), "{failure}");
        assert_eq!(failure.exit_status(), ExitStatus::Usage);
    }
}
