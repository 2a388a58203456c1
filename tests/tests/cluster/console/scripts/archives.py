"""Downloads of directories and selections as a ZIP."""

import os
import struct
import zipfile
import zlib
from pathlib import Path

import inert
import transfers
from fixture import FULL, ConsoleTest, cairn, dev_status, read_tree, run, write_tree
from transfers import MIB, digest

# The full size needs ZIP64 for the size of this file, and for the offsets of the later ones.
LARGE_BYTES = 5 << 30 if FULL else 3 * MIB + 1
AWKWARD = [*inert.NAMES, "12:30", "back\\slash", "-rf", "..dots..", "e\u0301 é 🙂", "x" * 255]


def digests(root: Path) -> dict[str, str | None]:
    return {str(path.relative_to(root)): digest(path) if path.is_file() else None for path in root.rglob("*")}


def read_as_stream(archive: bytes) -> dict[str, bytes]:
    """Reads a small ZIP from its start, by the rules of Java's `ZipInputStream`."""
    members, rest = {}, archive
    while rest.startswith(b"PK\3\4"):
        flags, method, size, name_bytes, extra_bytes = struct.unpack_from("<6xHH8xI4xHH", rest)
        name, rest = rest[30 : 30 + name_bytes].decode(), rest[30 + name_bytes + extra_bytes :]
        if method == zipfile.ZIP_STORED:
            assert not flags & 8, f"{name} is stored, and its size follows it"
            members[name], rest = rest[:size], rest[size:]
            continue
        stream = zlib.decompressobj(-15)
        contents = members[name] = stream.decompress(rest)
        trailer = (b"PK\7\x08", zlib.crc32(contents), len(rest) - len(stream.unused_data), len(contents))
        assert struct.unpack_from("<4sIII", stream.unused_data) == trailer, name
        rest = stream.unused_data[16:]
    assert rest.startswith(b"PK\1\2")
    return {name: contents for name, contents in members.items() if not name.endswith("/")}


class Archives(ConsoleTest):
    bounded_memory = transfers.Transfers.bounded_memory

    def unpack(self, archive: Path) -> list[Path]:
        """Returns the results of `unzip` and of Python. Fails if either writes outside its directory."""
        outer = self.local / "outer"
        by_unzip, by_python = outer / "a/b/unzip", outer / "a/b/python"
        by_unzip.mkdir(parents=True)
        # Without this option, unzip drops control characters.
        run("unzip", "-q", "-^", archive, "-d", by_unzip)
        with zipfile.ZipFile(archive) as opened:
            opened.extractall(by_python)
        outside = [path for path in outer.rglob("*") if not {by_unzip, by_python} & {path, *path.parents}]
        self.assertCountEqual(outside, [outer / "a", outer / "a/b"])
        return [by_unzip, by_python]

    def test_directory_with_awkward_names_unpacks_equal(self) -> None:
        tree = write_tree(self.mounted / "tree ж", {f"{name}/{name}": name.encode() for name in AWKWARD} | {"none": b""})
        (tree / "empty").mkdir()
        with (tree / "large").open("wb") as file:
            for offset in [0, LARGE_BYTES // 2, LARGE_BYTES - MIB]:
                file.seek(offset)
                file.write(os.urandom(MIB))
        os.chmod(tree / "large", 0o4750)
        os.utime(tree / "large", (1e9 + 1, 1e9 + 1))
        [gateway] = [daemon["pid"] for daemon in dev_status()["daemons"] if daemon["name"] == "s3"]
        self.open("files", path=self.prefix)
        with self.bounded_memory(self.browser.driver.pid), self.bounded_memory(gateway):
            self.act_on("tree ж/", "Download")
            archive = self.downloaded()
        self.assertEqual(archive.name, "tree ж.zip")
        expected, roots = digests(self.mounted), self.unpack(archive)
        for root in roots:
            self.assertEqual(digests(root), expected)
        if not FULL:
            self.assertEqual(read_as_stream(archive.read_bytes()), read_tree(self.mounted))
        large = (roots[0] / "tree ж/large").stat()
        self.assertEqual((large.st_mode & 0o7777, large.st_mtime), (0o750, 1e9 + 1))

    def test_selection_is_downloaded_from_a_snapshot(self) -> None:
        write_tree(self.mounted, {"a": b"1", "b": b"unselected", "dir/c": b"2", "dir2/d": b"unselected", "e": b"3"})
        cairn("snapshot", "create", self.name)
        run("rm", "-r", self.mounted / "dir")
        write_tree(self.mounted, {"a": b"later"})
        self.open("files", path=self.prefix, at=f"snapshot:{self.name}")
        for name in ["a", "dir/", "e"]:
            self.click(f"Select {name}")
        self.click("Download")
        archive = self.downloaded()
        self.assertEqual(archive.name, f"{self.name}.zip")
        for root in self.unpack(archive):
            self.assertEqual(read_tree(root), {"a": b"1", "dir/c": b"2", "e": b"3"})

    def test_names_and_links_cannot_lead_outside(self) -> None:
        self.mounted.mkdir()
        (self.mounted / "link").symlink_to("../..")
        (self.mounted / "plain").symlink_to("elsewhere")
        source = write_tree(self.local, {"source": b"1"}) / "source"
        for name in ["../../up", "/rooted", "..\\..\\windows", "link/through"]:
            cairn("put", source, self.prefix + name)
        self.open("files", path=self.prefix)
        self.click("Actions for this directory")
        self.click("Download")
        self.see("The ZIP has other names for 4 items")
        by_unzip, _ = self.unpack(self.downloaded())
        names = ["%2E%2E/%2E%2E/up", "%2F/rooted", "%2E%2E%5C%2E%2E%5Cwindows", "link/through"]
        for name in names:
            self.assertEqual((by_unzip / self.name / name).read_bytes(), b"1")
        self.assertEqual([os.readlink(by_unzip / self.name / name) for name in ["link (2)", "plain"]], ["../..", "elsewhere"])
