//! Tests of the checker on histories with S3 requests.

use std::ops::Range;

use super::{KEY, assert_findings, change, fault, read, span};
use crate::soak::content::{Content, generate};
use crate::soak::event::ChangeKind::Replace;
use crate::soak::event::Outcome::{self, Done, Failed, Unknown};
use crate::soak::event::Place::{Gateway, MountA};
use crate::soak::event::{Access, ErrorCode, Event, Failure, Listing, Observation, Part, Read};
use crate::soak::fault_plan::FaultKind;
use crate::soak::finding::FindingKind::{
    FailedOperation, FailedWriteVisible, Fragment, LostWrite, MixedRead, StaleRead, WrongLength, WrongListing,
};

/// Returns a history in which version 1 is stored at second 2, and the write of version 2 ends at second 51.
fn overwritten(outcome: Outcome) -> [Event; 2] {
    [change(Gateway, (1, 2), Replace, &[1], Done), change(Gateway, (50, 51), Replace, &[2], outcome)]
}

fn ranged_read(range: Range<usize>, part: Option<(usize, &[u8])>) -> Event {
    let part = part.map(|(object_length, bytes)| Part { object_length, content: Content::describe(bytes) });
    let span = span((52, 53));
    Event::Read(Read {
        key: KEY.to_owned(),
        place: Gateway,
        span,
        opened: span.end,
        seen: Observation::Range(range, part),
    })
}

#[test]
fn acknowledged_put_is_visible_immediately_except_on_mounts() {
    let history = overwritten(Done);
    assert_findings(&history, &[read(Gateway, (52, 53), &[2]), read(MountA, (52, 53), &[1])], &[]);
    assert_findings(&history, &[read(Gateway, (52, 53), &[1])], &[StaleRead]);
    assert_findings(&history, &[read(MountA, (70, 71), &[1])], &[StaleRead]);
    assert_findings(
        &history,
        &[fault(FaultKind::KillGateway, "s3", (51, 52)), read(Gateway, (52, 53), &[])],
        &[LostWrite],
    );
}

#[test]
fn get_during_a_put_returns_one_whole_version() {
    assert_findings(&overwritten(Done), &[read(Gateway, (50, 53), &[1, 2])], &[MixedRead]);
    let multipart = change(Gateway, (50, 51), Replace, &[1, 2], Unknown);
    assert_findings(&[multipart], &[read(Gateway, (50, 53), &[1])], &[Fragment]);
}

#[test]
fn refused_put_is_invisible_and_unknown_put_may_appear() {
    for (code, findings) in [
        (ErrorCode::Status(412), &[FailedWriteVisible][..]),
        (ErrorCode::NoConnection, &[FailedWriteVisible]),
        (ErrorCode::Status(503), &[]),
        (ErrorCode::BrokenConnection, &[]),
    ] {
        let history = overwritten(Outcome::of_commit::<()>(&Err(code)));
        assert_findings(&history, &[read(Gateway, (52, 53), &[1]), read(Gateway, (60, 61), &[2])], findings);
    }
}

#[test]
fn ranged_read_returns_the_requested_bytes_of_the_current_version() {
    let (history, old, new) = (overwritten(Done), generate(1, 1000), generate(2, 1000));
    assert_findings(&history, &[ranged_read(100..700, Some((1000, &new[100..700])))], &[]);
    assert_findings(&history, &[ranged_read(900..2000, Some((1000, &new[900..]))), ranged_read(1000..1001, None)], &[]);
    assert_findings(&history, &[ranged_read(100..700, Some((1000, &old[100..700])))], &[StaleRead]);
    assert_findings(&history, &[ranged_read(100..700, Some((1000, &new[101..701])))], &[MixedRead]);
    assert_findings(&history, &[ranged_read(100..700, Some((1000, &new[100..699])))], &[MixedRead]);
    assert_findings(&history, &[ranged_read(100..700, Some((900, &new[100..700])))], &[Fragment]);
    assert_findings(&history, &[ranged_read(999..1001, None)], &[WrongLength]);
    assert_findings(&overwritten(Failed), &[ranged_read(0..50, Some((1000, &new[..50])))], &[FailedWriteVisible]);
}

#[test]
fn listing_must_have_only_the_keys_with_its_prefix() {
    let empty = |prefix: &str| {
        [Event::Listing(Listing { place: Gateway, span: span((52, 53)), prefix: prefix.to_owned(), keys: Vec::new() })]
    };
    assert_findings(&overwritten(Done), &empty("other/"), &[]);
    assert_findings(&overwritten(Done), &empty(&KEY[..1]), &[WrongListing]);
}

#[test]
fn request_may_fail_only_in_the_way_that_the_fault_explains() {
    for (kind, times, code, findings) in [
        (FaultKind::KillGateway, (11, 12), ErrorCode::BrokenConnection, &[][..]),
        (FaultKind::RestartGateway, (11, 12), ErrorCode::NoConnection, &[]),
        (FaultKind::LoseMajority, (11, 12), ErrorCode::Status(503), &[]),
        (FaultKind::KillGateway, (21, 22), ErrorCode::BrokenConnection, &[FailedOperation]),
        (FaultKind::KillGateway, (11, 12), ErrorCode::Status(404), &[FailedOperation]),
        (FaultKind::LoseMajority, (11, 12), ErrorCode::Status(403), &[FailedOperation]),
        (FaultKind::LoseMajority, (11, 12), ErrorCode::BrokenConnection, &[FailedOperation]),
        (FaultKind::KillMaster, (11, 12), ErrorCode::Status(503), &[FailedOperation]),
    ] {
        let (key, span, call, message) = (KEY.to_owned(), span(times), "PutObject".to_owned(), String::new());
        let failure =
            Failure { key, place: Gateway, span, opened: span.start, access: Access::Write, call, code, message };
        assert_findings(&[fault(kind, "daemon", (10, 20))], &[Event::Failure(failure)], findings);
    }
}
