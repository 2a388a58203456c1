use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use proptest::prelude::{Just, Strategy, any};
use proptest::{collection, prop_assert, prop_assert_eq, proptest};
use tempfile::TempDir;

use super::damage::SegmentDamage;
use super::layout::{RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, encode_record, seal_record};
use super::{Journal, JournalError, RecordNumber, SEGMENT_BYTES, path_of, segments};

/// The parts of one record.
type Parts = Vec<Vec<u8>>;

fn append(journal: &mut Journal, parts: &[Vec<u8>]) {
    journal.append(parts.iter().map(Vec::as_slice)).unwrap();
    journal.sync().unwrap();
}

/// Writes `records` to a journal in a new directory.
fn written(records: &[Parts]) -> (TempDir, Journal) {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = Journal::begin(dir.path(), RecordNumber::NONE).unwrap();
    for record in records {
        append(&mut journal, record);
    }
    (dir, journal)
}

/// Returns all records after `done`.
fn replayed(dir: &Path, done: RecordNumber) -> Result<Vec<Parts>, JournalError> {
    let mut records = Vec::new();
    let mut expected_number = done;
    let last = Journal::replay(dir, done, |number, parts| {
        expected_number = expected_number.next();
        assert_eq!(number, expected_number);
        records.push(parts.into_iter().map(<[u8]>::to_vec).collect());
        Ok(())
    })?;
    assert_eq!(last, expected_number);
    Ok(records)
}

fn numbered(count: u8) -> Vec<Parts> {
    (1..=count).map(|number| vec![vec![number; 300], vec![], vec![number]]).collect()
}

fn only_file(dir: &Path) -> PathBuf {
    path_of(dir, segments(dir).unwrap()[0])
}

/// Returns the start offset of each record, followed by the end offset of the last.
fn offsets(records: &[Parts]) -> Vec<usize> {
    let mut offsets = vec![SEGMENT_HEADER_BYTES];
    for record in records {
        let mut bytes = Vec::new();
        encode_record(&mut bytes, RecordNumber(1), record.iter().map(Vec::as_slice)).unwrap();
        offsets.push(offsets[offsets.len() - 1] + bytes.len());
    }
    offsets
}

fn overwrite(path: &Path, at: usize, bytes: &[u8]) {
    let file = OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(bytes, at as u64).unwrap();
}

fn flip_a_bit(path: &Path, at: usize, bit: u8) {
    let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at as u64).unwrap();
    file.write_all_at(&[byte[0] ^ 1 << bit], at as u64).unwrap();
}

#[test]
fn replay_returns_records_in_order_from_any_position() {
    let records = numbered(9);
    let (dir, _journal) = written(&records);
    for done in 0..=9 {
        assert_eq!(replayed(dir.path(), RecordNumber(done)).unwrap(), records[usize::try_from(done).unwrap()..]);
    }
}

#[test]
fn records_roll_over_to_new_segments() {
    let sizes = [1, 5 << 20, 7 << 20, 6 << 20, 0, 40 << 20, 3, 16 << 20, 9];
    let records: Vec<Parts> = sizes.iter().map(|size| vec![vec![7; *size]]).collect();
    let (dir, journal) = written(&records);
    assert_eq!(replayed(dir.path(), RecordNumber::NONE).unwrap(), records);
    let begun: Vec<u64> = segments(dir.path()).unwrap().into_iter().map(|first| first.0).collect();
    assert_eq!(begun, [1, 4, 6, 7, 8, 9]);
    for first in segments(dir.path()).unwrap() {
        assert!(fs::metadata(path_of(dir.path(), first)).unwrap().len() >= SEGMENT_BYTES);
    }
    assert_eq!(journal.next(), RecordNumber(10));
}

#[test]
fn release_deletes_applied_segments() {
    let records: Vec<Parts> = (1..=6).map(|number| vec![vec![number; 9 << 20]]).collect();
    let (dir, mut journal) = written(&records);
    for (done, left) in [(0, 6), (1, 5), (1, 5), (4, 2), (6, 1)] {
        journal.release(RecordNumber(done)).unwrap();
        assert_eq!(segments(dir.path()).unwrap().len(), left, "{done}");
        assert_eq!(replayed(dir.path(), RecordNumber(done)).unwrap().len(), 6 - usize::try_from(done).unwrap());
    }
}

#[test]
fn oversized_first_record_survives_release() {
    let records = [vec![vec![1; 20 << 20]], vec![vec![2; 3]]];
    let (dir, mut journal) = written(&records[..1]);
    journal.release(RecordNumber::NONE).unwrap();
    append(&mut journal, &records[1]);
    assert_eq!(replayed(dir.path(), RecordNumber::NONE).unwrap(), records);
}

