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

const SLICES: &str = r#"
import urllib.request

data = os.urandom(2 << 20)
with mounted("-o", "layout=2+1") as path, open(f"{path}/file", "wb") as file:
    file.write(data)
    # The file is larger than the cell cache.
    file.truncate(128 << 20)

def sent_bytes():
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    text = "".join(opener.open(f"http://{node}/metrics").read().decode() for node in nodes)
    return sum(map(int, re.findall(r"^cairn_node_read_bytes_total.* (\d+)$", text, re.M)))

def fetched_kib(file, offset):
    before = sent_bytes()
    assert os.pread(file.fileno(), 4096, offset) == data[offset : offset + 4096].ljust(4096, b"\0")
    return (sent_bytes() - before) >> 10

# A slice, then its whole cell, then the cached cell, then a hole. Late responses cause further requests.
seen = []
while [4, 64, 0, 0] not in seen:
    assert len(seen) < 10, seen
    with mounted() as path, open(f"{path}/file", "rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        seen.append([fetched_kib(file, kib << 10) for kib in (1032, 1048, 1064, 65536)])
"#;

#[test]
fn random_read_of_a_large_file_fetches_only_its_bytes() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, SLICES);
}
