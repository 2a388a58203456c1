//! `cairn quota`: limits the bytes and keys under a prefix.

use std::time::Duration;

use bytesize::ByteSize;
use cairn_proto::values;
use cairn_proto::wire::{Quota, QuotaLimits};
use clap::{ArgGroup, Args, Subcommand};
use comfy_table::Cell;
use serde::Serialize;
use tokio::time::timeout;

use crate::cli::cluster::{ClusterArguments, QueryArguments};
use crate::cli::output::{ExitStatus, Failure, console, number, plain_table, size};
use crate::client::{Client, ClientError};

/// Interval and time limit for waiting until the masters have counted the keys under a new quota.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const COUNT_TIMEOUT: Duration = Duration::from_mins(10);

/// Arguments of `cairn quota`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn quota set photos/ --bytes 10G\n  cairn quota list")]
pub(crate) struct QuotaArguments {
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// Limit the files under a prefix; replaces both limits of an existing quota
    #[command(after_help = "Example:\n  cairn quota set photos/ --bytes 10GiB --keys 100000")]
    Set(SetArguments),
    /// List the quotas and their usage
    #[command(after_help = "Example:\n  cairn quota list --json")]
    List(QueryArguments),
    /// Remove a quota; the files stay
    #[command(after_help = "Example:\n  cairn quota remove photos/")]
    Remove {
        /// The quota's prefix
        prefix: String,

        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
struct SetArguments {
    /// Key prefix, not a pattern; '' for all keys
    prefix: String,

    /// Maximum total size of the files, without their holes, code chunks and history
    #[arg(long, value_name = "SIZE", value_parser = values::capacity, group = "limits")]
    bytes: Option<ByteSize>,

    /// Maximum number of keys
    #[arg(long, value_name = "N", group = "limits")]
    keys: Option<u64>,

    #[command(flatten)]
    query: QueryArguments,
}

/// The JSON output of `quota set` and `quota list`.
#[derive(Debug, Serialize)]
struct QuotaList {
    quotas: Vec<QuotaLine>,
}

#[derive(Debug, Serialize)]
struct QuotaLine {
    prefix: String,
    /// The limits; null if there is none.
    limit_bytes: Option<u64>,
    limit_keys: Option<u64>,
    /// The usage; null while the masters count the existing keys.
    used_bytes: Option<u64>,
    used_keys: Option<u64>,
}

impl QuotaArguments {
    pub(crate) fn subject(&self) -> String {
        match &self.command {
            QuotaCommand::Set(set) => format!("quota set {}", console::name_in_message(&set.prefix)),
            QuotaCommand::List(_) => "quota list".to_owned(),
            QuotaCommand::Remove { prefix, .. } => format!("quota remove {}", console::name_in_message(prefix)),
        }
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        match self.command {
            QuotaCommand::Set(SetArguments { prefix, bytes, keys, query }) => {
                if prefix.contains('*') {
                    console::message(
                        "cairn: quota set: a prefix is no pattern, so this quota covers only keys with a literal *",
                    );
                }
                let limits = QuotaLimits { bytes: bytes.map(|size| size.as_u64()), keys };
                query
                    .query_and_print("quota set", async |client| set(client, &prefix, limits).await, QuotaList::text)
                    .await
            }
            QuotaCommand::List(query) => {
                query.query_and_print("quota list", async |client| client.quotas().await, QuotaList::text).await
            }
            QuotaCommand::Remove { prefix, cluster } => {
                let existed =
                    cluster.with_client("quota remove", async |client| client.set_quota(&prefix, None).await).await?;
                existed
                    .then_some(ExitStatus::Done)
                    .ok_or_else(|| Failure::NotFound("no quota has this prefix (cairn quota list)".to_owned()))
            }
        }
    }
}

/// Sets a quota, and waits until it applies.
async fn set(client: &Client, prefix: &str, limits: QuotaLimits) -> Result<Vec<Quota>, ClientError> {
    client.set_quota(prefix, Some(limits)).await?;
    let counted = async {
        loop {
            let mut quotas = client.quotas_over(prefix).await?;
            quotas.retain(|quota| quota.prefix == prefix);
            if quotas.iter().all(|quota| quota.counted) {
                return client.wait_until_mounts_know_quotas().await.map(|()| quotas);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let why =
        "the masters are still counting the existing keys; it applies once cairn quota list shows its usage".to_owned();
    timeout(COUNT_TIMEOUT, counted).await.unwrap_or(Err(ClientError::Unavailable { what: "enforce the quota", why }))
}

impl From<Vec<Quota>> for QuotaList {
    fn from(quotas: Vec<Quota>) -> Self {
        let line = |quota: Quota| QuotaLine {
            limit_bytes: quota.limits.and_then(|limits| limits.bytes),
            limit_keys: quota.limits.and_then(|limits| limits.keys),
            used_bytes: quota.counted.then_some(quota.used_bytes),
            used_keys: quota.counted.then_some(quota.used_keys),
            prefix: quota.prefix,
        };
        Self { quotas: quotas.into_iter().map(line).collect() }
    }
}

impl QuotaList {
    fn text(&self) -> String {
        if self.quotas.is_empty() {
            return "No quotas".to_owned();
        }
        let mut table = plain_table(&["PREFIX", "USED", "LIMIT", "KEYS", "KEY LIMIT"]);
        let or = |value: Option<String>, absent: &str| number(value.as_deref().unwrap_or(absent));
        let count = |keys: Option<u64>| keys.map(|keys| keys.to_string());
        for line in &self.quotas {
            table.add_row([
                if line.prefix.is_empty() { Cell::new("(all keys)") } else { Cell::new(console::name(&line.prefix)) },
                or(line.used_bytes.map(size), "counting"),
                or(line.limit_bytes.map(size), "none"),
                or(count(line.used_keys), "counting"),
                or(count(line.limit_keys), "none"),
            ]);
        }
        table.trim_fmt()
    }
}
