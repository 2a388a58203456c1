//! Counts the requests that reads send to the nodes.

use cairn_tests::TwoMounts;

use super::request_counts::run_counting;

const READS: &str = r#"
data = os.urandom(2 << 20)
with mounted("-o", "layout=2+1") as path:
    write(f"{path}/file", data)

def requests(file, offsets, length):
    with counted(nodes) as counts:
        for offset in offsets:
            assert os.pread(file.fileno(), length, offset) == data[offset : offset + length]
    return counts["GetChunk"]

def count_requests():
    with mounted() as path, open(f"{path}/file", "rb") as file:
        # Without the kernel's read-ahead, the mount receives exactly these reads.
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        in_order = requests(file, range(0, len(data), 256 << 10), 256 << 10)
    with mounted() as path, open(f"{path}/file", "rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        return in_order, requests(file, [1 << 20, (1 << 20) + 16384], 4096)

# Each of the two data chunks gets the first read and one read-ahead. Two pages of a cell need one request.
# On an overloaded machine, late responses cause further requests.
seen = []
while (4, 1) not in seen:
    assert len(seen) < 10, seen
    seen.append(count_requests())
"#;

#[test]
fn cold_reads_need_few_requests() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, READS);
}
