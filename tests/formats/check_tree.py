"""Usage: check_tree.py MOUNT TREE_FILE COLUMNS

Compares a mount with directories with the first COLUMNS columns of a `.tree` file: path, mode, size, owner, group, the
link's target or the SHA-256 of the bytes outside holes, the ranges of those bytes, extended attributes in hexadecimal,
mtime, inode number, ctime. The last three are empty for a directory that had not stored them. `.s3/` and `user.s3.*`
are left out.
"""

import errno
import hashlib
import os
import stat
import sys
from pathlib import Path

MTIME_COLUMN = 8


def describe_data(path):
    digest, ranges, end = hashlib.sha256(), [], 0
    with open(path, "rb", buffering=0) as file:
        while True:
            try:
                start = file.seek(end, os.SEEK_DATA)
            except OSError as error:
                if error.errno != errno.ENXIO:
                    raise
                return digest.hexdigest(), " ".join(ranges)
            end = file.seek(start, os.SEEK_HOLE)
            digest.update(os.pread(file.fileno(), end - start, start))
            ranges.append(f"{start}-{end}")


def describe(path):
    status = path.lstat()
    size, data = status.st_size, ("", "")
    if stat.S_ISLNK(status.st_mode):
        data = os.readlink(path), ""
    elif stat.S_ISDIR(status.st_mode):
        size = ""
    elif stat.S_ISREG(status.st_mode):
        data = describe_data(path)
    names = sorted(name for name in os.listxattr(path, follow_symlinks=False) if not name.startswith("user.s3."))
    attributes = " ".join(f"{name}={os.getxattr(path, name).hex()}" for name in names)
    columns = [path, stat.filemode(status.st_mode), size, status.st_uid, status.st_gid, *data, attributes]
    return [str(column) for column in [*columns, status.st_mtime_ns, status.st_ino, status.st_ctime_ns]]


def main(mount, tree_file, columns):
    recorded = [line.split("|") for line in Path(tree_file).read_text().splitlines()]
    os.chdir(mount)
    paths = {str(path) for path in Path().rglob("*") if path.parts[0] != ".s3"}
    faults = [f"missing or unexpected: {path}" for path in paths ^ {line[0] for line in recorded}]
    for expected in (line for line in recorded if line[0] in paths):
        compared = int(columns) if expected[MTIME_COLUMN] else MTIME_COLUMN
        if (seen := describe(Path(expected[0])))[:compared] != expected[:compared]:
            faults.append(f"expected {'|'.join(expected)}\nseen     {'|'.join(seen)}")
    sys.exit("\n".join(faults) or None)


if __name__ == "__main__":
    main(*sys.argv[1:])
