//! The rules that make concurrent runs and prunes safe without locks or conditional writes. Each takes the numbers of
//! the manifests that a listing has shown. A run reuses only the packs of its parent, and those with its own number.

#[cfg(test)]
mod model;

/// Returns the number of a new run. Its parent is a backup with the number before.
pub(super) fn next_number(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.max().unwrap_or(0) + 1
}

/// Returns whether a run that has published its manifest is safe. If a higher number exists, a prune may have missed
/// the manifest and deleted its packs.
pub(super) fn is_confirmed(own: u64, mut numbers: impl Iterator<Item = u64>) -> bool {
    numbers.all(|number| number <= own)
}

/// Returns the number below which a prune deletes, given the lowest number that the retention keeps.
///
/// The two highest numbers stay. A run with the highest may still be unpublished, and reuse packs of the one before.
pub(super) fn first_kept(retained: u64, numbers: impl Iterator<Item = u64>) -> u64 {
    retained.min(numbers.max().unwrap_or(0).saturating_sub(1))
}

/// Returns whether no further run with `number` can be confirmed. A later listing of the manifests then shows all
/// backups that need its objects.
pub(super) fn is_closed(number: u64, highest: u64) -> bool {
    number < highest
}

/// Returns the number for a copy of the newest backup, which closes the numbers of all runs that have started.
pub(super) fn closing_number(highest: u64) -> u64 {
    highest + 2
}
