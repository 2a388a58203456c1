//! The queues in the text of `cairn status`.

use cairn_health::{ClusterStatus, QueueLine};
use cairn_report::{duration, escape};
use comfy_table::Cell;

use crate::output::{number, plain_table};

/// Maximum number of queues in the table.
const ROWS_LIMIT: usize = 20;

/// Returns the table of the queues with an empty line after it, or `None` if there is no queue.
pub(super) fn queue_table(queues: &[QueueLine]) -> Option<String> {
    let mut table = plain_table(&["QUEUE", "WAITING", "RUNNING", "FAILED", "WORKERS", "OLDEST", "OLDEST FILE"]);
    for line in queues.iter().take(ROWS_LIMIT) {
        table.add_row([
            Cell::new(&line.name),
            number(format!("{}{}", line.waiting, if line.adding_existing { "+" } else { "" })),
            number(line.running),
            number(line.failed),
            number(line.workers),
            number(line.oldest_age_s.map_or_else(|| "-".to_owned(), duration)),
            Cell::new(line.oldest_key.as_deref().map_or("-".into(), |key| escape(key, &[]))),
        ]);
    }
    let more = match queues.len().saturating_sub(ROWS_LIMIT) {
        0 => String::new(),
        omitted => format!("... and {omitted} more; see cairn queue list\n"),
    };
    (!queues.is_empty()).then(|| format!("{}\n{more}", table.trim_fmt()))
}

/// Returns the warnings about queues, and the problems that the workers of the listed ones report.
pub(super) fn queue_warnings(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let causes = status.queues.iter().take(ROWS_LIMIT).filter_map(|line| {
        Some(format!("Latest error of the queue {}: {}", line.name, escape(line.problem.as_ref()?, &[])))
    });
    status.queue_warnings.iter().map(|warning| format!("Warning: {warning}")).chain(causes)
}

#[test]
fn table_is_bounded_and_escapes_keys() {
    let oldest_key = "a\n\x1b[2J".to_owned();
    let line = QueueLine::from(cairn_proto::wire::QueueStatus { waiting: 1, oldest_key, ..Default::default() });
    let text = queue_table(&vec![line; 2000]).unwrap();
    assert!(text.lines().count() == ROWS_LIMIT + 2 && text.contains("1980 more") && !text.contains('\x1b'), "{text}");
    assert_eq!(queue_table(&[]), None);
}
