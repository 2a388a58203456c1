//! Examines all keys of a pending rename before the first one moves, because no later batch may be refused.

use std::collections::BTreeMap;

use cairn_proto::Refusal;
use cairn_proto::records::{BlobState, Key, Usage};

use crate::state::failure::{Failure, StateError};
use crate::state::history::Version;
use crate::state::key_rules::KeyRules;
use crate::state::ledger::Ledger;
use crate::state::pending_rename::PendingRename;
use crate::state::quota::add_usage;
use crate::state::{State, damaged, decode_stamped_entry, keys};
use crate::store::StoreSession;

/// The result of the examination. It stays valid, because no key under either name can change.
pub(super) struct RenameCheck {
    refusal: Option<Refusal>,
    /// The change that the whole rename makes to each quota, by prefix.
    usage: BTreeMap<String, Usage>,
}

impl RenameCheck {
    /// Scans the directory.
    pub(super) fn run(ledger: &Ledger, state: &State<'_>, pending: &PendingRename) -> Result<Self, StateError> {
        let mut check = Self { refusal: None, usage: BTreeMap::new() };
        match check.examine(ledger, state, pending) {
            Err(StateError::Damaged(error)) => {
                check.refusal = Some(Refusal::GroupRefused { why: format!("{error}; run cairn fsck") });
            }
            examined => examined?,
        }
        Ok(check)
    }

    fn examine(&mut self, ledger: &Ledger, state: &State<'_>, pending: &PendingRename) -> Result<(), StateError> {
        self.usage = state.quotas()?.into_iter().map(|quota| (quota.prefix, Usage::default())).collect();
        let (rules, target) = (KeyRules::read(state)?, keys::named(keys::KEYS, &pending.request.to));
        let replaced = state.0.get(&target)?.map(|found| decode_stamped_entry(&target, &found.value)).transpose()?;
        self.count(&rules, &pending.request.to, Usage::default().minus(Usage::of(replaced.as_ref())));
        // If the directory has a marker, its move accounts for the version that the replaced marker leaves.
        if replaced.is_some() && !state.exists(&keys::named(keys::KEYS, &pending.request.from))? {
            let kept = state.usage_kept_by_new_version(&pending.request.to, replaced.as_ref())?;
            self.count(&rules, &pending.request.to, kept);
        }
        if rules.tracks_unfinished {
            self.examine_unfinished(state, pending)?;
        }
        pending.each_unmoved(state, |old, new, stamped| {
            if let Err(error) = Key::check(new) {
                self.refusal = Some(error.into());
            }
            if state.blob(stamped.entry.blob)?.is_none_or(|found| found.record.blob.state != BlobState::Live) {
                return Err(damaged(&keys::named(keys::KEYS, old), &"its blob is missing or deleted").into());
            }
            let may_keep = rules.may_have_versions(old) || rules.may_have_versions(new);
            let kept = if may_keep { state.usage_kept_by_move(old, new, stamped)? } else { [Usage::default(); 2] };
            self.count(&rules, old, kept[0].minus(Usage::of(Some(stamped))));
            self.count(&rules, new, kept[1].plus(Usage::of(Some(stamped))));
            ledger.count_rename_step();
            Ok(())
        })
    }

    /// Checks that the unfinished versions can move. Their batches count them, and no quota refuses them.
    fn examine_unfinished(&mut self, state: &State<'_>, pending: &PendingRename) -> Result<(), StateError> {
        state.each(&keys::named(keys::UNFINISHED, &pending.request.from), |at, found| {
            let version = Version::decode(at, found)?;
            if let Some(Err(error)) = pending.new_key(version.key.as_str()).map(|key| Key::check(&key)) {
                self.refusal = Some(error.into());
            }
            let is_counted = state.blob(version.entry.entry.blob)?.is_some_and(|found| found.record.versions > 0);
            if is_counted { Ok(()) } else { Err(damaged(at, &"its blob is missing or counts no versions").into()) }
        })
    }

    fn count(&mut self, rules: &KeyRules, key: &str, change: Usage) {
        for prefix in rules.quota_lengths.iter().filter_map(|length| key.get(..*length as usize)) {
            if let Some(sum) = self.usage.get_mut(prefix) {
                *sum = sum.plus(change);
            }
        }
    }

    /// Fails if the rename must be refused, and otherwise charges all of it to the quotas. Fails with `NotReady` if the
    /// check must be repeated.
    pub(super) fn plan(&self, session: &mut StoreSession, pending: &PendingRename) -> Result<(), Failure> {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone().into());
        }
        for quota in State(session.view()).quotas()?.iter().filter(|quota| pending.overlaps(&quota.prefix)) {
            let outdated = || Refusal::NotReady { why: "a quota was added during the check of a rename".to_owned() };
            let change = *self.usage.get(&quota.prefix).ok_or_else(outdated)?;
            quota.check(change)?;
            add_usage(session, quota, change);
        }
        Ok(())
    }
}
