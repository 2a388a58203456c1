//! Finds the backups whose manifests are gone although no prune has deleted them.
//!
//! Two empty parts are witnesses: a run's receipt shows that its own manifest has existed, and its link that one with
//! the number before has. A prune deletes the witnesses before the manifests.

use std::collections::BTreeSet;

use cairn_proto::wire::BackupNumbers;
use cairn_report::Failure;

use super::format::names::RunId;
use super::storage::Target;
use super::store::Damage;

/// One backup, or several in a row, that the target has lost.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Vanished {
    pub(super) numbers: BackupNumbers,
    /// The run, if its receipt is left.
    pub(super) run: Option<RunId>,
    /// The object that shows the loss.
    pub(super) witness: String,
}

impl Vanished {
    pub(super) fn cause(&self) -> String {
        match self.run {
            Some(run) => Damage::Missing(run.manifest()).to_string(),
            None => format!("the target has lost {}", BackupNumbers::text(&[self.numbers])),
        }
    }
}

/// Returns the witnesses among `parts` that a prune must delete before the manifests of `expired`.
pub(super) fn witnesses_of<'a>(expired: &BTreeSet<RunId>, parts: impl Iterator<Item = &'a String>) -> Vec<String> {
    let numbers: BTreeSet<u64> = expired.iter().map(|run| run.number).collect();
    let is_witness = |part: &&String| {
        RunId::of_part(part).is_some_and(|run| {
            (**part == run.receipt() && expired.contains(&run))
                || (**part == run.link() && numbers.contains(&run.number.saturating_sub(1)))
        })
    };
    parts.filter(is_witness).cloned().collect()
}

/// Compares the runs that have a manifest with the names of the `parts`.
fn find(runs: &BTreeSet<RunId>, parts: &BTreeSet<String>) -> Vec<Vanished> {
    let has_receipt = |run: &RunId| parts.contains(&run.receipt());
    let confirmed: BTreeSet<RunId> = parts.iter().filter_map(|part| RunId::of_part(part)).filter(has_receipt).collect();
    let numbers: BTreeSet<u64> = runs.union(&confirmed).map(|run| run.number).collect();
    let lacking_manifests = confirmed.difference(runs).map(|run| Vanished {
        numbers: BackupNumbers { first: run.number, last: run.number },
        run: Some(*run),
        witness: run.receipt(),
    });
    let has_link = |run: &&RunId| parts.contains(&run.link());
    let gaps = confirmed.iter().filter(has_link).filter_map(|run| {
        let last = run.number.checked_sub(1).filter(|last| !numbers.contains(last))?;
        let first = match confirmed.range(..*run).rfind(|earlier| earlier.number < last) {
            Some(earlier) => earlier.number + 1,
            // A release that writes no links also leaves them when it prunes.
            None if !confirmed.range(*run..).all(|later| has_link(&later)) => return None,
            None => last,
        };
        Some(Vanished { numbers: BackupNumbers { first, last }, run: None, witness: run.link() })
    });
    lacking_manifests.chain(gaps).collect()
}

impl Target {
    /// Returns the backups that the target has lost, as far as its other objects show that.
    pub(super) async fn vanished(&self) -> Result<Vec<Vanished>, Failure> {
        // A manifest is stored before its receipt, and deleted after its witnesses. So only a witness that is listed
        // both before and after the manifests proves a loss.
        let mut parts: BTreeSet<String> = self.listed_parts().await?.into_keys().collect();
        let runs = self.runs().await?.into_iter().map(|(run, _)| run).collect();
        if find(&runs, &parts).is_empty() {
            return Ok(Vec::new());
        }
        let later = self.listed_parts().await?;
        parts.retain(|part| later.contains_key(part));
        Ok(find(&runs, &parts))
    }
}

#[test]
fn losses_are_told_from_prunes() {
    let run = |number| RunId { number, log_index: 0, random: 0 };
    let lost = |manifests: &[u64], receipts: &[u64], links: &[u64]| {
        let parts = receipts.iter().map(|it| run(*it).receipt()).chain(links.iter().map(|it| run(*it).link()));
        let found = find(&manifests.iter().copied().map(run).collect(), &parts.collect());
        found.iter().map(|it| (it.numbers.first, it.numbers.last)).collect::<Vec<_>>()
    };
    assert_eq!(lost(&[1, 5], &[1, 5], &[5]), [(2, 4)]);
    assert_eq!(lost(&[4, 5], &[4, 5], &[4, 5]), [(3, 3)]);
    assert_eq!(lost(&[3], &[2, 3, 4], &[]), [(2, 2), (4, 4)]);
    // A finished prune, an interrupted one, one of 0.6.0, and a run that later ones have overtaken.
    assert_eq!(lost(&[4, 5], &[4, 5], &[5]), []);
    assert_eq!(lost(&[1, 4, 5], &[4, 5], &[5]), []);
    assert_eq!(lost(&[4, 5], &[4, 5], &[4]), []);
    assert_eq!(lost(&[2, 4, 5], &[4, 5], &[2, 5]), []);
}
