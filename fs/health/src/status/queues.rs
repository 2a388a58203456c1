//! The queues in the status, and the warnings about their files. A worker's fault does not change the health.

use std::cmp::Reverse;

use cairn_proto::wire::{Queue, QueueStatus};
use cairn_report::{duration, plural};

use crate::queue::QueueLine;

/// Time for which a file may wait without a warning. The `CairnQueueStalled` alert uses the same threshold.
const LONG_WAIT_S: u64 = 3600;
/// Maximum number of queues that get warnings of their own.
const WARNED_QUEUES_LIMIT: usize = 8;

/// Returns the queues, first those that need attention and otherwise by name, and the warnings about them.
pub(super) fn lines_and_warnings(queues: Vec<QueueStatus>) -> (Vec<QueueLine>, Vec<String>) {
    let describe = |status: QueueStatus| {
        let target = status.queue.as_ref().and_then(Queue::webhook_target).map(str::to_owned);
        let line = QueueLine::from(status);
        let warnings: Vec<String> = delay(&line, target.as_deref()).into_iter().chain(failures(&line)).collect();
        (line, warnings)
    };
    let mut queues: Vec<_> = queues.into_iter().map(describe).collect();
    queues.sort_by_key(|(line, warnings)| Reverse(!warnings.is_empty() || line.dropped > 0));
    let (lines, mut warnings): (Vec<_>, Vec<_>) = queues.into_iter().unzip();
    warnings.retain(|of_queue| !of_queue.is_empty());
    let omitted = warnings.len().saturating_sub(WARNED_QUEUES_LIMIT);
    let more = (omitted > 0).then(|| format!("further queues that need attention: {omitted}; run cairn queue list"));
    (lines, warnings.into_iter().take(WARNED_QUEUES_LIMIT).flatten().chain(more).collect())
}

// The warnings contain no key, pattern or error, because they are served over unauthenticated HTTP.

fn failures(QueueLine { name, failed, .. }: &QueueLine) -> Option<String> {
    (*failed > 0).then(|| {
        format!(
            "the queue {name} has {}; cairn queue show {name} lists the errors. End their cause and run cairn queue \
             retry {name}, or give up on the files with cairn queue skip {name} --all",
            plural(*failed, "failed file")
        )
    })
}

fn delay(line: &QueueLine, webhook: Option<&str>) -> Option<String> {
    let name = &line.name;
    if line.problem.is_some() {
        return Some(format!(
            "a worker of the queue {name} cannot finish any file; cairn queue show {name} names the cause. The files \
             wait meanwhile"
        ));
    }
    let age = duration(line.oldest_age_s.filter(|age_s| *age_s >= LONG_WAIT_S)?);
    let advice = match (webhook, line.workers) {
        (Some(target), 0) => format!("start a gateway that has the webhook {target} in its configuration"),
        (Some(_), _) => format!("repair or speed up its receiver; cairn queue show {name} lists the files and errors"),
        (None, 0) => format!("start a worker with cairn queue run {name} -- COMMAND"),
        (None, _) => format!(
            "cairn queue show {name} lists the running files and the errors. End their cause, restart a worker that \
             hangs, or add one with cairn queue run {name} -- COMMAND"
        ),
    };
    Some(format!("a file has waited for {age} in the queue {name}; {advice}"))
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{GetStatusResponse, Queue, QueueStatus};

    use super::{LONG_WAIT_S, WARNED_QUEUES_LIMIT, lines_and_warnings};
    use crate::{ClusterStatus, Health, ProblemKind, Requirement};

    fn queue(name: &str) -> QueueStatus {
        let queue = Queue { name: name.to_owned(), pattern: "secret/*".to_owned(), attempts: 5, ..Queue::default() };
        QueueStatus { queue: Some(queue), ..QueueStatus::default() }
    }

    fn status(queue: QueueStatus) -> GetStatusResponse {
        GetStatusResponse { queues: vec![queue], ..GetStatusResponse::default() }
    }

    #[test]
    fn wait_of_an_hour_names_the_missing_or_slow_worker() {
        let warnings = |name, workers, age_s: u64| {
            let waiting = QueueStatus { waiting: 1, workers, oldest_age_ms: 1000 * age_s, ..queue(name) };
            lines_and_warnings(vec![waiting]).1.concat()
        };
        assert_eq!(warnings("ocr", 0, LONG_WAIT_S - 1), "");
        for (name, workers, step) in [
            ("ocr", 0, "start a worker with cairn queue run ocr -- COMMAND"),
            ("ocr", 1, "add one with cairn queue run ocr -- COMMAND"),
            ("webhook:index", 0, "start a gateway that has the webhook index"),
            ("webhook:index", 1, "speed up its receiver"),
        ] {
            assert!(warnings(name, workers, LONG_WAIT_S).contains(step), "{step}");
        }
    }

    #[test]
    fn queues_that_need_attention_come_first_with_a_bounded_number_of_warnings() {
        let queues = (0..100).map(|number| QueueStatus { failed: number / 50, ..queue(&format!("q{number}")) });
        let (lines, warnings) = lines_and_warnings(queues.collect());
        assert_eq!([&lines[0].name, &lines[50].name], ["q50", "q0"]);
        assert_eq!(warnings[WARNED_QUEUES_LIMIT..], ["further queues that need attention: 42; run cairn queue list"]);
    }

    #[test]
    fn only_dropped_removals_change_the_health_and_they_block_nothing() {
        let (before, problem) = (Health::of(&status(queue("ocr"))), "down".to_owned());
        let troubled = QueueStatus { waiting: 1, oldest_age_ms: u64::MAX, failed: 1, problem, ..queue("ocr") };
        assert_eq!(Health::of(&status(troubled)), before);
        let after = Health::of(&status(QueueStatus { dropped: 1, ..queue("ocr") }));
        assert!(after.has(ProblemKind::RemovalsDropped));
        assert_eq!(after.blocker(Requirement::FullRedundancy), before.blocker(Requirement::FullRedundancy));
    }

    #[test]
    fn public_status_has_no_key_pattern_or_error() {
        let (oldest_key, problem) = ("secret/key".to_owned(), "secret cause".to_owned());
        let troubled = QueueStatus { waiting: 1, failed: 1, dropped: 1, oldest_key, problem, ..queue("ocr") };
        let mut status = ClusterStatus::from(status(troubled));
        assert_eq!(serde_json::to_string(&status).unwrap().matches("secret").count(), 3);
        status.hide_key_names();
        let json = serde_json::to_string(&status).unwrap();
        assert!(!json.contains("secret") && json.contains("cannot finish any file"), "{json}");
    }
}
