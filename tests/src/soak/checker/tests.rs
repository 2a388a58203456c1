//! Tests of the checker on small single-key histories. Times are in seconds.

mod gateway;

use std::time::Duration;

use super::check_history;
use crate::soak::clock::{Span, Time};
use crate::soak::content::{Content, generate};
use crate::soak::event::ChangeKind::{Append, ContendedUnlink, Records, Replace};
use crate::soak::event::Outcome::{Done, Failed, Unknown};
use crate::soak::event::Place::{CommandLine, MountA, MountB};
use crate::soak::event::{
    Access, Change, ChangeKind, Comparison, ComparisonKind, ErrorCode, Event, Failure, Fault, GroupState, HostLoss,
    ListedFile, Listing, Lock, Observation, Outcome, Place, Race, Read, UnreadableFile,
};
use crate::soak::fault_plan::FaultKind;
use crate::soak::finding::FindingKind::{
    self, DuplicateRecord, FailedOperation, FailedWriteVisible, Fragment, LockNotExclusive, LostWithOneHost, LostWrite,
    MisplacedRecord, MixedRead, RaceWithoutSingleWinner, StaleRead, SwitchedVersion, WrongListing, WrongPastState,
    WrongUndelete,
};

const KEY: &str = "key";

fn span((start, end): (u64, u64)) -> Span {
    Span { start: Time::START + Duration::from_secs(start), end: Time::START + Duration::from_secs(end) }
}

/// Returns the contents made of the writes `ids`, or `None` (no file) if `ids` is empty.
fn content(ids: &[usize]) -> Option<Content> {
    (!ids.is_empty()).then(|| Content::describe(&ids.iter().flat_map(|id| generate(*id, 1000)).collect::<Vec<_>>()))
}

fn change(place: Place, times: (u64, u64), kind: ChangeKind, ids: &[usize], outcome: Outcome) -> Event {
    Event::Change(Change { key: KEY.to_owned(), place, span: span(times), kind, content: content(ids), outcome })
}

fn read(place: Place, times: (u64, u64), ids: &[usize]) -> Event {
    let span = span(times);
    Event::Read(Read { key: KEY.to_owned(), place, span, opened: span.start, seen: Observation::Content(content(ids)) })
}

fn fault(kind: FaultKind, target: &str, times: (u64, u64)) -> Event {
    Event::Fault(Fault { kind, target: target.to_owned(), has_spare_nodes: false, span: span(times) })
}

fn failure(opened: u64, times: (u64, u64), access: Access, errno: i32) -> Event {
    let (key, call, message) = (KEY.to_owned(), "call".to_owned(), String::new());
    let (opened, span) = (span((opened, opened)).start, span(times));
    Event::Failure(Failure { key, place: MountA, span, opened, access, call, code: ErrorCode::Errno(errno), message })
}

#[track_caller]
fn assert_findings(history: &[Event], more: &[Event], expected: &[FindingKind]) {
    let findings = check_history(&[history, more].concat()).findings;
    assert_eq!(findings.iter().map(|finding| finding.kind).collect::<Vec<_>>(), expected, "{findings:#?}");
}

/// Returns a history in which mount A commits version 1 at second 2 and version 2 at second 51.
fn overwritten() -> [Event; 2] {
    [change(MountA, (1, 2), Replace, &[1], Done), change(MountA, (50, 51), Replace, &[2], Done)]
}

#[test]
fn only_the_other_mount_may_lag_briefly() {
    assert_findings(&overwritten(), &[read(MountB, (52, 53), &[1])], &[]);
    assert_findings(&overwritten(), &[read(MountB, (70, 71), &[1])], &[StaleRead]);
    assert_findings(&overwritten(), &[read(MountA, (52, 53), &[1])], &[StaleRead]);
    assert_findings(&overwritten(), &[read(CommandLine, (52, 53), &[1])], &[StaleRead]);
    assert_findings(&overwritten(), &[read(MountB, (52, 53), &[])], &[LostWrite]);
}

#[test]
fn stopped_mount_may_lag_after_it_resumes() {
    let stop = |mount| fault(FaultKind::StopMount, mount, (55, 90));
    assert_findings(&overwritten(), &[stop("mount-b"), read(MountB, (91, 92), &[1])], &[]);
    assert_findings(&overwritten(), &[stop("mount-a"), read(MountB, (91, 92), &[1])], &[StaleRead]);
}

#[test]
fn a_mount_does_not_go_back_to_an_older_version() {
    assert_findings(&overwritten(), &[read(MountB, (52, 53), &[2]), read(MountB, (54, 55), &[1])], &[StaleRead]);
}