#[test]
fn journal_resumes_after_replay() {
    let records = numbered(5);
    let (dir, journal) = written(&records[..3]);
    drop(journal);
    for done in [2, 3, 3] {
        let last = Journal::replay(dir.path(), RecordNumber(done), |_, _| Ok(())).unwrap();
        assert_eq!(last, RecordNumber(3));
        assert_eq!(Journal::begin(dir.path(), last).unwrap().next(), RecordNumber(4));
        assert_eq!(segments(dir.path()).unwrap(), [RecordNumber(4)]);
    }
    let mut journal = Journal::begin(dir.path(), RecordNumber(3)).unwrap();
    append(&mut journal, &records[3]);
    append(&mut journal, &records[4]);
    assert_eq!(replayed(dir.path(), RecordNumber(3)).unwrap(), records[3..]);
}

#[test]
fn replay_tolerates_leftover_segments() {
    let records = numbered(5);
    let (dir, journal) = written(&records[..3]);
    drop(journal);
    let first = fs::read(only_file(dir.path())).unwrap();
    let mut journal = Journal::begin(dir.path(), RecordNumber(3)).unwrap();
    fs::write(path_of(dir.path(), RecordNumber(1)), &first).unwrap();
    append(&mut journal, &records[3]);
    assert_eq!(replayed(dir.path(), RecordNumber(1)).unwrap(), records[1..4]);
    // A partly created segment still has its temporary name.
    fs::write(dir.path().join("new"), b"Cair").unwrap();
    assert_eq!(replayed(dir.path(), RecordNumber(3)).unwrap(), records[3..4]);
    append(&mut Journal::begin(dir.path(), RecordNumber(4)).unwrap(), &records[4]);
    assert_eq!(replayed(dir.path(), RecordNumber(4)).unwrap(), records[4..]);
}

/// Returns three records that span several sectors. With `split_header`, the last header crosses a sector boundary.
fn multi_sector_records(split_header: bool) -> Vec<Parts> {
    let records: Vec<_> = (1..=3).map(|number| vec![vec![number; if split_header { 2004 } else { 2000 }]]).collect();
    let last = offsets(&records)[2];
    assert_eq!(last / 512 != (last + RECORD_HEADER_BYTES - 1) / 512, split_header);
    records
}

#[test]
fn torn_last_record_is_skipped() {
    for records in [multi_sector_records(false), multi_sector_records(true)] {
        let last = offsets(&records)[2]..offsets(&records)[3];
        let sectors: Vec<_> = (last.start / 512..last.end.div_ceil(512)).collect();
        for missing in 1..1_u32 << sectors.len() {
            let (dir, _journal) = written(&records);
            for (_, sector) in sectors.iter().enumerate().filter(|(place, _)| missing & (1 << place) != 0) {
                let (from, to) = (last.start.max(sector * 512), last.end.min((sector + 1) * 512));
                overwrite(&only_file(dir.path()), from, &vec![0; to - from]);
            }
            assert_eq!(replayed(dir.path(), RecordNumber::NONE).unwrap(), records[..2], "{missing:b}");
        }
    }
}

#[test]
fn complete_but_corrupt_last_record_is_damage() {
    let records = multi_sector_records(false);
    let (header, end) = (offsets(&records)[2], offsets(&records)[3]);
    let payload = header + RECORD_HEADER_BYTES;
    for broken in (header..payload).chain((payload..end).step_by(97)) {
        let (dir, _journal) = written(&records);
        flip_a_bit(&only_file(dir.path()), broken, 3);
        let error = replayed(dir.path(), RecordNumber::NONE).unwrap_err();
        assert!(error.to_string().contains("the last record, 3, was written completely"), "{broken}: {error}");
    }
}

#[test]
fn torn_record_beyond_zero_fill_is_skipped() {
    let records = [vec![vec![1; 100]], vec![vec![2; 1 << 20]]];
    let (dir, _journal) = written(&records);
    // Simulates stale block contents, which some file systems expose after a crash.
    overwrite(&only_file(dir.path()), 500 << 10, &[9; 4096]);
    assert_eq!(replayed(dir.path(), RecordNumber::NONE).unwrap(), records[..1]);
}

#[test]
fn corrupt_record_before_intact_record_is_damage() {
    let records = numbered(4);
    let offsets = offsets(&records);
    for (number, at) in (1..=3).zip(&offsets) {
        let (dir, _journal) = written(&records);
        overwrite(&only_file(dir.path()), at + RECORD_HEADER_BYTES + 8, b"other");
        let error = replayed(dir.path(), RecordNumber::NONE).unwrap_err();
        let expected = SegmentDamage::Record { broken: RecordNumber(number), whole: RecordNumber(number + 1) };
        assert!(matches!(&error, JournalError::Damaged { damage, .. } if *damage == expected), "{error}");
    }
}

