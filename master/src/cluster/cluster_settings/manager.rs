use std::time::Duration;

use cairn_proto::records::Pool;
use cairn_proto::{Refusal, wire};

use super::{describe, merge_settings};
use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::cluster::encryption::check_all_encrypted;
use crate::cluster::scheduler::PlacementError;
use crate::state::default_layouts::DefaultLayouts;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{FormerPeriod, plan_recording};
use crate::state::keys;
use crate::state::ledger::{Ledger, RequestId};
use crate::state::settings_record::{ClusterSettings, whole_ms};
use crate::state::{State, encode};
use crate::store::StoreSession;

/// The setting `history` of a new cluster. An upgraded cluster keeps no history until the setting is set.
const DEFAULT_HISTORY: Duration = Duration::from_hours(24);

/// Initializes each unset cluster setting from `configured`, or else from its default. In a new cluster or one of
/// b327958, all settings are unset. On success, the record is durable on a majority of masters.
pub(crate) async fn initialize_settings(ledger: &Ledger, configured: &wire::ClusterSettings) -> Result<(), Failure> {
    let plan = |session: &mut StoreSession| {
        let recorded = State(session).message::<wire::ClusterSettings>(keys::SETTINGS)?.map(|found| found.record);
        // A cluster of b327958 has no settings either, but it has nodes.
        let is_new = recorded.is_none() && State(session).page(keys::NODES, keys::NODES, 1)?.is_empty();
        let history_ms = is_new.then(|| whole_ms(DEFAULT_HISTORY));
        let defaults =
            merge_settings(configured, &wire::ClusterSettings { history_ms, ..ClusterSettings::default().into() });
        let whole = merge_settings(&recorded.unwrap_or_default(), &defaults);
        if recorded != Some(whole) {
            let layout = ClusterSettings::try_from(whole)?.layout;
            if is_new {
                DefaultLayouts::default().plan_addition(session, &layout);
            }
            session.put(keys::SETTINGS, encode(&whole));
        }
        Ok(())
    };
    ledger.transact(plan).await.map(drop)
}

/// Returns all settings, including those that [`ClusterSettings`] omits.
pub(crate) fn current(state: &State<'_>) -> Result<wire::ClusterSettings, StateError> {
    let recorded = state.message::<wire::ClusterSettings>(keys::SETTINGS)?.map(|found| found.record);
    Ok(merge_settings(&recorded.unwrap_or_default(), &state.cluster_settings()?.into()))
}

/// Handles requests that read or change the cluster settings.
pub(crate) struct SettingsManager {
    context: Context,
}

impl SettingsManager {
    /// Creates the settings manager for one election.
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }

    /// Returns the settings by a linearizable read.
    pub(crate) async fn get(&self) -> Result<wire::GetSettingsResponse, Failure> {
        let view = self.context.ledger.linearizable_view().await?;
        Ok(wire::GetSettingsResponse { settings: Some(current(&State(view.as_ref()))?) })
    }

    /// Changes the settings that the request specifies.
    pub(crate) async fn change(
        &self,
        request: wire::ChangeSettingsRequest,
    ) -> Result<wire::ChangeSettingsResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let change = request.change.unwrap_or_default();
        self.context.nodes.wait_for_first_round().await;
        let _joins = if change.requires_encryption() { Some(self.context.nodes.pause_joins().await) } else { None };
        let changed = self
            .context
            .ledger
            .transact_once(id, |session| self.plan_change(session, &change, request.is_confirmed))
            .await?;
        tracing::info!(settings = describe(&changed.settings.unwrap_or_default()), "changed the cluster settings");
        Ok(changed)
    }

    /// Changes the settings on the master's own behalf.
    pub(crate) async fn apply(&self, change: &wire::ClusterSettings) -> Result<(), Failure> {
        self.context.ledger.transact(|session| self.plan_change(session, change, false)).await.map(drop)
    }

    /// Adds a change of the settings to a command.
    pub(crate) fn plan_change(
        &self,
        session: &mut StoreSession,
        change: &wire::ClusterSettings,
        is_confirmed: bool,
    ) -> Result<wire::ChangeSettingsResponse, Failure> {
        let before = State(session).cluster_settings()?;
        let recorded = current(&State(session))?;
        if change.automatic_layout == Some(true) && recorded.automatic_layout == Some(false) {
            let why = "cannot fit the layout to the disks, because a user has chosen it; see cairn settings";
            return Err(Refusal::invalid(why).into());
        }
        let mut settings = merge_settings(change, &recorded);
        let after = ClusterSettings::try_from(settings)?;
        if change.data.or(change.code).is_some() {
            settings.automatic_layout = change.automatic_layout.or(Some(false));
            DefaultLayouts::read(State(session))?.plan_addition(session, &after.layout);
        }
        if after.layout.chunks() > before.layout.chunks() {
            self.check_nodes(after.layout.chunks())?;
        }
        if change.requires_encryption() {
            check_all_encrypted(&self.context)?;
        }
        let mut grace = Duration::ZERO;
        if let Some(period) = change.history_ms.map(Duration::from_millis) {
            let time = self.context.clock.read(&State(session.view()))?;
            grace = FormerPeriod::plan_change(session, &time, period, is_confirmed)?;
        }
        session.put(keys::SETTINGS, encode(&settings));
        if change.history_ms.is_some() {
            plan_recording(session, self.context.clock.unix_ms())?;
        }
        Ok(wire::ChangeSettingsResponse {
            settings: Some(settings),
            applied_index: 0,
            history_grace_ms: whole_ms(grace),
        })
    }

    /// Fails if fewer than `needed` nodes of the default pool accept writes.
    fn check_nodes(&self, needed: usize) -> Result<(), Refusal> {
        let (serving, missing) = self.context.nodes.candidates_in(Pool::DEFAULT);
        if serving.len() >= needed {
            return Ok(());
        }
        Err(PlacementError::TooFewNodes { needed, serving: serving.len(), missing }.into())
    }
}
