"""The types and owners of uploaded files, and transfers that are interrupted."""

import os
import stat

from fixture import ConsoleTest, cairn, s3, write_tree
from proxy import Request
from transfers import MIB, SEVERAL_PARTS_MIB, digest, has_unfinished_uploads, is_second_part, write_random

# More than the console would need to give up on a fixed number of attempts.
FAILED_ATTEMPTS = 5


def is_first_part(request: Request) -> bool:
    return request.method == "PUT" and request.path.endswith("part=1")


class Uploads(ConsoleTest):
    def test_upload_has_a_content_type_and_keeps_that_of_the_replaced_file(self) -> None:
        s3().create_bucket(Bucket=self.name)
        headers = {"ContentType": "text/html; charset=utf-8", "CacheControl": "max-age=60"}
        stale = {"ContentEncoding": "gzip", "Metadata": {"md5": "1"}}
        s3().put_object(Bucket=self.name, Key="index.html", Body=b"old", Tagging="a=b", **headers, **stale)
        files = {"index.html": b"<p>new", "style.css": b"p {}", "plain": b"1"}
        self.open("files", path=self.prefix)
        self.browser.drop(*(write_tree(self.local, files) / name for name in files))
        self.see("Uploaded 2 of 3 files")
        self.click("Replace")
        self.see_mounted(files)
        page = s3().get_object(Bucket=self.name, Key="index.html", ChecksumMode="ENABLED")
        self.assertEqual(page["Body"].read(), b"<p>new")
        self.assertEqual({name: page[name] for name in headers}, headers)
        self.assertEqual((page.get("ContentEncoding"), page["Metadata"], page["TagCount"]), (None, {}, 1))
        types = [s3().head_object(Bucket=self.name, Key=name)["ContentType"] for name in ["style.css", "plain"]]
        self.assertEqual(types, ["text/css", "binary/octet-stream"])
        self.see("Uploaded 1 file")
        self.click("Undo", context="Uploaded")
        self.click("Undo this change")
        self.see_mounted({"index.html": b"old"})

    def test_upload_follows_the_owner_and_the_setgid_bit_of_its_directory(self) -> None:
        owner = (1234, 5678) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
        write_tree(self.local, {"tree/file": b"1"})
        for name, mode, expected in [("home", 0o750, [0o755, 0o644]), ("team", 0o2775, [0o2775, 0o664])]:
            directory = self.mounted / name
            directory.mkdir(parents=True)
            os.chown(directory, *owner)
            directory.chmod(mode)
            self.open("files", path=f"{self.prefix}{name}/")
            self.browser.drop(self.local / "tree")
            self.until("the mount has the file", (directory / "tree/file").exists)
            found = [(directory / path).stat() for path in ["tree", "tree/file"]]
            self.assertEqual([stat.S_IMODE(it.st_mode) for it in found], expected)
            self.assertEqual([(it.st_uid, it.st_gid) for it in found], [owner] * 2)
            self.see_names("tree")

    def test_upload_continues_after_an_outage_within_its_quota(self) -> None:
        source, failures = write_random(self.local / "large", SEVERAL_PARTS_MIB), [502] * FAILED_ATTEMPTS
        cairn("quota", "set", self.prefix, "--bytes", f"{SEVERAL_PARTS_MIB + 1}MiB")
        self.proxy.disturb = lambda request: failures.pop() if failures and is_second_part(request) else None
        losses = [True]
        self.proxy.loses_response = lambda request: "complete" in request.path and bool(losses) and losses.pop()
        self.open("files", path=self.prefix)
        self.browser.drop(source)
        self.see("Paused, and continues by itself")
        self.see("Uploaded 1 file")
        self.assertEqual(digest(self.mounted / "large"), digest(source))
        self.assertEqual((sum(map(is_first_part, self.proxy.requests)), losses), (1, []))

    def test_failed_upload_resumes_or_is_removed(self) -> None:
        source = write_random(self.local / "large", SEVERAL_PARTS_MIB)
        self.proxy.disturb = lambda request: 413 if is_second_part(request) else None
        self.open("files", path=self.prefix)
        self.browser.drop(source)
        self.see("1 upload failed")
        self.assertTrue(has_unfinished_uploads())
        self.click("Dismiss")
        self.until("the parts are removed", lambda: not has_unfinished_uploads())
        self.browser.drop(source)
        self.see("1 upload failed")
        self.proxy.reset()
        self.click("Try again")
        self.see_names("large")
        self.assertEqual(digest(self.mounted / "large"), digest(source))
        self.assertFalse(any(map(is_first_part, self.proxy.requests)))

    def test_abandoned_parts_are_shown_and_removed(self) -> None:
        s3().create_bucket(Bucket=self.name)
        cairn("quota", "set", self.prefix, "--bytes", "3MiB")
        for key, size in [("mine/left", 2 * MIB), ("other", 1)]:
            upload = {"Bucket": self.name, "Key": key}
            upload["UploadId"] = s3().create_multipart_upload(**upload)["UploadId"]
            s3().upload_part(**upload, PartNumber=1, Body=bytes(size))
        self.addCleanup(s3().abort_multipart_upload, **upload)
        self.sign_in_with_new_key("--all", f"{self.prefix}mine/")
        self.open("files", path=f"{self.prefix}mine/")
        self.browser.drop(write_random(self.local / "new", 2))
        self.click("Unfinished uploads")
        self.see_names(f"{self.prefix}mine/left")
        self.assertEqual(self.texts("td.size"), ["2.0 MiB"])
        self.act_on(f"{self.prefix}mine/left", "Remove")
        self.confirm("Remove")
        self.see("No unfinished uploads")
        self.assertEqual([it["Key"] for it in s3().list_multipart_uploads(Bucket=self.name)["Uploads"]], ["other"])
        self.click("Try again")
        self.until("the mount has the upload", (self.mounted / "mine/new").exists)

    def test_download_resumes_after_a_broken_connection(self) -> None:
        self.mounted.mkdir()
        source = write_random(self.mounted / "film", 8)
        self.open("file", key=f"{self.prefix}film")
        self.proxy.download_cuts = [3 * MIB]
        self.click("Download")
        self.assertEqual(digest(self.downloaded()), digest(source))
        self.assertEqual(self.proxy.resumed_downloads, 1)
