use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire;

use super::setting_texts;
use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::{State, Stored};
use crate::store::Store;

/// Minimum interval between checks of the settings record.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the settings whose `configured` value differs from the `cluster` value.
pub(crate) fn contradictions(
    configured: &wire::ClusterSettings,
    cluster: &wire::ClusterSettings,
) -> Vec<wire::SettingContradiction> {
    let current_values = setting_texts(cluster);
    let differs = |(name, configured): (&str, String)| {
        let (_, cluster) = current_values.iter().find(|(current_values, _)| *current_values == name)?;
        let contradiction = wire::SettingContradiction { name: name.to_owned(), configured, cluster: cluster.clone() };
        (contradiction.configured != contradiction.cluster).then_some(contradiction)
    };
    setting_texts(configured).into_iter().filter_map(differs).collect()
}

/// Logs a warning for each configured value that conflicts with the cluster settings, initially and after each change
/// of the settings. Returns only if the settings cannot be read.
pub(crate) async fn log_config_conflicts(store: Arc<dyn Store>, configured: &wire::ClusterSettings) {
    let mut logged_version = None;
    loop {
        let (applied_index, found) = match read_settings(store.as_ref()) {
            Ok(seen) => seen,
            Err(error) => {
                tracing::error!(%error, "cannot compare this master's configuration with the cluster's settings");
                return;
            }
        };
        if let Some(found) = found.filter(|found| logged_version.replace(found.version) != Some(found.version)) {
            log_conflicts(configured, &found.record);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
        store.wait_applied(applied_index + 1).await;
    }
}

/// Returns the applied index and the settings record of one view.
fn read_settings(store: &dyn Store) -> Result<(u64, Option<Stored<wire::ClusterSettings>>), StateError> {
    let view = store.view()?;
    Ok((view.applied_index(), State(view.as_ref()).message(keys::SETTINGS)?))
}

fn log_conflicts(configured: &wire::ClusterSettings, cluster: &wire::ClusterSettings) {
    for wire::SettingContradiction { name, configured, cluster } in contradictions(configured, cluster) {
        tracing::warn!(
            setting = name,
            configured,
            cluster,
            "this master's configuration differs from the cluster setting, which takes precedence; see `cairn \
             settings`"
        );
    }
}
