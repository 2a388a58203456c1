"""rclone and restic keep a tree in a bucket."""

import os

from fixture import CERTIFICATE, HTTP, HTTPS, MIB, BucketTest, content, run

TREE = {"empty": 0, "one": 1, "a b/c+d&e.txt": 5000, "a b/é%2F<>": 300_000, "deep/er/large": 6 * MIB + 1}


def read_tree(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


class BackupPrograms(BucketTest):
    def setUp(self):
        super().setUp()
        self.source, self.copy = self.scratch / "source", self.scratch / "copy"
        for name, size in TREE.items():
            (self.source / name).parent.mkdir(parents=True, exist_ok=True)
            (self.source / name).write_bytes(content(size))

    def assert_same_tree(self, copy):
        expected, actual = read_tree(self.source), read_tree(copy)
        self.assertEqual(sorted(actual), sorted(expected))
        for name, data in expected.items():
            self.assert_bytes(actual[name], data)

    def test_rclone_sync_and_check(self):
        def rclone(*arguments):
            remote = ["--s3-provider=Other", "--s3-env-auth", f"--s3-endpoint={HTTP}", "--s3-upload-cutoff=5M"]
            run("rclone", "--config=", "--retries=1", "--low-level-retries=1", *remote, *arguments)

        remote = f":s3:{self.bucket}"
        rclone("sync", self.source, remote)
        self.assertEqual(self.keys(), sorted(TREE))
        rclone("check", self.source, remote)

        (self.source / "empty").unlink()
        (self.source / "one").write_bytes(b"changed")
        # rclone stores a new time by copying the object onto itself.
        os.utime(self.source / "a b/c+d&e.txt", (1e9, 1e9))
        rclone("sync", self.source, remote)
        rclone("check", self.source, remote)
        rclone("sync", remote, self.copy)
        self.assert_same_tree(self.copy)
        self.assertEqual((self.copy / "a b/c+d&e.txt").stat().st_mtime, 1e9)

    def test_restic_backup_check_and_restore(self):
        def restic(endpoint, *arguments):
            repository = f"s3:{endpoint}/{self.bucket}/repository"
            run("restic", "--no-cache", "--cacert", CERTIFICATE, "-r", repository, *arguments, RESTIC_PASSWORD="test")

        # Over HTTP, restic signs each chunk of a body.
        restic(HTTP, "init")
        restic(HTTP, "backup", self.source)
        restic(HTTPS, "check", "--read-data")
        restic(HTTPS, "restore", "latest", "--target", self.copy)
        self.assert_same_tree(self.copy / self.source.relative_to("/"))