#[test]
fn either_of_two_concurrent_writes_may_win() {
    let concurrent = change(MountB, (50, 52), Replace, &[3], Done);
    for winner in [2, 3] {
        assert_findings(&overwritten(), &[concurrent.clone(), read(CommandLine, (80, 81), &[winner])], &[]);
    }
}

#[test]
fn a_handle_keeps_its_version_unless_it_was_opened_during_a_local_session() {
    assert_findings(&overwritten(), &[read(MountA, (30, 60), &[1])], &[]);
    assert_findings(&overwritten(), &[read(MountA, (30, 60), &[1, 2])], &[MixedRead]);
    assert_findings(&overwritten(), &[read(MountA, (30, 60), &[2])], &[SwitchedVersion]);
    assert_findings(&overwritten(), &[read(MountA, (3, 60), &[1, 2])], &[]);
    assert_findings(&overwritten(), &[read(MountB, (3, 60), &[1, 2])], &[MixedRead]);
    assert_findings(&overwritten(), &[read(MountA, (52, 60), &[1, 2])], &[MixedRead]);
}

#[test]
fn partial_append_is_visible_only_on_writing_mount() {
    let history = [change(MountA, (1, 2), Replace, &[1], Done), change(MountA, (50, 55), Append, &[1, 2, 3], Done)];
    assert_findings(&history, &[read(MountB, (30, 60), &[1, 2, 3]), read(MountA, (30, 52), &[1, 2])], &[]);
    assert_findings(&history, &[read(MountB, (30, 60), &[1, 2])], &[Fragment]);
    assert_findings(&history, &[read(MountA, (30, 60), &[1, 3])], &[MixedRead]);
}

#[test]
fn failed_write_is_invisible_and_unknown_write_is_atomic() {
    let attempt =
        |outcome| [change(MountA, (1, 2), Replace, &[1], Done), change(MountA, (50, 51), Replace, &[2, 3], outcome)];
    assert_findings(&attempt(Failed), &[read(CommandLine, (60, 61), &[2, 3])], &[FailedWriteVisible]);
    assert_findings(&attempt(Failed), &[read(MountB, (60, 61), &[2])], &[FailedWriteVisible]);
    assert_findings(&attempt(Unknown), &[read(MountB, (70, 71), &[1]), read(MountB, (90, 91), &[2, 3])], &[]);
    assert_findings(&attempt(Unknown), &[read(MountB, (70, 71), &[2])], &[Fragment]);
    let ended = |kind| [fault(kind, "mount-a", (49, 52)), read(MountB, (70, 71), &[2])];
    assert_findings(&attempt(Failed), &ended(FaultKind::RestartMount), &[]);
    assert_findings(&attempt(Failed), &ended(FaultKind::KillMount), &[FailedWriteVisible]);
}

#[test]
fn a_deletion_is_durable_when_it_returns() {
    let deleted = |kind| [change(MountA, (1, 2), Replace, &[1], Done), change(MountA, (20, 21), kind, &[], Done)];
    let old = || read(CommandLine, (40, 41), &[1]);
    assert_findings(&deleted(Replace), &[read(MountA, (22, 23), &[1])], &[StaleRead]);
    assert_findings(&deleted(Replace), &[fault(FaultKind::KillMount, "mount-a", (22, 25)), old()], &[StaleRead]);
    assert_findings(&deleted(ContendedUnlink), &[old()], &[]);
    let recreated = change(MountA, (22, 23), Replace, &[2], Done);
    assert_findings(&deleted(Replace), &[recreated, read(CommandLine, (40, 41), &[])], &[LostWrite]);
}

#[test]
fn log_records_appear_once_and_commits_are_contiguous() {
    let history = [
        change(MountA, (1, 3), Records, &[1, 2], Done),
        change(MountB, (2, 4), Records, &[3], Done),
        change(MountB, (5, 6), Records, &[4], Failed),
        change(MountB, (7, 8), Records, &[5, 6], Unknown),
    ];
    let log = |ids| read(CommandLine, (30, 31), ids);
    assert_findings(&history, &[log(&[3, 1, 2]), log(&[3, 1, 2, 5, 6])], &[]);
    assert_findings(&history, &[log(&[1, 2])], &[LostWrite]);
    assert_findings(&history, &[log(&[1, 2, 3, 3])], &[DuplicateRecord]);
    assert_findings(&history, &[log(&[1, 3, 2])], &[MisplacedRecord]);
    assert_findings(&history, &[log(&[1, 2, 3]), log(&[3, 1, 2])], &[MisplacedRecord]);
    assert_findings(&history, &[log(&[1, 2, 3, 4])], &[FailedWriteVisible]);
    assert_findings(&history, &[log(&[1, 2, 3, 5])], &[Fragment]);
    assert_findings(&history, &[log(&[1, 2, 3, 9])], &[MixedRead]);
    assert_findings(&history, &[change(MountA, (2, 3), Records, &[7], Done), log(&[1, 7, 2, 3])], &[]);
}

