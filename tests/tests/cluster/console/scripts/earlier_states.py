"""Browsing the past, restoring versions, and undoing changes."""

import fcntl
import getpass
import json
import os
import time
from datetime import datetime, timedelta, timezone

from fixture import ConsoleTest, cairn, run, s3, write_tree


class EarlierStates(ConsoleTest):
    def test_moment_and_snapshot_show_the_former_files(self) -> None:
        write_tree(self.mounted, {"sub/gone": b"1", "kept": b"2"})
        cairn("snapshot", "create", self.name)
        # The field has whole seconds.
        moment = int(time.time()) + 1
        self.until("the moment has passed", lambda: time.time() > moment + 0.1)
        run("rm", "-r", self.mounted / "sub")
        write_tree(self.mounted, {"new": b"3"})

        self.open("files", path=self.prefix)
        self.see_names("kept", "new")
        self.click("Go back in time")
        local_time = datetime.fromtimestamp(moment).isoformat()
        self.browser.script("arguments[0].value = arguments[1]", self.control("Moment"), local_time)
        self.confirm("Show this moment")
        self.see_names("sub", "kept")
        self.click("Return to now")
        self.see_names("kept", "new")

        self.click("Go back in time")
        link = "return [...document.querySelectorAll('dialog a')].find(link => link.text.startsWith(arguments[0]))"
        self.browser.on(self.until("the snapshot is listed", lambda: self.browser.script(link, self.name)), "click")
        self.see(f"This is the snapshot {self.name}")
        self.click("sub")
        self.act_on("gone", "Restore")
        self.confirm("Restore")
        self.see_mounted({"sub/gone": b"1", "kept": b"2", "new": b"3"})

    def test_thinned_state_is_marked_and_needs_consent(self) -> None:
        points = []
        for contents in [b"oldest", b"second", b"third"]:
            write_tree(self.mounted, {"dir/busy": contents, "dir/quiet": contents})
            run("sync", self.mounted)
            points.append(json.loads(cairn("changes", self.prefix, "--limit", "1", "--json"))["after"])
        for _ in range(1005):
            (self.mounted / "dir/busy").write_bytes(b"later")

        # A version that was current at a full minute stays.
        def thinned() -> list[str]:
            listing = 'exec "$TEST_CAIRN" ls "$0" --inexact --at "$1" 2>&1'
            return [point for point in points if "thinned" in run("sh", "-c", listing, self.prefix, point)]

        at = self.until("a version is thinned out", thinned)[0]
        self.open("files", path=f"{self.prefix}dir/", at=at)
        self.see("some entries may be older or missing")
        self.open("file", key=f"{self.prefix}dir/busy", at=at)
        self.see("no longer known")
        self.open("files", path=self.prefix, at=at)
        self.act_on("dir/", "Download")
        self.see("no longer known")
        self.confirm("Download anyway")
        self.downloaded()

        for action, refusal in [("Copy", "no longer known"), ("Restore", "Accept older or missing files, or")]:
            self.act_on("dir/", action)
            if action == "Restore":
                self.see("to replace")
            self.browser.on(self.control(action, "dialog button"), "click")
            self.see(refusal)
            self.assertEqual((self.mounted / "dir/busy").read_bytes(), b"later")
            self.browser.on(self.control("Accept files that are older or missing"), "click")
            self.confirm(action)
        self.until("both are done", lambda: (self.mounted / "dir/busy").read_bytes() != b"later")
        self.assertEqual((self.mounted / "dir copy/busy").read_bytes(), (self.mounted / "dir/busy").read_bytes())

    def test_file_shows_versions_and_locks_and_is_restored(self) -> None:
        write_tree(self.mounted, {"file": b"first"})
        write_tree(self.mounted, {"file": b"second one"})
        with (self.mounted / "file").open() as locked:
            fcntl.flock(locked, fcntl.LOCK_EX)
            self.open("file", key=f"{self.prefix}file")
            self.see("exclusive")
        self.click("View", context="5 B")
        self.see_all("pre", ["first"])
        self.click("Restore", context="5 B")
        self.confirm("Restore")
        self.see_mounted({"file": b"first"})

    def test_object_version_shows_its_lock_and_is_restored(self) -> None:
        s3().create_bucket(Bucket=self.name, ObjectLockEnabledForBucket=True)
        lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": datetime.now(timezone.utc) + timedelta(1)}
        s3().put_object(Bucket=self.name, Key="file", Body=b"locked", **lock)
        s3().delete_object(Bucket=self.name, Key="file")
        self.see_mounted({})
        self.open("file", key=f"{self.prefix}file")
        self.see("This file does not exist")
        self.see("delete marker")
        self.click("Restore", context="governance lock")
        self.confirm("Restore")
        self.see_mounted({"file": b"locked"})

    def test_command_on_a_mount_is_previewed_and_undone(self) -> None:
        write_tree(self.mounted, {"src/a": b"1", "src/b": b"2", "other": b"3"})
        run("rm", "-r", self.mounted / "src")
        write_tree(self.mounted, {"src/b": b"later"})
        self.open("changes", path=self.prefix)
        self.see_all("td .who", [f"{getpass.getuser()} rm"])
        self.click("View before")
        self.see("This is the state just before")
        self.see_names("a", "b")
        self.browser.command("/back")
        self.click("Undo")
        self.see("was created again later")
        self.assertIn(f"restore{self.prefix}src/a", self.texts("tbody tr"))
        self.see_mounted({"src/b": b"later", "other": b"3"})
        self.click("Undo this change")
        self.see_mounted({"src/a": b"1", "src/b": b"later", "other": b"3"})

    def test_own_deletion_is_one_change_and_its_undo_can_be_reversed(self) -> None:
        files = {"a": b"1", "dir/b": b"2"}
        write_tree(self.mounted, files)
        self.open("files", path=self.prefix)
        self.click("Select this page")
        self.click("Delete")
        self.confirm("Delete")
        self.see_mounted({})
        self.click("Undo", context="Deleted")
        self.click("Undo this change")
        self.see_names("dir", "a")
        self.see_mounted(files)
        self.click("Reverse the undo")
        self.click("Undo this change")
        self.see_mounted({})

    def test_offer_undoes_its_own_action_and_not_a_later_one(self) -> None:
        write_tree(self.mounted, {"a": b"1", "b": b"2"})
        self.open("files", path=self.prefix)
        self.act_on("a", "Delete")
        self.confirm("Delete")
        self.see_names("b")
        # The same access key deletes another file in a second tab.
        script = """const [key, done] = arguments;
            import("./api.js").then(async ({call}) =>
              done(await call("POST", "delete", {key, blob: (await call("GET", "file", {key})).blob})));"""
        self.browser.command("/execute/async", {"script": script, "args": [f"{self.prefix}b"]})
        self.click("Undo", context="Deleted")
        self.click("Undo this change")
        self.see_mounted({"a": b"1"})

    def test_history_dates_a_version_by_its_change(self) -> None:
        os.utime(write_tree(self.local, {"file": b"1"}) / "file", (1e9, 1e9))
        self.open("files", path=self.prefix)
        self.browser.drop(self.local / "file")
        self.click("file")
        self.see("written by")
        self.assertIn("2001", self.texts(".lead")[0])
        self.assertNotIn("2001", self.texts("aside")[0])
