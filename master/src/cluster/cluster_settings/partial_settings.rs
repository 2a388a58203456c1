//! Merging and formatting of settings messages, in which every field is optional.

use std::time::Duration;

use cairn_proto::wire;

/// Merges two sets of settings. Values in `first` take precedence over those in `second`.
pub(crate) fn merge_settings(first: &wire::ClusterSettings, second: &wire::ClusterSettings) -> wire::ClusterSettings {
    wire::ClusterSettings {
        data: first.data.or(second.data),
        code: first.code.or(second.code),
        cell_size_bytes: first.cell_size_bytes.or(second.cell_size_bytes),
        stripe_size_bytes: first.stripe_size_bytes.or(second.stripe_size_bytes),
        overwrite: first.overwrite.or(second.overwrite),
        collection_grace_ms: first.collection_grace_ms.or(second.collection_grace_ms),
        repair_grace_ms: first.repair_grace_ms.or(second.repair_grace_ms),
        log_deletions: first.log_deletions.or(second.log_deletions),
        history_ms: first.history_ms.or(second.history_ms),
        public_access: first.public_access.or(second.public_access),
        requires_encryption: first.requires_encryption.or(second.requires_encryption),
        automatic_layout: first.automatic_layout.or(second.automatic_layout),
    }
}

/// Formats the settings that are present as name and value pairs, in configuration syntax. Values are not rounded, so
/// equal texts mean equal settings.
pub fn setting_texts(settings: &wire::ClusterSettings) -> Vec<(&'static str, String)> {
    let layout = settings.data.zip(settings.code).map(|(data, code)| format!("{data}+{code}"));
    let overwrite = settings.overwrite.map(|_| match settings.overwrite() {
        wire::OverwritePolicy::Replace => "replace".to_owned(),
        wire::OverwritePolicy::Worm => "worm".to_owned(),
        wire::OverwritePolicy::Unspecified => "unknown".to_owned(),
    });
    let switch = |is_on: bool| if is_on { "on" } else { "off" }.to_owned();
    let all = [
        ("layout", layout),
        ("cell_size", settings.cell_size_bytes.map(|bytes| format_size(bytes.into()))),
        ("stripe_size", settings.stripe_size_bytes.map(format_size)),
        ("overwrite", overwrite),
        ("collection_grace", settings.collection_grace_ms.map(format_duration)),
        ("repair_grace", settings.repair_grace_ms.map(format_duration)),
        ("log_deletions", settings.log_deletions.map(switch)),
        ("history", settings.history_ms.map(|ms| if ms == 0 { "off".to_owned() } else { format_duration(ms) })),
        ("public_access", settings.public_access.map(switch)),
        (
            "encryption",
            settings.requires_encryption.map(|is_on| if is_on { "required" } else { "optional" }.to_owned()),
        ),
    ];
    all.into_iter().filter_map(|(name, text)| Some((name, text?))).collect()
}

/// Formats the settings that are present as `name=value, ...`, for log lines.
pub(crate) fn describe(settings: &wire::ClusterSettings) -> String {
    let pairs: Vec<String> =
        setting_texts(settings).into_iter().map(|(name, value)| format!("{name}={value}")).collect();
    pairs.join(", ")
}

/// Formats a size in the largest unit that divides it exactly.
fn format_size(bytes: u64) -> String {
    let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    let whole = units.into_iter().find(|(unit, _)| bytes > 0 && bytes.is_multiple_of(*unit));
    whole.map_or_else(|| format!("{bytes}B"), |(unit, name)| format!("{}{name}", bytes / unit))
}

fn format_duration(ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(ms)).to_string()
}
