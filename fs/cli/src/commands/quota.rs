//! `cairn quota`: limits the bytes and keys under a prefix.

use std::time::Duration;

use bytesize::ByteSize;
use cairn_client::{Client, ClientError};
use cairn_health::QuotaLine;
use cairn_proto::values;
use cairn_proto::wire::{Quota, QuotaLimits};
use cairn_report::{ExitStatus, Failure, size};
use clap::{ArgGroup, Args, Subcommand};
use comfy_table::Cell;
use serde::Serialize;
use tokio::time::timeout;

use crate::connection::{ClusterArguments, QueryArguments};
use crate::invocation::Invocation;
use crate::names::{Role, prefix_text, resolve};
use crate::output::{console, number, plain_table};

/// Time limit for waiting until the masters have counted the keys under a new quota.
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
    /// Limit the files in a directory; replaces both limits of an existing quota
    #[command(after_help = "Example:\n  cairn quota set photos/ --bytes 10GiB --keys 100k")]
    Set(SetArguments),
    /// List the quotas and their usage
    #[command(after_help = "Example:\n  cairn quota list --json")]
    List(QueryArguments),
    /// Remove a quota; the files stay
    #[command(after_help = "Example:\n  cairn quota remove photos/")]
    Remove {
        /// The quota's directory or prefix, as `cairn quota list` shows it
        prefix: String,

        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
struct SetArguments {
    /// A directory, TEXT* for all keys that begin with TEXT, or s3:// for all keys
    prefix: String,

    /// Maximum total size of the files and noncurrent versions, without their holes, code chunks and history
    #[arg(long, value_name = "SIZE", value_parser = values::capacity, group = "limits")]
    bytes: Option<ByteSize>,

    /// Maximum number of keys and noncurrent versions, such as 5000, 100k or 1.5M
    #[arg(long, value_name = "N", value_parser = parse_count, group = "limits")]
    keys: Option<u64>,

    #[command(flatten)]
    query: QueryArguments,
}

/// The JSON output of `quota set` and `quota list`.
#[derive(Debug, Serialize)]
struct QuotaList {
    quotas: Vec<QuotaLine>,
}

impl QuotaArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let subject = |verb: &str, prefix: &str| format!("quota {verb} {}", console::name_in_message(prefix));
        match self.command {
            QuotaCommand::Set(SetArguments { prefix, bytes, keys, mut query }) => {
                Invocation::new(subject("set", &prefix), async move {
                    let name = resolve(&mut query.cluster, &prefix, Role::Rule).await?;
                    let limits = QuotaLimits { bytes: bytes.map(|size| size.as_u64()), keys };
                    let set = async |client: &Client| {
                        name.check_rule(client).await?;
                        Ok::<_, Failure>(set(client, name.prefix(), limits).await?)
                    };
                    let quotas = QuotaList::from(query.cluster.with_client("quota set", set).await?);
                    query.print(&quotas, || quotas.text())
                })
            }
            QuotaCommand::List(query) => query.invocation("quota list", Client::quotas, QuotaList::text),
            QuotaCommand::Remove { prefix, mut cluster } => Invocation::new(subject("remove", &prefix), async move {
                let name = resolve(&mut cluster, &prefix, Role::Prefix).await?;
                let remove = async |client: &Client| client.set_quota(name.prefix(), None).await;
                if cluster.with_client("quota remove", remove).await? {
                    return Ok(ExitStatus::Done);
                }
                Err(Failure::NotFound("no quota has this prefix (see cairn quota list)".to_owned()))
            }),
        }
    }
}

/// Parses a whole number with an optional decimal multiplier.
fn parse_count(text: &str) -> Result<u64, String> {
    let lower = text.trim().to_ascii_lowercase();
    let scaled = |(suffix, zeros): (char, usize)| Some((lower.strip_suffix(suffix)?.trim_end(), zeros));
    let (digits, zeros) = [('k', 3), ('m', 6), ('g', 9)].into_iter().find_map(scaled).unwrap_or((&lower, 0));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_whole = whole.ends_with(|last: char| last.is_ascii_digit()) && fraction.len() <= zeros;
    let count = format!("{whole}{fraction:0<zeros$}").parse().ok().filter(|_| is_whole);
    count.ok_or_else(|| "expected a whole number, such as 5000, 100k or 1.5M".to_owned())
}

/// Sets a quota, and waits until it applies.
async fn set(client: &Client, prefix: &str, limits: QuotaLimits) -> Result<Vec<Quota>, ClientError> {
    client.set_quota(prefix, Some(limits)).await?;
    let counted = client.wait_until_quota_applies(prefix);
    let why =
        "the masters are still counting the existing keys; it applies once cairn quota list shows its usage".to_owned();
    timeout(COUNT_TIMEOUT, counted).await.unwrap_or(Err(ClientError::Unavailable { what: "enforce the quota", why }))
}

impl From<Vec<Quota>> for QuotaList {
    fn from(quotas: Vec<Quota>) -> Self {
        Self { quotas: quotas.into_iter().map(QuotaLine::from).collect() }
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
                if line.prefix.is_empty() {
                    Cell::new("(all keys)")
                } else {
                    Cell::new(console::name(&prefix_text(&line.prefix)))
                },
                or(line.used_bytes.map(size), "counting"),
                or(line.limit_bytes.map(size), "none"),
                or(count(line.used_keys), "counting"),
                or(count(line.limit_keys), "none"),
            ]);
        }
        table.trim_fmt()
    }
}

#[cfg(test)]
mod tests {
    use super::parse_count;

    #[test]
    fn counts_have_decimal_multipliers() {
        assert_eq!(["0", "17", "100k", "1.5 M"].map(parse_count), [0, 17, 100_000, 1_500_000].map(Ok));
        for refused in ["", "k", "+k", "-1", "1.5", "1.000", "1.0001k", "1KiB", "99999999999G"] {
            assert!(parse_count(refused).is_err(), "{refused}");
        }
    }
}
