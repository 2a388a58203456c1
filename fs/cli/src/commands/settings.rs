use std::time::Duration;

use bytesize::ByteSize;
use cairn_client::{Client, ClientError};
use cairn_codec::Layout;
use cairn_master::setting_texts;
use cairn_proto::values;
use cairn_proto::wire::{self, ClusterSettings};
use cairn_report::{ExitStatus, Failure, duration, duration_in_words, setting_value};
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

use crate::connection::ClusterArguments;
use crate::connection::dev_section::OverwritePolicy;
use crate::output::{console, plain_table};

/// Arguments of `cairn settings`, which shows or changes cluster-wide settings.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Examples:\n  cairn settings\n  cairn settings set --layout 6+3")]
pub(crate) struct SettingsArguments {
    #[command(subcommand)]
    command: Option<SettingsCommand>,

    #[command(flatten)]
    shown: ShowArguments,
}

#[derive(Debug, Subcommand)]
enum SettingsCommand {
    /// Change cluster settings at run time; existing blobs keep their layout
    Set(SetArguments),
}

#[derive(Debug, Args)]
struct ShowArguments {
    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn settings set --layout 6+3\n  \
    cairn settings set --repair-grace 30m --log-deletions on")]
struct SetArguments {
    #[command(flatten)]
    change: SettingValues,

    /// Apply a shorter --history at once, which permanently drops the older versions
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    shown: ShowArguments,
}

/// Settings to change. Omitted settings keep their values.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct SettingValues {
    /// Number of data and code chunks for new blobs
    #[arg(long, value_name = "N+M")]
    layout: Option<Layout>,

    /// Cell size for new blobs; a cell is the unit of encoding and checksums
    #[arg(long, value_name = "SIZE", value_parser = values::block_size)]
    cell_size: Option<ByteSize>,

    /// Stripe size for new blobs; nodes store a large chunk one stripe at a time
    #[arg(long, value_name = "SIZE", value_parser = values::block_size)]
    stripe_size: Option<ByteSize>,

    /// Policy for writes to an existing key
    #[arg(long, value_enum, ignore_case = true, value_name = "POLICY")]
    overwrite: Option<OverwritePolicy>,

    /// Minimum time to keep the data of a deleted blob before garbage collection
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    collection_grace: Option<Duration>,

    /// Time to wait for a dead node before rebuilding its chunks on other nodes
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    repair_grace: Option<Duration>,

    /// Log each deleted or overwritten file at the elected master, with the client's identity and address
    #[arg(long, value_name = "on|off", value_parser = values::switch)]
    log_deletions: Option<bool>,

    /// Time for which deleted and overwritten files can be restored; a shorter time has a grace time, off has none
    #[arg(long, value_name = "TIME|off", value_parser = values::retention)]
    history: Option<Duration>,

    /// Let S3 gateways serve what policies and ACLs make public; off also refuses new public policies and ACLs
    #[arg(long, value_name = "on|off", value_parser = values::switch)]
    public_access: Option<bool>,

    /// Policy for daemons whose disks are not encrypted
    #[arg(long, value_enum, ignore_case = true, value_name = "POLICY")]
    encryption: Option<EncryptionPolicy>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum EncryptionPolicy {
    /// Accept any disk
    Optional,
    /// Refuse unencrypted disks, and let S3 gateways accept AES256
    Required,
}

/// JSON output of `cairn settings`.
#[derive(Debug, Serialize)]
struct SettingsOutput {
    layout: String,
    cell_size_bytes: u32,
    stripe_size_bytes: u64,
    overwrite: String,
    collection_grace_ms: u64,
    repair_grace_ms: u64,
    log_deletions: bool,
    history_ms: u64,
    public_access: bool,
    encryption: EncryptionPolicy,
}

impl SettingsArguments {
    pub(crate) fn subject(&self) -> &'static str {
        match &self.command {
            None => "settings",
            Some(SettingsCommand::Set(_)) => "settings set",
        }
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let purpose = self.subject();
        match self.command {
            None => {
                let settings = self.shown.cluster.with_client(purpose, async |client| client.cluster_settings().await);
                self.shown.show(&settings.await?)
            }
            Some(SettingsCommand::Set(SetArguments { change, yes, shown })) => {
                let change = ClusterSettings::from(&change);
                let changed =
                    shown.cluster.with_client(purpose, async |client| apply(client, change, yes).await).await?;
                if change.overwrite() == wire::OverwritePolicy::Worm {
                    console::warning(
                        "worm allows deletion, so cp -f still replaces a file; to protect data, turn on object lock \
                         with cairn versioning",
                    );
                }
                repeat_durations(&change);
                shown.show(&changed)
            }
        }
    }
}

/// Repeats the durations of `change` in words, so that a misread unit is noticed.
fn repeat_durations(change: &ClusterSettings) {
    for (subject, time_ms) in [
        ("The history keeps former versions for", change.history_ms.filter(|time_ms| *time_ms > 0)),
        ("The data of deleted files stays for at least", change.collection_grace_ms),
        ("Repairs wait for a dead node for", change.repair_grace_ms),
    ] {
        if let Some(time_ms) = time_ms {
            console::message(format_args!("{subject} {}", duration_in_words(Duration::from_millis(time_ms))));
        }
    }
}