#[test]
fn zeroed_records_before_intact_record_are_damage() {
    let records = numbered(4);
    let offsets = offsets(&records);
    let (dir, _journal) = written(&records);
    overwrite(&only_file(dir.path()), offsets[1], &vec![0; offsets[3] - offsets[1]]);
    let error = replayed(dir.path(), RecordNumber::NONE).unwrap_err();
    assert!(error.to_string().contains("record 2 is corrupt, but the later record 4 is intact"), "{error}");
}

#[test]
fn missing_truncated_or_misnamed_segment_is_refused() {
    let records: Vec<Parts> = (1..=3).map(|number| vec![vec![number; 9 << 20]]).collect();
    for gone in 1..=3_u64 {
        let (dir, _journal) = written(&records);
        let file = path_of(dir.path(), RecordNumber(gone));
        OpenOptions::new().write(true).open(&file).unwrap().set_len(10 << 20).unwrap();
        let error = replayed(dir.path(), RecordNumber::NONE).unwrap_err();
        assert!(matches!(error, JournalError::Damaged { damage: SegmentDamage::Truncated { .. }, .. }), "{error}");
        fs::remove_file(file).unwrap();
        let error = replayed(dir.path(), RecordNumber::NONE).unwrap_err();
        assert!(matches!(error, JournalError::Missing { number, .. } if number == RecordNumber(gone)), "{error}");
    }
    let long = [vec![vec![1; 20 << 20]]];
    let (dir, _journal) = written(&long);
    OpenOptions::new().write(true).open(path_of(dir.path(), RecordNumber(1))).unwrap().set_len(18 << 20).unwrap();
    let error = replayed(dir.path(), RecordNumber::NONE).unwrap_err();
    assert!(matches!(error, JournalError::Damaged { damage: SegmentDamage::Truncated { .. }, .. }), "{error}");

    let (dir, _journal) = written(&records);
    let cut = path_of(dir.path(), RecordNumber(3));
    fs::copy(path_of(dir.path(), RecordNumber(2)), &cut).unwrap();
    let error = replayed(dir.path(), RecordNumber::NONE).unwrap_err();
    assert!(matches!(error, JournalError::Damaged { damage: SegmentDamage::Header, .. }), "{error}");
    fs::remove_dir_all(dir.path()).unwrap();
    fs::create_dir(dir.path()).unwrap();
    let error = replayed(dir.path(), RecordNumber(4)).unwrap_err();
    for expected_text in ["record 5 of the journal in", "cairn master remove"] {
        assert!(error.to_string().contains(expected_text), "{expected_text} is not in: {error}");
    }
}

#[test]
fn record_forged_inside_a_payload_is_not_replayed() {
    let mut forged = Vec::new();
    // Embed records with every plausible number, sealed with a different salt.
    for number in 1..20 {
        let mut record = Vec::new();
        encode_record(&mut record, RecordNumber(number), [&b"forged"[..]].into_iter()).unwrap();
        seal_record(&mut record, 5, true);
        forged.extend(record);
    }
    let records = [vec![b"first".to_vec()], vec![vec![1; 4], forged]];
    let (dir, _journal) = written(&records);
    overwrite(&only_file(dir.path()), offsets(&records)[1], &[0; RECORD_HEADER_BYTES]);
    assert_eq!(replayed(dir.path(), RecordNumber::NONE).unwrap(), records[..1]);
}

#[test]
fn replay_stops_at_first_error() {
    let (dir, _journal) = written(&numbered(3));
    let mut seen = 0;
    let error = Journal::replay(dir.path(), RecordNumber::NONE, |_, _| {
        seen += 1;
        Err(io::Error::other("full"))
    });
    assert!(matches!(error, Err(JournalError::Io(_))));
    assert_eq!(seen, 1);
}

fn records() -> impl Strategy<Value = Vec<Parts>> {
    let part = collection::vec(any::<u8>(), 0..700);
    collection::vec(collection::vec(part, 1..4), 1..12)
}

proptest! {
    #[test]
    fn bit_flip_is_detected_or_loses_only_last_record(
        (records, at) in records().prop_flat_map(|records| (Just(records), any::<proptest::sample::Index>())),
        bit in 0..u8::BITS,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let mut journal = Journal::begin(dir.path(), RecordNumber::NONE).unwrap();
        // Skip the sync: it does not change the file and would dominate the run time.
        for record in &records {
            journal.append(record.iter().map(Vec::as_slice)).unwrap();
        }
        let at = at.index(offsets(&records)[records.len()]);
        flip_a_bit(&only_file(dir.path()), at, u8::try_from(bit).unwrap());
        match replayed(dir.path(), RecordNumber::NONE) {
            Err(JournalError::Damaged { .. }) => {}
            Err(error) => prop_assert!(false, "{}", error),
            // The flipped bit was in padding or in the last record.
            Ok(left) => {
                prop_assert!(left.len() + 1 >= records.len());
                prop_assert_eq!(&left[..], &records[..left.len()]);
            }
        }
    }
}
