//! The steps before and after the loss of more disks than the layout tolerates.

use super::message::Advice;
use super::operator::Operator;

/// Backs up the files to the directory `backup`. The backup lacks a former version, and the file `unsaved`.
pub(crate) fn back_up(operator: &Operator, backup: &str) {
    operator.store("large", 800_000, "");
    operator.run(&format!("cairn settings set --collection-grace 1s; cairn backup create {backup}"));
    operator.run("head -c 700K /dev/urandom | cairn put - unsaved");
}

/// Restores the backup, and gives up what it lacks. `advice` is that of `files_lost`.
pub(crate) fn restore_lost_files(operator: &Operator, advice: &Advice, backup: &str) {
    operator.follow(advice, "cairn backup restore", &[("BACKUP", backup)]);
    operator.follow(advice, "cairn rm", &[("KEY", "unsaved")]);
    let advice = operator.wait_for_text("repairs_pending", "former versions cannot be read");
    operator.follow(&advice, "cairn settings set", &[("TIME", "1s")]);
}
