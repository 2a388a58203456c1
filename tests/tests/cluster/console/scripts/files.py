"""Browsing, uploading, downloading, previewing, renaming, deleting and sharing."""

import base64
import os

from fixture import FLAT_MOUNT, S3_URL, ConsoleTest, fetch, s3, write_tree

# One pixel.
PNG = base64.b64decode("iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg==")


class Files(ConsoleTest):
    def test_browse_filter_preview_and_download(self) -> None:
        write_tree(self.mounted, {"docs/a.txt": b"", "notes.txt": "Grüße\n".encode(), "photo": PNG, "raw": b"\0\xff"})
        self.open("files")
        self.click(self.name)
        self.see_names("docs", "notes.txt", "photo", "raw")
        self.open("files", path=self.prefix, filter="z")
        self.see("No name starts with this")
        self.type("Start of a name", "no")
        self.see_names("notes.txt")
        self.click("notes.txt")
        self.see_all("pre", ["Grüße\n"])
        self.click("Download")
        file = self.downloaded()
        self.assertEqual((file.name, file.read_text()), ("notes.txt", "Grüße\n"))

        self.browser.command("/back")
        self.see_names("notes.txt")
        self.assertEqual(self.value("Start of a name"), "no")
        self.open("file", key=f"{self.prefix}photo")
        width = "return document.querySelector('main img')?.naturalWidth"
        self.assertEqual(self.until("the image loads", lambda: self.browser.script(width)), 1)
        self.open("file", key=f"{self.prefix}raw")
        self.see("No preview")

    def test_dropped_and_picked_files_are_stored(self) -> None:
        files = {"tree/one": b"1", "tree/deep/two": b"2", "empty-file": b""}
        write_tree(self.local, files | {"picked": b"3", "chosen/four": b"4"})
        (self.local / "tree/empty").mkdir()
        self.open("files", path=self.prefix)
        self.see("This directory does not exist")
        self.browser.drop(self.local / "tree", self.local / "empty-file")
        self.see_names("tree", "empty-file")
        self.see_mounted(files)
        self.until("the mount has the empty directory", (self.mounted / "tree/empty").is_dir)
        self.pick(self.local / "picked")
        self.see_names("tree", "empty-file", "picked")
        self.pick(self.local / "chosen")
        self.see_names("chosen", "tree", "empty-file", "picked")
        self.see_mounted(files | {"picked": b"3", "chosen/four": b"4"})

    def test_unreadable_name_fails_alone_and_is_named(self) -> None:
        write_tree(self.local, {"good/one": b"1", os.fsdecode(b"odd/caf\xe9"): b"2"})
        self.open("files", path=self.prefix)
        self.browser.drop(self.local / "odd", self.local / "good")
        self.see("The browser cannot read this")
        self.assertIn(f"{self.prefix}odd", self.texts("#uploads li")[-1])
        self.browser.script("document.querySelector('#uploads .tools button').click()")
        self.see_mounted({"good/one": b"1"})

    def test_upload_replaces_only_after_asking(self) -> None:
        write_tree(self.mounted, {"report": b"old"})
        write_tree(self.local, {"report": b"new"})
        self.open("files", path=self.prefix)
        self.browser.drop(self.local / "report")
        self.see("1 file exists already")
        self.click("Skip")
        self.see_mounted({"report": b"old"})
        self.browser.drop(self.local / "report")
        self.click("Replace")
        self.see_mounted({"report": b"new"})

    def test_create_rename_and_delete(self) -> None:
        write_tree(self.mounted, {"b/inner": b"1", "bc": b"2", "old": b"3", "x": b"4"})
        self.open("files", path=self.prefix)
        self.click("New directory")
        self.type("Name", "made")
        self.confirm("Create")
        self.see_names("b", "made", "bc", "old", "x")
        self.act_on("old", "Rename")
        self.type("New name", "bc")
        self.click("Rename")
        self.until("the dialog shows the refusal", lambda: "exists" in self.texts("dialog [role=alert]")[0])
        self.type("New name", "made/")
        self.confirm("Rename")
        self.see_names("b", "made", "bc", "x")
        self.act_on("made/", "Rename")
        self.type("New name", f"/{self.prefix}moved")
        self.confirm("Rename")
        self.see_names("b", "moved", "bc", "x")

        self.act_on("b/", "Delete")
        self.see("You can undo this for")
        self.confirm("Delete")
        self.see_names("moved", "bc", "x")
        self.see_mounted({"bc": b"2", "moved/old": b"3", "x": b"4"})
        self.click("Select moved/")
        self.click("Select x")
        self.click("Delete")
        self.confirm("Delete")
        self.see_mounted({"bc": b"2"})

    def test_deletion_spares_a_file_that_changed_after_it_was_shown(self) -> None:
        write_tree(self.mounted, {"file": b"shown"})
        self.open("files", path=self.prefix)
        self.act_on("file", "Delete")
        write_tree(self.mounted, {"file": b"later"})
        self.see("Delete this file?")
        self.click("Delete")
        self.until("the dialog shows the refusal", lambda: self.texts("dialog [role=alert]")[0])
        self.confirm("Cancel")
        self.see_mounted({"file": b"later"})

    def test_flat_keys_of_a_default_mount(self) -> None:
        first, second, renamed = (f"{self.name}-{suffix}" for suffix in "abc")
        write_tree(FLAT_MOUNT, {first: b"mounted"})
        self.open("files", filter=self.name)
        self.browser.drop(write_tree(self.local, {second: b"uploaded"}) / second)
        self.see_names(first, second)
        self.click(f"Actions for {first}")
        self.see_all(".menu button", ["Download", "Share", "Rename", "Move", "Copy", "Delete"])
        self.click("Download")
        self.assertEqual(self.downloaded().read_bytes(), b"mounted")
        self.act_on(second, "Rename")
        self.type("New name", renamed)
        self.confirm("Rename")
        self.see_names(first, renamed)
        self.act_on(first, "Delete")
        self.confirm("Delete")
        own = lambda: [name for name in os.listdir(FLAT_MOUNT) if name.startswith(self.name)]
        self.until("the mount has only the renamed file", lambda: own() == [renamed])
        self.assertEqual((FLAT_MOUNT / renamed).read_bytes(), b"uploaded")

    def test_shared_link_needs_no_sign_in(self) -> None:
        s3().create_bucket(Bucket=self.name)
        s3().put_object(Bucket=self.name, Key="100% é.txt", Body=b"shared")
        self.open("files", path=self.prefix)
        self.act_on("100% é.txt", "Share")
        self.choose("The link expires after", "1 hour")
        self.confirm("Create link")
        link = self.value("Link")
        self.confirm("Close")
        self.assertTrue(link.startswith(S3_URL) and "X-Amz-Expires=3600&" in link + "&", link)
        self.assertEqual(fetch(link), (200, b"shared"))
        self.assertEqual(fetch(link.partition("?")[0])[0], 403)
