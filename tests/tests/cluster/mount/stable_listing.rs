//! Goal: a listing shows every stable key exactly once while other keys are created and deleted.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use cairn_tests::numbered_keys::create_keys;
use cairn_tests::scale::Scale;
use cairn_tests::{ClusterOptions, DevCluster, StopOnDrop, TwoMounts, fuse, tools, wait};

const LISTINGS: u32 = 5;
/// Suffix that makes temporary keys sort between the stable keys.
const TEMPORARY_SUFFIX: &str = ".passing";

/// Creates and deletes keys across the whole range until `ends` is set, and counts the changes.
fn add_and_remove(directory: &Path, keys: u32, ends: &AtomicBool, changes: &AtomicU32) {
    // A prime stride visits every number.
    let numbers = (0_u32..).map(|round| round.wrapping_mul(7919) % keys);
    for number in numbers {
        if ends.load(Ordering::Acquire) {
            return;
        }
        let temporary = directory.join(format!("key-{number:08}{TEMPORARY_SUFFIX}"));
        fs::write(&temporary, "passing").unwrap();
        fs::remove_file(&temporary).unwrap();
        changes.fetch_add(2, Ordering::AcqRel);
    }
}

#[track_caller]
fn assert_each_once(listing: &str, keys: u32) {
    let stable: Vec<&str> = listing.lines().filter(|name| !name.ends_with(TEMPORARY_SUFFIX)).collect();
    let expected = (0..keys).map(|number| format!("key-{number:08}"));
    let differs = expected.zip(&stable).find(|(expected, listed)| expected.as_str() != **listed);
    assert_eq!(differs, None, "each key should be listed once, in order");
    assert_eq!(stable.len(), keys as usize);
}

#[test]
fn listing_shows_stable_keys_once_during_changes() {
    if !fuse::is_usable() {
        return;
    }
    let keys = Scale::from_environment().listed_keys;
    let options = ClusterOptions::small().nodes(1).layout("1+0").mounted();
    let cluster = DevCluster::start(options.extend_lifetime(std::time::Duration::from_millis(keys.into())));
    create_keys(&cluster.addresses(), 0..keys).unwrap();
    let other = cluster.mount("other");
    let (ends, changes) = (AtomicBool::new(false), AtomicU32::new(0));
    std::thread::scope(|scope| {
        let temporary = scope.spawn(|| add_and_remove(other.path(), keys, &ends, &changes));
        let _stopping = StopOnDrop(&ends);
        let (mut listings, mut during) = (0, 0);
        wait::until_true("enough changes have overlapped a listing", tools::BULK_DEADLINE, || {
            assert!(!temporary.is_finished(), "the thread that creates and deletes keys panicked");
            let before = changes.load(Ordering::Acquire);
            let listing = tools::shell("ls -U", &cluster.mount_path(), tools::BULK_DEADLINE);
            during += changes.load(Ordering::Acquire) - before;
            listings += 1;
            assert_each_once(&listing.expect_success().text(), keys);
            listings >= LISTINGS && during >= LISTINGS
        });
    });
}

#[test]
#[should_panic(expected = "key-00000001")]
fn check_detects_duplicate_key() {
    assert_each_once("key-00000000\nkey-00000000\nkey-00000001\n", 2);
}

#[test]
#[should_panic(expected = "key-00000001")]
fn check_detects_missing_key() {
    assert_each_once("key-00000000\nkey-00000001.passing\nkey-00000002\n", 3);
}

/// The first reply has 64 entries, and the first page with attributes 1,000.
#[test]
fn s33_loop_over_a_directory_never_gets_its_own_output() {
    let Some(mounts) = TwoMounts::start() else { return };
    create_keys(&mounts.cluster().addresses(), 0..1100).unwrap();
    mounts.run(
        r#"
def each_once(directory, change):
    names, seen = sorted(os.listdir(directory)), []
    for entry in os.scandir(directory):
        seen.append(entry.name)
        assert len(seen) <= len(names), (change.__name__, seen[-3:])
        change(entry.path, f"{directory}/z-{entry.name}")
    assert sorted(seen) == names, (change.__name__, set(names) ^ set(seen))
    assert {f"z-{name}" for name in names} <= set(os.listdir(directory))

def fill(directory, create):
    os.mkdir(directory)
    for number in range(80):
        create(f"{directory}/{number:02}")

def touch(path): write(path, b"")
def copy(_, new): touch(new)
def make_directory(_, new): os.mkdir(new)

each_once(here, os.rename)
with mounted("--prefix", "tree/", "-o", "directories") as tree:
    of_files = [(change, touch) for change in (os.rename, copy, os.symlink, make_directory)]
    for change, create in [*of_files, (os.rename, os.mkdir)]:
        directory = f"{tree}/{change.__name__}-{create.__name__}"
        fill(directory, create)
        each_once(directory, change)

    # A backup that lists the directory meanwhile must not miss a file that an editor saves.
    fill(f"{tree}/saved", touch)
    os.chdir(f"{tree}/saved")
    with os.scandir() as entries:
        seen = [next(entries).name]
        os.rename("70", "70~"), touch("70")
        touch("71.new"), os.rename("71.new", "71")
        os.unlink("72"), touch("72")
        seen += [entry.name for entry in entries]
    os.chdir(here)
    assert seen == [f"{number:02}" for number in range(80)], seen
"#,
    );
}

#[test]
fn s33_cached_listing_continues_at_its_entry_after_the_kernel_drops_it() {
    let Some(mounts) = TwoMounts::start() else { return };
    create_keys(&mounts.cluster().addresses(), 0..2000).unwrap();
    mounts.run(
        r#"
settle()
for _ in range(3):
    names = os.listdir()
with os.scandir() as entries:
    # The first system call returns about half of the names.
    seen = [next(entries).name]
    for name in names[:5]:
        os.rename(name, f"z-{name}")
    for name in names[5:10]:
        os.unlink(f"{there}/{name}")
    settle()
    seen += [entry.name for entry in entries]
assert seen == names, set(seen) ^ set(names)
"#,
    );
}
