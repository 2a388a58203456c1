use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire;

use super::texts;
use crate::failure::StateError;
use crate::keys;
use crate::state::{State, Stored};
use crate::store::Store;

/// Minimum interval between checks of the settings record.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the settings whose `configured` value differs from the `cluster` value.
pub fn contradictions(
    configured: &wire::ClusterSettings,
    cluster: &wire::ClusterSettings,
) -> Vec<wire::SettingContradiction> {
    let agreed = texts(cluster);
    let differs = |(name, configured): (&str, String)| {
        let (_, cluster) = agreed.iter().find(|(agreed, _)| *agreed == name)?;
        let contradiction = wire::SettingContradiction { name: name.to_owned(), configured, cluster: cluster.clone() };
        (contradiction.configured != contradiction.cluster).then_some(contradiction)
    };
    texts(configured).into_iter().filter_map(differs).collect()
}

/// Logs a warning for each configured value that conflicts with the cluster settings, initially and after each change
/// of the settings. Returns only if the settings cannot be read.
pub async fn tell_contradictions(store: Arc<dyn Store>, configured: &wire::ClusterSettings) {
    let mut told = None;
    loop {
        let (applied_index, found) = match look(store.as_ref()) {
            Ok(seen) => seen,
            Err(error) => {
                tracing::error!(%error, "cannot compare this master's configuration with the cluster's settings");
                return;
            }
        };
        if let Some(found) = found.filter(|found| told.replace(found.version) != Some(found.version)) {
            tell(configured, &found.record);
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
        store.wait_applied(applied_index + 1).await;
    }
}

/// Returns the applied index and the settings record of one view.
fn look(store: &dyn Store) -> Result<(u64, Option<Stored<wire::ClusterSettings>>), StateError> {
    let view = store.view()?;
    Ok((view.applied_index(), State(view.as_ref()).message(keys::SETTINGS)?))
}

fn tell(configured: &wire::ClusterSettings, cluster: &wire::ClusterSettings) {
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
