use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use bytesize::ByteSize;
use cairn_proto::RateLimit;
use cairn_proto::security::{Credentials, CredentialsError, Protection, redact};
use cairn_proto::values;
use cairn_proto::wire::{GetStatusResponse, Label, NodeState};
use clap::Args;
use serde::Serialize;
use tokio::time::timeout;

use crate::cli::config_file::{self, ClientConfigFile, ConfigFileError, NoMasters};
use crate::cli::output::{ExitStatus, Failure, console};
use crate::client::{Client, ClientError, ClientOptions};

/// Has the text of an access key's file.
const ACCESS_KEY_VARIABLE: &str = "CAIRN_ACCESS_KEY";
/// How long a command waits for a master before it says so.
const QUIET_WAIT: Duration = Duration::from_secs(3);
/// How long a command goes on while no master answers at all: enough for masters that are just being started. A mount,
/// whose callers expect nothing sooner, takes its whole deadline.
const UNANSWERED_LIMIT: Duration = Duration::from_secs(10);

/// The value of one `--masters`. Without an alias, clap would read the inner `Vec` as a group of values.
type Addresses = Vec<String>;
/// The value of one `--locality`.
type Labels = Vec<Label>;

/// Options of every command that talks to a cluster.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ClusterArguments {
    /// Masters, host:port, separated by commas; a DNS name stands for all its addresses
    #[arg(long, env = "CAIRN_MASTERS", value_name = "LIST", value_parser = values::addresses)]
    masters: Vec<Addresses>,

    /// Configuration file that names the masters
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE")]
    pub(super) config: Option<PathBuf>,

    /// File with the access key, where the masters ask for one; `CAIRN_ACCESS_KEY` may have its text instead
    #[arg(long, env = "CAIRN_ACCESS_KEY_FILE", hide_env_values = true, value_name = "FILE")]
    pub(super) access_key: Option<PathBuf>,

    /// Where this machine is, key=value, widest first: nodes that share more labels are read from first
    #[arg(long, env = "CAIRN_LOCALITY", value_name = "LABELS", value_parser = values::labels)]
    locality: Vec<Labels>,

    /// What commands that copy may read and write in a second.
    #[arg(skip)]
    bandwidth: Option<ByteSize>,
}

/// Options of a command that copies files into a cluster or out of it.
#[derive(Debug, Clone, Args)]
pub(crate) struct CopyArguments {
    /// Copy at most so many bytes in a second; 0 for no limit
    #[arg(long, value_name = "SIZE", value_parser = values::bandwidth)]
    bandwidth: Option<ByteSize>,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl CopyArguments {
    /// The cluster, for a client that reads and writes no more than it may.
    pub(crate) fn cluster(self) -> ClusterArguments {
        ClusterArguments { bandwidth: self.bandwidth, ..self.cluster }
    }
}

impl ClusterArguments {
    /// How a daemon connects that is to outlast its masters.
    pub(crate) fn client_options(&self, purpose: &str) -> Result<ClientOptions, Failure> {
        let found = self.whereabouts()?;
        let named = self.locality.concat();
        let locality = if named.is_empty() { found.locality.iter().map(Label::from).collect() } else { named };
        let bandwidth = self.bandwidth.and_then(|limit| RateLimit::unless_zero(limit.as_u64()));
        let protection = self.protection(found.access_key.as_deref())?;
        Ok(ClientOptions { protection, locality, bandwidth, ..ClientOptions::new(found.masters, purpose) })
    }

    /// Returns arguments by which a child process with the same environment reaches the cluster from any directory.
    pub(crate) fn resolved_arguments(&self) -> Result<Vec<OsString>, Failure> {
        let found = self.whereabouts()?;
        let mut arguments = vec!["--masters".into(), found.masters.join(",").into()];
        // The child must not find another access key in a default file.
        arguments.extend(["--config".into(), "/dev/null".into()]);
        let configured = found.access_key.filter(|_| access_key_text().is_none());
        if let Some(file) = self.access_key.clone().or(configured) {
            let failed = |source| Failure::System { action: "resolve the path of the access key", source };
            arguments.extend(["--access-key".into(), std::path::absolute(file).map_err(failed)?.into()]);
        }
        Ok(arguments)
    }

