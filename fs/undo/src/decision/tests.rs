//! The rules that hold for every command.

use cairn_client::BlobId;
use cairn_proto::records::{Attributes, Key, KeyEntry, StampedEntry};

use super::{
    ChangeTrace, Conflict, Extent, KeyCase, LONE_JOURNAL, MOVED_PARENT, Obstacles, Pass, TAKEN_NAME, TAKEN_PARENT,
    decide,
};
use crate::action::Action;

const DELETION: ChangeTrace<'static> = ChangeTrace {
    left: None,
    is_as_left: true,
    is_damaged: true,
    lost_user_attributes: false,
    origin: None,
    doubt: None,
    overwrites: false,
};
const FIRST_PASS: Extent<'static> = Extent::Everything(Pass { is_last: false, is_wanted_unknown: false });
const EXTENTS: [Extent<'static>; 3] = [Extent::MissingKeys, FIRST_PASS, Extent::OneChange(DELETION)];

fn file(number: u64) -> StampedEntry {
    let (blob, attributes) = (BlobId::generate(), Attributes::default());
    KeyEntry { blob, serial: number, size_bytes: 1, attributes, file: number, grown_since: number }.into()
}

fn restore(name: &str, extent: Extent<'_>, obstacles: &Obstacles) -> Result<Action, Conflict> {
    let key = Key::try_from(name).unwrap();
    decide(&KeyCase::new(&key, 0..1, [Some(file(1)), None], extent), obstacles).map(Option::unwrap)
}

#[test]
fn database_follows_its_journals() {
    for extent in EXTENTS {
        let [database, journal] = ["db", "db-wal"].map(|name| restore(name, extent, &Obstacles::default()).unwrap());
        assert!(journal.rank() < database.rank() && database.requires.contains(&journal.key), "{extent:?}");
    }
}

#[test]
fn obstacles_stop_only_the_keys_that_they_concern() {
    let obstacles = Obstacles {
        taken_names: ["file".to_owned(), "directory/".to_owned()].into(),
        moved_directories: ["moved/".to_owned()].into(),
        lone_journals: [Key::try_from("db-wal").unwrap()].into(),
    };
    for extent in EXTENTS {
        for (name, expected) in [
            ("file", Some(TAKEN_NAME)),
            ("directory/", Some(TAKEN_NAME)),
            ("directory/a/b", Some(TAKEN_PARENT)),
            ("moved/a", Some(MOVED_PARENT)),
            ("db-wal", Some(LONE_JOURNAL)),
            ("file2", None),
            ("db", None),
        ] {
            assert_eq!(restore(name, extent, &obstacles).err(), expected, "{name}, {extent:?}");
        }
    }
}

#[test]
fn extent_decides_what_happens_to_a_later_file() {
    let (key, later) = (Key::try_from("a").unwrap(), ChangeTrace { is_as_left: false, ..DELETION });
    for (extent, expected) in [
        (Extent::MissingKeys, Ok(None)),
        (FIRST_PASS, Ok(Some("replace"))),
        (Extent::OneChange(later), Err("was created again later")),
        (Extent::OneChange(ChangeTrace { overwrites: true, ..later }), Ok(Some("replace"))),
    ] {
        let decision = decide(&KeyCase::new(&key, 0..1, [Some(file(1)), Some(file(2))], extent), &Obstacles::default());
        assert_eq!(decision.map(|action| action.as_ref().map(Action::verb)), expected, "{extent:?}");
    }
}