#[test]
fn a_listing_has_exactly_the_existing_keys_in_order() {
    let listing = |keys: &[&str]| {
        [Event::Listing(Listing {
            prefix: String::new(),
            place: MountB,
            span: span((30, 31)),
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
        })]
    };
    assert_findings(&overwritten(), &listing(&[KEY]), &[]);
    for keys in [&[][..], &[KEY, KEY], &[KEY, "never-written"]] {
        assert_findings(&overwritten(), &listing(keys), &[WrongListing]);
    }
}

#[test]
fn locks_are_exclusive_across_mounts_and_races_have_one_winner() {
    let lock = |place, times, exclusive| Event::Lock(Lock { key: KEY.to_owned(), place, span: span(times), exclusive });
    assert_findings(&[lock(MountA, (1, 5), true)], &[lock(MountA, (2, 3), false)], &[LockNotExclusive]);
    assert_findings(&[lock(MountA, (1, 5), true)], &[lock(MountB, (2, 3), true)], &[LockNotExclusive]);
    assert_findings(&[lock(MountA, (1, 5), true)], &[lock(MountB, (6, 7), true)], &[]);
    assert_findings(&[lock(MountA, (1, 5), false)], &[lock(MountA, (2, 3), false)], &[]);
    let race = |winners, errors| Event::Race(Race { key: KEY.to_owned(), span: span((1, 2)), winners, errors });
    assert_findings(&[], &[race(1, 0), race(0, 1)], &[]);
    assert_findings(&[], &[race(2, 0), race(0, 0)], &[RaceWithoutSingleWinner; 2]);
}

#[test]
fn calls_may_fail_only_during_untolerated_faults() {
    let during = |errno| failure(21, (21, 22), Access::Write, errno);
    let afterwards = |access| failure(1, (80, 81), access, libc::EIO);
    let cases = [
        (FaultKind::KillNode, "node-1", during(libc::EIO), false),
        (FaultKind::KillMaster, "master-1", during(libc::ETIMEDOUT), false),
        (FaultKind::PowerCutHost, "host-1", during(libc::EIO), false),
        (FaultKind::PartialPartition, "", during(libc::ETIMEDOUT), false),
        (FaultKind::HangDisk, "node-1", during(libc::ETIMEDOUT), false),
        (FaultKind::RestartNodes, "", afterwards(Access::Write), false),
        (FaultKind::LoseMajority, "", during(libc::ETIMEDOUT), true),
        (FaultKind::LoseMajority, "", during(libc::ENOENT), false),
        (FaultKind::LoseMajority, "", afterwards(Access::Write), false),
        (FaultKind::KillTwoNodes, "", during(libc::EIO), true),
        (FaultKind::KillTwoNodes, "", afterwards(Access::Read), false),
        (FaultKind::KillMount, "mount-a", afterwards(Access::Write), true),
        (FaultKind::KillMount, "mount-b", during(libc::ENOTCONN), false),
        (FaultKind::StopMount, "mount-a", during(libc::ETIMEDOUT), true),
        (FaultKind::StopMount, "mount-a", afterwards(Access::Write), false),
    ];
    for (kind, target, failure, is_permitted) in cases {
        assert_findings(
            &[fault(kind, target, (20, 60))],
            &[failure],
            if is_permitted { &[] } else { &[FailedOperation] },
        );
    }
}

#[test]
fn writes_must_survive_two_dead_nodes_if_there_are_spare_ones() {
    let kill =
        Fault { kind: FaultKind::KillTwoNodes, target: String::new(), has_spare_nodes: true, span: span((20, 60)) };
    assert_findings(&[Event::Fault(kill)], &[failure(21, (21, 22), Access::Write, libc::EIO)], &[FailedOperation]);
}