/// Changes the settings, and reports what a shorter history drops.
async fn apply(client: &Client, change: ClusterSettings, yes: bool) -> Result<ClusterSettings, ClientError> {
    let before_ms = if change.history_ms.is_some() { client.cluster_settings().await?.history_ms() } else { 0 };
    let response = client.change_cluster_settings_with(change, yes).await?;
    let settings = response.settings.unwrap_or_default();
    if response.history_grace_ms > 0 {
        let period = duration_in_words(Duration::from_millis(settings.history_ms()));
        let grace = duration(response.history_grace_ms.div_ceil(1000));
        console::message(format_args!(
            "cairn: settings set: in {grace}, this permanently drops the versions that ended more than {period} \
             ago; to keep them, set a longer history before then; to drop them now, add --yes"
        ));
    } else if settings.history_ms() < before_ms {
        let dropped = match settings.history_ms() {
            0 => "all former versions".to_owned(),
            period_ms => {
                format!("the versions that ended more than {} ago", duration_in_words(Duration::from_millis(period_ms)))
            }
        };
        console::message(format_args!(
            "cairn: settings set: this permanently drops {dropped}, except those in snapshots"
        ));
    }
    Ok(settings)
}

impl ShowArguments {
    fn show(&self, settings: &ClusterSettings) -> Result<ExitStatus, Failure> {
        let words = || {
            let mut table = plain_table(&["SETTING", "VALUE"]);
            let (log_deletions, history_ms) = (Some(settings.log_deletions()), Some(settings.history_ms()));
            let public_access = settings.public_access.or(Some(true));
            let requires_encryption = Some(settings.requires_encryption());
            let all = ClusterSettings { log_deletions, history_ms, public_access, requires_encryption, ..*settings };
            for (name, text) in setting_texts(&all) {
                table.add_row([name, &setting_value(&text)]);
            }
            table.trim_fmt()
        };
        console::print_result(self.json, &SettingsOutput::from(settings), words)
    }
}

impl From<&SettingValues> for ClusterSettings {
    fn from(change: &SettingValues) -> Self {
        let chunks = |chunks: usize| u32::try_from(chunks).expect("a layout has at most 255 chunks");
        let whole_ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let policy = |overwrite| match overwrite {
            OverwritePolicy::Replace => wire::OverwritePolicy::Replace,
            OverwritePolicy::Worm => wire::OverwritePolicy::Worm,
        };
        Self {
            data: change.layout.map(|layout| chunks(layout.data())),
            code: change.layout.map(|layout| chunks(layout.code())),
            // The masters refuse invalid sizes, including those that do not fit.
            cell_size_bytes: change.cell_size.map(|size| u32::try_from(size.as_u64()).unwrap_or(u32::MAX)),
            stripe_size_bytes: change.stripe_size.map(|size| size.as_u64()),
            overwrite: change.overwrite.map(|overwrite| policy(overwrite).into()),
            collection_grace_ms: change.collection_grace.map(whole_ms),
            repair_grace_ms: change.repair_grace.map(whole_ms),
            log_deletions: change.log_deletions,
            history_ms: change.history.map(whole_ms),
            public_access: change.public_access,
            requires_encryption: change.encryption.map(|policy| policy == EncryptionPolicy::Required),
            automatic_layout: None,
        }
    }
}

impl From<&ClusterSettings> for SettingsOutput {
    fn from(settings: &ClusterSettings) -> Self {
        let texts = setting_texts(settings);
        let text = |wanted: &str| {
            let found = texts.iter().find(|(name, _)| *name == wanted);
            found.map_or_else(|| "unknown".to_owned(), |(_, text)| text.clone())
        };
        Self {
            layout: text("layout"),
            cell_size_bytes: settings.cell_size_bytes(),
            stripe_size_bytes: settings.stripe_size_bytes(),
            overwrite: text("overwrite"),
            collection_grace_ms: settings.collection_grace_ms(),
            repair_grace_ms: settings.repair_grace_ms(),
            log_deletions: settings.log_deletions(),
            history_ms: settings.history_ms(),
            public_access: settings.public_access.unwrap_or(true),
            encryption: if settings.requires_encryption() {
                EncryptionPolicy::Required
            } else {
                EncryptionPolicy::Optional
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SettingsOutput;
    use cairn_proto::wire::{ClusterSettings, OverwritePolicy};

    #[test]
    fn json_fields_are_stable() {
        let settings = ClusterSettings {
            data: Some(4),
            code: Some(2),
            cell_size_bytes: Some(65_536),
            stripe_size_bytes: Some(1 << 26),
            overwrite: Some(OverwritePolicy::Worm.into()),
            collection_grace_ms: Some(30_000),
            repair_grace_ms: Some(600_000),
            log_deletions: None,
            public_access: None,
            requires_encryption: None,
            automatic_layout: None,
            history_ms: None,
        };
        assert_eq!(
            serde_json::to_string(&SettingsOutput::from(&settings)).unwrap(),
            concat!(
                r#"{"layout":"4+2","cell_size_bytes":65536,"stripe_size_bytes":67108864,"overwrite":"worm","#,
                r#""collection_grace_ms":30000,"repair_grace_ms":600000,"log_deletions":false,"#,
                r#""history_ms":0,"public_access":true,"encryption":"optional"}"#
            )
        );
    }
}
