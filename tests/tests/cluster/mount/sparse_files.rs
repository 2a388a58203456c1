//! Goal: holes take no space, and a change of a large file costs what it changes.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use cairn_tests::status::KeyStatus;
use cairn_tests::workload::random_bytes;
use cairn_tests::{ClusterOptions, DevCluster, TwoMounts, fuse, wait};

const COLLECTED_DEADLINE: Duration = Duration::from_mins(2);

/// Python helpers that compare sparse files without reading their holes.
const SPARSE: &str = r#"
import tempfile
GIB, MIB = 1 << 30, 1 << 20

def data_of(path):
    """The size of a file, and its blocks of 4 KiB that are not zero."""
    handle, blocks, position = os.open(path, os.O_RDONLY), {}, 0
    size = os.fstat(handle).st_size
    while True:
        try:
            start = os.lseek(handle, position, os.SEEK_DATA)
        except OSError as error:
            assert error.errno == errno.ENXIO, error
            break
        position = os.lseek(handle, start, os.SEEK_HOLE)
        assert start < position <= start + 64 * MIB, (start, position)
        blocks.update((at, os.pread(handle, 4096, at)) for at in range(start, position, 4096))
    os.close(handle)
    return size, {at: block for at, block in blocks.items() if block.strip(b"\0")}

def stored_bytes(path):
    return os.stat(path).st_blocks * 512
"#;

#[test]
fn s69_sparse_file_of_100_gib_is_copied_backed_up_and_restored_with_its_holes() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
local = tempfile.TemporaryDirectory()
image = local.name + "/image"
with open(image, "wb") as file:
    for number in range(10):
        file.seek(number * 10 * GIB + 12345)
        file.write(os.urandom(MIB))
    file.truncate(100 * GIB + 5000)
expected = data_of(image)

shell(f"cp {image} {here}/image; cp {there}/image {there}/copy; {cairn} put {image} put")
# A backup computes a digest for each row of a hole.
shell(f"truncate -s {sized('5G', '2T')} {here}/empty")
shell(f"{cairn} backup create {local.name}/backup; {cairn} rm put; {cairn} backup restore {local.name}/backup")
shell(f"{cairn} backup verify {local.name}/backup; {cairn} fsck --deep; truncate -s 2T {here}/empty")
shell(f"{cairn} get image {local.name}/got; cp {here}/copy {local.name}/copied")
for path in [f"{there}/image", f"{here}/copy", f"{there}/put", f"{local.name}/got", f"{local.name}/copied"]:
    assert data_of(path) == expected, path
    assert 10 * MIB <= stored_bytes(path) < 15 * MIB, (path, stored_bytes(path))
with open(f"{there}/put", "rb") as file:
    fails_with(errno.ENXIO, os.lseek, file.fileno(), 91 * GIB, os.SEEK_DATA)
until(lambda: os.path.getsize(f"{there}/empty") == 2 << 40)
assert data_of(f"{there}/empty") == (2 << 40, {}) and stored_bytes(f"{there}/empty") == 0
for path in [f"{there}/image", f"{there}/empty"]:
    with open(path, "rb") as file:
        file.seek(55 * GIB + 1)
        assert file.read(MIB) == bytes(MIB)
assert int(shell(f"du -sm {local.name}/backup").split()[0]) < 50
"#;
    mounts.run(&format!("{SPARSE}{script}"));
}

#[test]
fn s70_punched_range_reads_as_zeros_on_both_mounts() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
data = bytearray(os.urandom(4 * MIB))
write(f"{here}/f", data)
before = open(f"{here}/f", "rb")
assert read(f"{there}/f") == data
original = bytes(data)
shell(f"fallocate --punch-hole -o 1000 -l {3 * MIB} {here}/f")
data[1000:1000 + 3 * MIB] = bytes(3 * MIB)
assert read(f"{here}/f") == data and stored("f") == data
until(lambda: read(f"{there}/f") == data)
assert before.read() == original, "a reader keeps its version"
assert MIB <= stored_bytes(f"{here}/f") <= MIB + 256 * 1024
until(lambda: stored_bytes(f"{there}/f") == stored_bytes(f"{here}/f"))
shell(f"chmod 600 {here}/f; mv {here}/f {here}/g; ls -l {here}")
settle()
assert stored_bytes(f"{here}/g") < 2 * MIB and stored_bytes(f"{there}/g") < 2 * MIB
shell(f"fallocate --punch-hole -l {4 * MIB} {there}/g; echo end >> {there}/g; {cairn} fsck --deep")
assert stored("g") == bytes(4 * MIB) + b"end\n"
"#;
    mounts.run(&format!("{SPARSE}{script}"));
}

#[test]
fn s24_scattered_synced_writes_keep_the_original_rows_and_free_overwritten_ones() {
    const ROW_BYTES: usize = 128 << 10;
    const WRITES: usize = 150;
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted()).without_history();
    cluster.run(&["settings", "set", "--collection-grace", "2s"]).expect_success();
    let mut bytes = random_bytes(1, 2 * WRITES * ROW_BYTES);
    let path = cluster.mount_path().join("database");
    std::fs::write(&path, &bytes).unwrap();
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    for write in 0..WRITES + 50 {
        let (offset, piece) = (write * 7 % WRITES * 2 * ROW_BYTES + 100, random_bytes(write as u64, 4096));
        file.write_all_at(&piece, offset as u64).unwrap();
        file.sync_all().unwrap();
        bytes[offset..offset + piece.len()].copy_from_slice(&piece);
    }
    let status: KeyStatus = cluster.run(&["stat", "database", "--json"]).expect_success().json();
    assert_eq!(status.extents.as_array().unwrap().len(), 2 * WRITES, "no extent was copied");
    // The writer still holds the version before the last one.
    let live_chunks = 3 * (WRITES as u64 + 2);
    wait::until_true("overwritten rows are collected", COLLECTED_DEADLINE, || cluster.stored_chunks() <= live_chunks);
    assert!(cluster.fsck(&["--deep"]).ok);
    drop(file);

    let other = cluster.mount("other");
    let held = std::fs::File::open(other.path().join("database")).unwrap();
    cluster.run(&["rm", "database"]).expect_success();
    std::fs::write(cluster.mount_path().join("later"), &bytes[..ROW_BYTES]).unwrap();
    cluster.run(&["rm", "later"]).expect_success();
    wait::until_true("only the open file is kept", COLLECTED_DEADLINE, || cluster.fsck(&[]).deleted_blobs == 1);
    let mut read = vec![0; bytes.len()];
    held.read_exact_at(&mut read, 0).unwrap();
    assert!(read == bytes);
    drop(held);
    wait::until_true("all chunks are collected", COLLECTED_DEADLINE, || cluster.stored_chunks() == 0);
}