#[test]
fn host_loss_exempts_only_a_reported_file_that_is_newer_than_the_status() {
    let history = |raced_with_loss, reported_lost| {
        let file = UnreadableFile { key: KEY.to_owned(), error: String::new(), raced_with_loss, reported_lost };
        let loss = HostLoss { span: span((21, 25)), files: 1, unreadable: vec![file] };
        [fault(FaultKind::LoseHost, "host-1", (20, 40)), Event::HostLoss(loss)]
    };
    let read_at = |time| [failure(time, (time, time), Access::Read, libc::EIO)];
    assert_findings(&history(false, true), &read_at(30), &[LostWithOneHost, FailedOperation]);
    assert_findings(&history(true, false), &[], &[LostWithOneHost]);
    assert_findings(&history(true, true), &read_at(30), &[]);
    assert_findings(&history(true, true), &read_at(50), &[FailedOperation]);
}

#[test]
fn reader_may_share_a_permitted_write_session_error() {
    let history = [fault(FaultKind::LoseMajority, "", (20, 60)), failure(1, (21, 51), Access::Write, libc::ETIMEDOUT)];
    assert_findings(&history, &[failure(10, (90, 91), Access::Read, libc::ETIMEDOUT)], &[]);
    assert_findings(&history, &[failure(80, (90, 91), Access::Read, libc::ETIMEDOUT)], &[FailedOperation]);
}

#[test]
fn log_read_is_exempt_only_during_a_local_append() {
    let history = [change(MountA, (10, 12), Records, &[1], Done)];
    assert_findings(&history, &[read(MountA, (11, 14), &[1, 1])], &[]);
    assert_findings(&history, &[read(MountA, (13, 14), &[1, 1])], &[DuplicateRecord]);
    assert_findings(&history, &[read(MountB, (11, 14), &[1, 1])], &[DuplicateRecord]);
}

#[test]
fn locking_reader_may_get_estale_only_with_a_pinned_reader() {
    let (key, call, code) = (KEY.to_owned(), "read".to_owned(), ErrorCode::Errno(nix::libc::ESTALE));
    let lock = Event::Lock(Lock { key: key.clone(), place: MountA, span: span((49, 52)), exclusive: true });
    let (opened, span, access) = (span((48, 48)).start, span((54, 55)), Access::Read);
    let stale =
        Event::Failure(Failure { key, place: MountA, span, opened, access, call, code, message: String::new() });
    let history = [&overwritten()[..], &[lock, stale]].concat();
    assert_findings(&history, &[], &[FailedOperation]);
    assert_findings(&history, &[read(MountA, (10, 20), &[1])], &[FailedOperation]);
    assert_findings(&history, &[read(MountA, (10, 60), &[1])], &[]);
}

/// Returns the state of one file that consists of the write `id`.
fn group_state(id: usize, length: usize, mode: u32) -> GroupState {
    let listed = vec![ListedFile { key: KEY.to_owned(), length, mode }];
    GroupState { listed, contents: [(KEY.to_owned(), Content::describe(&generate(id, length)))].into() }
}

fn comparison(kind: ComparisonKind, seen: GroupState) -> [Event; 1] {
    let (prefix, span, expected) = (KEY.to_owned(), span((30, 31)), group_state(1, 1000, 0o644));
    [Event::Comparison(Comparison { kind, prefix, point: None, span, expected, seen })]
}

#[test]
fn past_and_undeleted_states_must_be_exact_during_any_fault() {
    let (outage, exact) = ([fault(FaultKind::LoseMajority, "", (20, 60))], group_state(1, 1000, 0o644));
    let wrong = [
        group_state(2, 1000, 0o644),
        group_state(1, 999, 0o644),
        group_state(1, 1000, 0o600),
        GroupState { listed: Vec::new(), ..exact.clone() },
        GroupState { listed: exact.listed.clone(), ..GroupState::default() },
    ];
    for (kind, finding) in [
        (ComparisonKind::Time, WrongPastState),
        (ComparisonKind::Snapshot, WrongPastState),
        (ComparisonKind::Undelete, WrongUndelete),
    ] {
        assert_findings(&outage, &comparison(kind, exact.clone()), &[]);
        for seen in &wrong {
            assert_findings(&outage, &comparison(kind, seen.clone()), &[finding]);
        }
    }
}

#[test]
fn synced_state_may_differ_only_if_the_mount_can_have_lost_changes() {
    let differs = comparison(ComparisonKind::Synced(MountA), GroupState::default());
    assert_findings(&[fault(FaultKind::KillMount, "mount-a", (20, 60))], &differs, &[]);
    assert_findings(&[fault(FaultKind::KillMount, "mount-b", (20, 60))], &differs, &[LostWrite]);
    assert_findings(&[fault(FaultKind::KillMaster, "master-1", (20, 60))], &differs, &[LostWrite]);
}
