"""Moving and restoring several entries, the order of a directory, stepping through it, and the list of versions."""

import os

from fixture import PHONE, ConsoleTest, cairn, run, s3, write_tree
from navigation import OVERFLOW

LEFT, RIGHT = "\ue012", "\ue014"


class Selections(ConsoleTest):
    def select(self, *names: str) -> None:
        for name in names:
            self.click(f"Select {name}")

    def undo(self, report: str, files: dict[str, bytes]) -> None:
        self.click("Undo", context=report)
        self.click("Undo this change")
        self.see("The change is undone")
        self.see_mounted(files)

    def test_move_is_one_change(self) -> None:
        files = {"a": b"1", "dir/b": b"2", "stays": b"3", "to/inner/c": b"4"}
        write_tree(self.mounted, files)
        self.open("files", path=self.prefix)
        self.select("a", "dir/")
        self.click("Move")
        self.see_all("dialog .choices button", ["Parent directory", "to"])
        self.click("Move")
        self.see("This is the present directory")
        self.click("to")
        self.click("inner")
        self.confirm("Move")
        self.see_mounted({"to/inner/a": b"1", "to/inner/dir/b": b"2", "stays": b"3", "to/inner/c": b"4"})
        self.undo("Moved 2 items", files)

    def test_partial_move_reports_both_parts(self) -> None:
        files = {"from/a": b"1", "from/b": b"2", "from/c": b"3", "to/b": b"taken"}
        write_tree(self.mounted, files)
        self.open("files", path=f"{self.prefix}from/")
        self.click("Select this page")
        self.click("Move")
        self.type("Destination", f"/{self.prefix}to")
        self.click("Move")
        self.see("2 of 3 items moved")
        self.assertRegex(self.texts("dialog [role=status] li")[0], "^b: .*exists")
        self.confirm("Cancel")
        self.see_mounted({"to/a": b"1", "from/b": b"2", "to/c": b"3", "to/b": b"taken"})
        self.undo("1 item was not moved", files)

    def test_copy_is_one_change_and_replaces_nothing(self) -> None:
        files = {"a.txt": b"1", "dir/sub/b": b"2"}
        write_tree(self.mounted, files)
        for destination, copies in [
            (f"/{self.prefix}new/deep", {"new/deep/a.txt": b"1", "new/deep/dir/sub/b": b"2"}),
            (f"/{self.prefix}", {"a copy.txt": b"1", "dir copy/sub/b": b"2"}),
        ]:
            self.open("files", path=self.prefix)
            self.select("a.txt", "dir/")
            self.click("Copy")
            self.type("Destination", destination)
            self.confirm("Copy")
            self.see_mounted(files | copies)
            self.undo("Copied 2 items", files)
            self.see_names("dir", "a.txt")
        write_tree(self.mounted, {"dir/a.txt": b"other"})
        self.act_on("a.txt", "Copy")
        self.click("dir")
        self.click("Copy")
        self.see("exists in the destination")
        self.confirm("Cancel")
        self.see_mounted(files | {"dir/a.txt": b"other"})

    def test_directory_is_copied_from_a_snapshot(self) -> None:
        write_tree(self.mounted, {"dir/a": b"1"})
        cairn("snapshot", "create", self.name)
        write_tree(self.mounted, {"dir/a": b"later"})
        self.open("files", path=self.prefix, at=f"snapshot:{self.name}")
        self.act_on("dir/", "Copy")
        self.confirm("Copy")
        self.see(f"Copied dir/ to /{self.prefix}dir copy/.")
        self.see_mounted({"dir/a": b"later", "dir copy/a": b"1"})

    def test_restore_is_previewed_and_is_one_change(self) -> None:
        write_tree(self.mounted, {"dir/changed": b"1", "dir/sub/gone": b"2", "file": b"3", "other": b"4", "same": b"5"})
        cairn("snapshot", "create", self.name)
        run("rm", "-r", self.mounted / "dir/sub", self.mounted / "file", self.mounted / "other")
        later = {"dir/changed": b"later", "dir/new": b"6", "same": b"5"}
        write_tree(self.mounted, {name: later[name] for name in ["dir/changed", "dir/new"]})
        self.open("files", path=self.prefix, at=f"snapshot:{self.name}")
        self.select("dir/", "file", "same")
        self.click("Restore")
        self.see_all("dialog .badge", ["1 item to delete", "1 item to replace", "3 items to bring back"])

        # A file that the preview has not shown must survive.
        write_tree(self.mounted, {"dir/unseen": b"7"})
        self.click("Restore")
        self.see("changed since the preview")
        self.see_all("dialog .badge", ["2 items to delete", "1 item to replace", "2 items to bring back"])
        self.see_mounted(later | {"dir/unseen": b"7", "file": b"3"})
        self.confirm("Restore")
        self.see_mounted({"dir/changed": b"1", "dir/sub/gone": b"2", "file": b"3", "same": b"5"})
        self.undo("Restored 2 items", later | {"dir/unseen": b"7"})

    def test_preview_names_each_deletion_and_a_directory_that_opens(self) -> None:
        write_tree(self.mounted, {"dir/private/kept": b"1"})
        run("sync", self.mounted)
        cairn("snapshot", "create", self.name)
        write_tree(self.mounted, {f"dir/{number}": b"2" for number in range(10)})
        (self.mounted / "dir/private").chmod(0o700)
        run("sync", self.mounted)
        self.open("files", path=self.prefix, at=f"snapshot:{self.name}")
        self.act_on("dir/", "Restore")
        self.see_all("dialog .badge", ["10 items to delete", "1 item to give the former owner or mode"])
        self.assertEqual(self.texts("dialog li"), [*(f"dir/{number}" for number in range(10)), "dir/private/"])
        self.confirm("Cancel")

    def test_shown_directory_gets_only_its_missing_files_back(self) -> None:
        write_tree(self.mounted, {"dir/changed": b"1", "dir/gone": b"2"})
        run("rm", self.mounted / "dir/gone")
        later = {"dir/changed": b"later", "dir/new": b"3"}
        write_tree(self.mounted, later)
        self.open("changes", path=self.prefix)
        self.click("View before", context="rm")
        self.see_names("changed", "gone")
        self.click("Actions for this directory")
        self.click("Restore")
        self.click("Only bring back what is missing, and keep all present files")
        self.see_all("dialog li", ["dir/gone"])
        self.confirm("Restore")
        self.see_mounted(later | {"dir/gone": b"2"})
        self.undo("Restored dir/", later)

    def test_sorted_files_are_stepped_through(self) -> None:
        files = {"IMG_10": b"ten", "IMG_2": b"two, longer", "img_3": b"three"}
        write_tree(self.mounted, files | {"z/inner": b""})
        for seconds, name in enumerate(["IMG_2", "IMG_10", "img_3"]):
            os.utime(self.mounted / name, (seconds, seconds))
        self.open("files", path=self.prefix)
        self.see_names("z", "IMG_2", "img_3", "IMG_10")
        for heading, names in [
            ("Name", ["IMG_10", "img_3", "IMG_2"]),
            ("Modified", ["img_3", "IMG_10", "IMG_2"]),
            ("Size", ["IMG_2", "img_3", "IMG_10"]),
            ("Size", ["IMG_10", "img_3", "IMG_2"]),
        ]:
            self.click(heading)
            self.see_names("z", *names)
        self.click("IMG_10")
        for key, number, text in [("", 1, "ten"), (LEFT + RIGHT, 2, "three"), (RIGHT, 3, "two, longer"), (LEFT, 2, "three")]:
            self.browser.press(key)
            self.see_all(".stepper span, pre", [f"{number} of 3", text])
        self.click("Rename")
        self.control("New name")
        self.browser.press(LEFT)
        self.confirm("Cancel")
        self.click("Next file")
        self.see_all("pre", ["two, longer"])
        self.browser.command("/back")
        self.see_names("z", "IMG_10", "img_3", "IMG_2")

    def test_page_in_key_order_says_so_and_is_stepped_through(self) -> None:
        write_tree(self.mounted, {name: name.encode() for name in ["1", "10", "2"]})
        self.open("files", path=self.prefix, after=f"{self.prefix}1")
        self.see("Above 5,000 entries")
        self.see_names("10", "2")
        self.assertEqual(self.texts("th a"), [])
        self.click("2")
        for name in ["10", "1"]:
            self.click("Previous file")
            self.see_all("pre", [name])

    def test_version_that_the_bucket_and_the_history_keep_is_listed_once(self) -> None:
        s3().create_bucket(Bucket=self.name)
        s3().put_bucket_versioning(Bucket=self.name, VersioningConfiguration={"Status": "Enabled"})
        first = s3().put_object(Bucket=self.name, Key="file", Body=b"1")["VersionId"]
        s3().delete_object(Bucket=self.name, Key="file")
        s3().put_object(Bucket=self.name, Key="file", Body=b"22")
        self.open("file", key=f"{self.prefix}file")
        self.see_all("aside .pair > small", ["2 B", "delete marker", "1 B"])
        self.assertEqual(self.texts("aside h2"), ["Versions"])
        self.assertRegex(self.texts("aside li")[2], f"written by.*{first}")
        self.click("Restore", context=first)
        self.confirm("Restore")
        self.see_mounted({"file": b"1"})

    def test_report_does_not_cover_the_actions_of_a_selection(self) -> None:
        write_tree(self.mounted, {str(number): b"" for number in range(20)})
        self.browser.resize(*PHONE)
        self.open("files", path=self.prefix)
        self.act_on("0", "Delete")
        self.confirm("Delete")
        self.see_names(*map(str, range(1, 20)))
        self.select("1")
        script = """const button = document.querySelector(".selection button"), box = button.getBoundingClientRect();
            return button.contains(document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2))"""
        self.assertTrue(self.browser.script(script))

    def test_selection_fits_a_phone(self) -> None:
        write_tree(self.mounted, {"unbroken" * 20 + "/file": b"1", "file": b"2"})
        self.browser.resize(*PHONE)
        self.open("files", path=self.prefix)
        self.click("Modified")
        self.click("Select this page")
        self.assertEqual(self.browser.script(OVERFLOW), 0)
