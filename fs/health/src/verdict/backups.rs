//! Health checks of the backups. A backup counts only while there is recent evidence that it restores.

use cairn_proto::wire::{BackupNumbers, FileBackupStatus, GetStatusResponse, HostBackups};
use cairn_report::{duration, escape, quote};

use super::problem::{Problem, ProblemKind};

pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    let of_files = status.file_backups.iter().flat_map(|backups| {
        [
            (ProblemKind::BackupDamaged, damaged(backups)),
            (ProblemKind::BackupOverdue, overdue(backups)),
            (ProblemKind::BackupProofOverdue, unproven(backups)),
            (ProblemKind::BackupPruneFailing, unpruned(backups)),
        ]
    });
    let of_metadata = status.backups.iter().map(|host| (ProblemKind::BackupOverdue, overdue_metadata(host)));
    let problem = |(kind, message): (_, Option<String>)| Some(Problem::new(kind, escape(&message?, &[]).into_owned()));
    of_files.chain(of_metadata).filter_map(problem).collect()
}

fn damaged(FileBackupStatus { target, damaged, damage, .. }: &FileBackupStatus) -> Option<String> {
    (!damaged.is_empty()).then(|| {
        format!(
            "{} at {target} cannot be fully restored: {damage}. Later backups reuse nothing that is damaged, and cairn \
             backup verify names the files; end the cause at the store, then run: cairn backup acknowledge {}",
            BackupNumbers::text(damaged),
            quote(target)
        )
    })
}

fn overdue(FileBackupStatus { target, age_s, running_on, error, overdue, .. }: &FileBackupStatus) -> Option<String> {
    let state = match age_s {
        Some(age) => format!("the last complete backup to {target} is {} old", duration(*age)),
        None => format!("no backup to {target} has completed"),
    };
    let quoted = quote(target);
    let advice = match (error.as_str(), running_on.as_str()) {
        ("", "") => {
            format!("nothing runs it; restore the table [backup] or the timer, or run: cairn backup forget {quoted}")
        }
        ("", host) => format!(
            "one is running on {host}; if runs take this long, raise backup.every or the bandwidth; if it hangs, \
             restart that server"
        ),
        (error, _) => format!(
            "the last run reported: {error}. If the schedule has ended or moved to another store, run: cairn \
             backup forget {quoted}"
        ),
    };
    overdue.then(|| format!("{state}; {advice}"))
}

/// Runs that are overdue make no checks either, and their problem has the cause.
fn unproven(backups: &FileBackupStatus) -> Option<String> {
    let cause = match backups.check_error.as_str() {
        "" => "some data has not been read back in time; raise verify_within or the bandwidth".to_owned(),
        error => format!("the last check reported: {error}"),
    };
    (backups.proof_overdue && !backups.overdue)
        .then(|| format!("nothing shows that the backups at {} still restore; {cause}", backups.target))
}

fn unpruned(FileBackupStatus { target, error, prune_failing, overdue, .. }: &FileBackupStatus) -> Option<String> {
    (*prune_failing && !overdue).then(|| {
        format!("the pruning of {target} keeps failing, so the store fills up; the last run reported: {error}")
    })
}

fn overdue_metadata(HostBackups { host, overdue, .. }: &HostBackups) -> Option<String> {
    overdue
        .then(|| format!("the backup of the metadata on {host} is overdue; see the log of that server, or restart it"))
}
