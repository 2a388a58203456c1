use std::io::Read;

use bytes::Bytes;
use cairn_backup::to_hex;
use cairn_client::Client;
use cairn_proto::VALUE_LIMIT_BYTES;
use cairn_proto::records::Key;
use cairn_report::{ExitStatus, Failure};
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::connection::ClusterArguments;
use crate::output::console;

/// The value argument that selects standard input.
const STANDARD_INPUT: &str = "-";

/// Arguments of `cairn kv`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn kv put greeting hello\n  cairn kv get greeting")]
pub(crate) struct KvArguments {
    #[command(subcommand)]
    command: KvCommand,
}

#[derive(Debug, Subcommand)]
enum KvCommand {
    /// Write the raw value of a key to standard output
    #[command(after_help = "Example:\n  cairn kv get greeting")]
    Get(GetValueArguments),
    /// Set the value of a key
    #[command(after_help = "Examples:\n  cairn kv put greeting hello\n  cairn kv put settings - < settings.json")]
    Put(WriteValueArguments),
    /// Append to the value of a key, creating the key if it does not exist
    #[command(after_help = "Example:\n  cairn kv append hosts ,web-2")]
    Append(WriteValueArguments),
}

#[derive(Debug, Args)]
struct GetValueArguments {
    /// Key to read
    key: String,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

#[derive(Debug, Args)]
struct WriteValueArguments {
    /// Key to change
    key: String,

    /// Value to set or append; `-` reads it from standard input
    #[arg(allow_hyphen_values = true)]
    value: String,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The output of `kv get --json`.
#[derive(Debug, Serialize)]
struct ValueOutput {
    key: String,
    size: usize,
    /// The value as text. Omitted if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    value_hex: String,
}

/// The output of `kv put --json` and `kv append --json`.
#[derive(Debug, Serialize)]
struct WriteOutput {
    key: String,
    /// Number of bytes set or appended.
    size: usize,
}

impl KvArguments {
    pub(crate) fn subject(&self) -> String {
        match &self.command {
            KvCommand::Get(arguments) => format!("kv get {}", console::name_in_message(&arguments.key)),
            KvCommand::Put(arguments) => format!("kv put {}", console::name_in_message(&arguments.key)),
            KvCommand::Append(arguments) => format!("kv append {}", console::name_in_message(&arguments.key)),
        }
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        match self.command {
            KvCommand::Get(arguments) => arguments.run().await,
            KvCommand::Put(arguments) => arguments.run(WriteMode::Put).await,
            KvCommand::Append(arguments) => arguments.run(WriteMode::Append).await,
        }
    }
}

impl GetValueArguments {
    async fn run(self) -> Result<ExitStatus, Failure> {
        let key = Key::try_from(self.key.as_str())?;
        let found = self.cluster.with_client("kv get", async |client| client.get_value(&key).await).await?;
        let value = found.ok_or_else(|| Failure::NoValue(self.key.clone()))?;
        if self.json {
            console::json(&ValueOutput::new(self.key, &value))?;
        } else {
            console::bytes(&value)?;
        }
        console::flush()?;
        Ok(ExitStatus::Done)
    }
}

/// The kind of key-value write.
#[derive(Debug, Clone, Copy)]
enum WriteMode {
    Put,
    Append,
}

impl WriteMode {
    fn purpose(self) -> &'static str {
        match self {
            Self::Put => "kv put",
            Self::Append => "kv append",
        }
    }
}

impl WriteValueArguments {
    async fn run(self, change: WriteMode) -> Result<ExitStatus, Failure> {
        let key = Key::try_from(self.key.as_str())?;
        let value = if self.value == STANDARD_INPUT { read_standard_input()? } else { self.value.into() };
        let size = value.len();
        let make = async |client: &Client| match change {
            WriteMode::Put => client.put_value(&key, value).await,
            WriteMode::Append => client.append_value(&key, value).await,
        };
        self.cluster.with_client(change.purpose(), make).await?;
        if self.json {
            console::json(&WriteOutput { key: self.key, size })?;
            console::flush()?;
        }
        Ok(ExitStatus::Done)
    }
}

/// Reads a value from standard input. Stops one byte past the size limit, which is enough for an oversized value to be
/// refused.
fn read_standard_input() -> Result<Bytes, Failure> {
    let mut value = Vec::new();
    let limit = VALUE_LIMIT_BYTES as u64 + 1;
    std::io::stdin().lock().take(limit).read_to_end(&mut value).map_err(Failure::Input)?;
    Ok(value.into())
}

impl ValueOutput {
    fn new(key: String, value: &[u8]) -> Self {
        let value_hex = to_hex(value);
        Self { key, size: value.len(), value: std::str::from_utf8(value).ok().map(str::to_owned), value_hex }
    }
}

#[cfg(test)]
mod tests {
    use super::ValueOutput;
    use cairn_report::{ExitStatus, Failure};

    #[test]
    fn missing_value_is_not_reported_as_a_missing_blob() {
        let failure = Failure::NoValue("a".to_owned());
        assert_eq!(failure.report("kv get a"), "cairn: kv get a: \"a\" has no value");
        assert_eq!(failure.exit_status(), ExitStatus::NotFound);
    }

    #[test]
    fn binary_value_is_shown_only_in_hexadecimal() {
        let shown = ValueOutput::new("a".to_owned(), &[0xff, 0]);
        assert_eq!((shown.size, shown.value, shown.value_hex.as_str()), (2, None, "ff00"));
        assert_eq!(ValueOutput::new("a".to_owned(), b"x").value.as_deref(), Some("x"));
    }
}