    /// The access key: what the command line says, else the environment, else the configuration file.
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
            console::message(format_args!("cairn: warning: {}", Credentials::EXTRA_KEY_WARNING));
        }
        Protection::new(&credentials, false).map(Some)
    }

    /// Where the masters are: what the command line says, else the environment, else the first file that names any.
    fn whereabouts(&self) -> Result<ClientConfigFile, Failure> {
        let files = match &self.config {
            Some(path) => vec![path.clone()],
            None => default_files(|name| std::env::var_os(name).map(PathBuf::from)),
        };
        let required = self.config.is_some();
        let masters = self.named_masters();
        if masters.is_empty() {
            return find_masters(&files, |path| read(path, required));
        }
        // These commands can work without any file, so a broken one must not stop them.
        let mut parsed = files.iter().filter_map(|path| {
            let file =
                read(path, required).and_then(|text| text.map(|text| ClientConfigFile::parse(path, &text)).transpose());
            file.unwrap_or_else(|error| {
                let error = redact(&error.to_string());
                console::message(format_args!("cairn: warning: ignoring a configuration file: {error}"));
                None
            })
        });
        let file = if required { parsed.next() } else { file_for(&masters, parsed) };
        Ok(ClientConfigFile { masters, ..file.unwrap_or_default() })
    }

    /// Returns the masters from the command line or the environment.
    pub(super) fn named_masters(&self) -> Vec<String> {
        self.masters.concat()
    }

    /// Connects to the elected master, for one command.
    pub(crate) async fn connect(&self, purpose: &str) -> Result<Client, Failure> {
        Self::connect_with(self.client_options(purpose)?, purpose).await
    }

    /// Connects as [`Self::connect`] does, for a caller that needs the options too.
    pub(crate) async fn connect_with(mut options: ClientOptions, purpose: &str) -> Result<Client, Failure> {
        options.unanswered_limit = UNANSWERED_LIMIT;
        let masters = options.masters.join(", ");
        let [deadline, limit] = [options.deadline, UNANSWERED_LIMIT].map(humantime::Duration::from);
        let mut connecting = pin!(Client::connect(options));
        if let Ok(connected) = timeout(QUIET_WAIT, &mut connecting).await {
            return Ok(connected?);
        }
        console::message(format_args!(
            "cairn: {purpose}: no elected master yet at {masters}; trying for {deadline}, or {limit} if none answers"
        ));
        Ok(connecting.await?)
    }

    /// A client for what any master answers, elected or not.
    pub(crate) async fn open(&self, purpose: &str) -> Result<Client, Failure> {
        Ok(Client::open(self.client_options(purpose)?).await?)
    }

    /// Connects, does one thing, and closes the session whatever came of it.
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

    /// Connects to the elected master, and lets no call take longer than `deadline`.
    pub(crate) async fn connect_within(&self, purpose: &str, deadline: Duration) -> Result<Client, Failure> {
        let mut options = self.client_options(purpose)?;
        options.deadline = deadline;
        Ok(Client::connect(options).await?)
    }
}

/// Nodes that take writes, and those that a segment of the default layout needs: each chunk has one of its own.
pub(crate) fn active_and_needed_nodes(status: &GetStatusResponse) -> (usize, usize) {
    let needed = status.default_layout.map_or(1, |layout| layout.data + layout.code) as usize;
    (status.nodes.iter().filter(|node| node.state() == NodeState::Active).count(), needed)
}

/// Options of a command that asks the cluster for one thing.
#[derive(Debug, Clone, Args)]
pub(crate) struct QueryArguments {
    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl QueryArguments {
    /// Asks, and prints the answer as one line of JSON or in words.
    pub(crate) async fn answer<A, S: From<A> + Serialize>(
        self,
        purpose: &str,
        ask: impl AsyncFnOnce(&Client) -> Result<A, ClientError>,
        words: impl FnOnce(&S) -> String,
    ) -> Result<ExitStatus, Failure> {
        let shown = S::from(self.cluster.with_client(purpose, ask).await?);
        console::answer(self.json, &shown, || words(&shown))
    }
}

/// The files looked at where none is named, in order.
fn default_files(variable: impl Fn(&str) -> Option<PathBuf>) -> Vec<PathBuf> {
    let user = variable("XDG_CONFIG_HOME").or_else(|| variable("HOME").map(|home| home.join(".config")));
    user.map(|folder| folder.join("cairn/cairn.toml"))
        .into_iter()
        .chain(["/etc/cairn/cairn.toml", "cairn-dev/cairn.toml", "cairn.toml"].map(PathBuf::from))
        .collect()
}

/// Reads a configuration file; `None` if it is missing and not required.
fn read(path: &Path, required: bool) -> Result<Option<String>, ConfigFileError> {
    match config_file::read(path) {
        Ok(text) => Ok(Some(text)),
        Err(ConfigFileError::Unreadable { source, .. }) if source.kind() == io::ErrorKind::NotFound && !required => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Returns the first file that lists one of `masters`, else the first that lists none. A file with only other masters
/// describes another cluster, whose access key would be refused.
fn file_for(masters: &[String], files: impl Iterator<Item = ClientConfigFile>) -> Option<ClientConfigFile> {
    let mut general = None;
    for file in files {
        if file.masters.iter().any(|master| masters.contains(master)) {
            return Some(file);
        }
        general = general.or(file.masters.is_empty().then_some(file));
    }
    general
}

/// Returns the first file that names any masters.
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
    Err(NoMasters { looked_at: files.to_vec() }.into())
}

/// Returns the access key in the environment. An empty variable counts as unset, like the other variables.
fn access_key_text() -> Option<std::ffi::OsString> {
    std::env::var_os(ACCESS_KEY_VARIABLE).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::{ClientConfigFile, default_files, file_for, find_masters};
    use crate::cli::output::{ExitStatus, Failure};
    use std::path::{Path, PathBuf};

    fn files() -> Vec<PathBuf> {
        default_files(|name| (name == "HOME").then(|| PathBuf::from("/h/me")))
    }

    #[test]
    fn named_masters_use_the_access_key_of_their_own_cluster() {
        let key_of = |texts: &[&str]| {
            let files = texts.iter().map(|text| ClientConfigFile::parse(Path::new("/etc/cairn.toml"), text).unwrap());
            file_for(&["a:1".to_owned()], files).and_then(|file| file.access_key)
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
    fn first_file_that_names_masters_counts() {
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
        let files = default_files(|name| (name == "XDG_CONFIG_HOME").then(|| PathBuf::from("/x")));
        assert_eq!(files[0], Path::new("/x/cairn/cairn.toml"));
        assert_eq!(files[1], Path::new("/etc/cairn/cairn.toml"));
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
        assert!(matches!(failure, Failure::ConfigFile(_)));
        assert_eq!(failure.exit_status(), ExitStatus::Usage);
    }
}
