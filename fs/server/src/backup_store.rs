//! The name of the store behind a backup target, by which the masters tell two buckets of one name apart.

use std::path::PathBuf;

use cairn_proto::text;
use serde::Deserialize;

const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_NAME_BYTES: usize = 253;

#[derive(Deserialize)]
struct TargetConfig {
    endpoint: String,
    store: Option<String>,
}

/// Returns the setting `store` of a target's configuration file, or else the host and port of its endpoint. Returns an
/// empty name for an unusable file, whose error the run reports.
#[doc(hidden)]
pub async fn backup_store(target_config: PathBuf) -> String {
    let text = tokio::task::spawn_blocking(move || text::read(&target_config, MAX_FILE_BYTES)).await;
    text.ok().and_then(|text| name_in(&text.ok()?)).unwrap_or_default()
}

/// The status page shows the name, and a shell reads it in the advice. So it has no credentials and needs no quotes.
fn name_in(text: &str) -> Option<String> {
    let config: TargetConfig = toml::from_str(text).ok()?;
    let endpoint = config.endpoint.to_ascii_lowercase();
    let address = endpoint.strip_prefix("https://").or(endpoint.strip_prefix("http://"))?.trim_end_matches('/');
    if address.contains(['@', '/', '?', '#']) {
        return None;
    }
    let plain = |letter: char| if letter.is_ascii_alphanumeric() || ".:-".contains(letter) { letter } else { '_' };
    Some(config.store.as_deref().unwrap_or(address).chars().take(MAX_NAME_BYTES).map(plain).collect())
}

#[test]
fn name_is_the_setting_or_the_address_and_has_no_credentials() {
    assert_eq!(name_in("endpoint = 'https://S3.example.com:9000/'").unwrap(), "s3.example.com:9000");
    assert_eq!(name_in("endpoint = 'http://a'\nstore = 'our vault'").unwrap(), "our_vault");
    for text in ["", "endpoint = 'secret'", "endpoint = 'https://id:secret@a'", "endpoint = 'https://a?secret'"] {
        assert_eq!(name_in(text), None, "{text}");
    }
}
