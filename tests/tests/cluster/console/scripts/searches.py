"""Searching below a directory, acting on the results, and the sizes of directories."""

import sys

from archives import read_as_stream
from fixture import PHONE, ConsoleTest, cairn, run, s3, write_tree
from navigation import OVERFLOW

INVOICE = "2025 Invoice dentist.pdf"
# One command, whose deletions are spread over more than a second.
SLOW_REMOVAL = """import os, sys, time
for name in os.listdir(sys.argv[1]):
    os.unlink(os.path.join(sys.argv[1], name))
    time.sleep(0.1)
os.rmdir(sys.argv[1])"""


class Searches(ConsoleTest):
    def see_results(self, *names: str) -> None:
        self.see(f"{len(names)} result{'s' * (len(names) > 1)}.")
        self.see_all(".found td.name > a", list(names))

    def test_accents_match_in_both_unicode_forms(self) -> None:
        names = ["1 \u00c4rztin", "2 A\u0308rztin"]
        write_tree(self.mounted, {name: b"" for name in [*names, "3 Arztin"]})
        for text in ["\u00e4rzt", "a\u0308rzt"]:
            self.open("files", path=self.prefix, search=text)
            self.see_results(*names)

    def test_part_of_a_name_is_found_now_deleted_and_earlier(self) -> None:
        files = {f"in/bills/{INVOICE}": b"1", "in/Dentists/other": b"2", "in/old dentist": b"3", "dentist": b"outside"}
        write_tree(self.mounted, files)
        cairn("snapshot", "create", self.name)
        run("rm", self.mounted / "in/old dentist")
        self.open("files", path=f"{self.prefix}in/")
        self.type("Search", "DENTIST")
        self.see_results("Dentists", INVOICE)
        self.click(INVOICE)
        self.see_all("pre", ["1"])
        self.browser.command("/back")
        self.click("Include deleted files")
        self.see_results("Dentists", INVOICE, "old dentist deleted")
        self.browser.resize(*PHONE)
        self.assertEqual(self.browser.script(OVERFLOW), 0)
        self.click("old dentist deleted")
        self.click("Restore")
        self.confirm("Restore")
        self.see_mounted(files)

        run("rm", "-r", self.mounted / "in/bills")
        self.open("files", path=self.prefix, at=f"snapshot:{self.name}", search="invoice")
        self.see_results(INVOICE)
        self.type("Search", "nothing")
        self.see("No name contains this")
        self.type("Search", "")
        self.see_names("in", "dentist")

    def test_results_are_sorted_and_selected(self) -> None:
        files = {"a/z.jpg": b"1", "b/deep/y.jpg": b"333", "x.jpg": b"22", "b/other": b"4", "c.jpg/in.jpg": b""}
        write_tree(self.mounted, files)
        self.open("files", path=self.prefix, search="jpg")
        self.see_results("c.jpg", "in.jpg", "x.jpg", "y.jpg", "z.jpg")
        self.click("Select this page")
        self.click("Select x.jpg")
        self.click("Size")
        self.see_results("c.jpg", "y.jpg", "x.jpg", "z.jpg", "in.jpg")
        self.see("4 items selected")
        self.click("Download")
        chosen = {name: files[name] for name in ["a/z.jpg", "b/deep/y.jpg", "c.jpg/in.jpg"]}
        self.assertEqual(read_as_stream(self.downloaded().read_bytes()), chosen)
        self.click("Delete")
        self.see_all("dialog li bdi", ["c.jpg/", "b/deep/y.jpg", "a/z.jpg"])
        self.confirm("Delete")
        self.see_results("x.jpg")
        self.see_mounted({"x.jpg": b"22", "b/other": b"4"})

        self.click("Include deleted files")
        self.see("5 results.")
        self.click("Select this page")
        self.see("No action applies")
        self.click("Select x.jpg")
        self.click("Restore")
        self.see_all("dialog .badge", ["4 items to bring back"])
        self.confirm("Restore")
        self.see_mounted(files)

        self.see_results("c.jpg", "y.jpg", "x.jpg", "z.jpg", "in.jpg")
        for name in ["x.jpg", "y.jpg", "z.jpg"]:
            self.click(f"Select {name}")
        self.click("Move")
        self.confirm("Move")
        self.see_mounted({"z.jpg": b"1", "y.jpg": b"333", "x.jpg": b"22", "b/other": b"4", "c.jpg/in.jpg": b""})

    def test_deleted_directory_returns_whole(self) -> None:
        files = {f"wedding/{number}": b"1" for number in range(20)}
        write_tree(self.mounted, {"wedding/draft": b"2"})
        cairn("rm", f"{self.prefix}wedding/draft")
        write_tree(self.mounted, files)
        for with_others in [False, True]:
            run(sys.executable, "-c", SLOW_REMOVAL, self.mounted / "wedding")
            run("sync", self.mounted)
            self.open("files", path=self.prefix, search="wedding", deleted="true")
            self.click("wedding deleted")
            self.see_names(*map(str, range(20)))
            self.click("Actions for this directory")
            self.click("Restore")
            self.see_all("dialog .badge", ["21 items to bring back"])
            self.see("This state is missing 1 item that the directory had at other times")
            if with_others:
                self.click("Also bring back these, in their last versions")
            self.confirm("Restore")
            self.see("Restored wedding/" + ("." if with_others else ", without 1 item deleted at other times."))
            self.see_mounted(files | ({"wedding/draft": b"2"} if with_others else {}))

    def test_search_pauses_and_survives_a_failed_request(self) -> None:
        write_tree(self.mounted, {f"{number:03}.jpg": b"" for number in range(210)})
        self.open("files", path=self.prefix, search=".JPG")
        self.see("The first 200 results")
        self.proxy.disturb = lambda _: 502
        self.click("Find more")
        self.see("The search is incomplete")
        self.proxy.reset()
        self.click("Try again")
        self.see_results(*(f"{number:03}.jpg" for number in range(210)))

    def test_deleted_version_is_found_once_and_without_the_history(self) -> None:
        s3().create_bucket(Bucket=self.name)
        s3().put_bucket_versioning(Bucket=self.name, VersioningConfiguration={"Status": "Enabled"})
        s3().put_object(Bucket=self.name, Key="unmarked/file", Body=b"1")
        self.open("files", path=self.prefix, search="marked")
        self.see_results("unmarked")
        s3().delete_object(Bucket=self.name, Key="unmarked/file")
        self.addCleanup(cairn, "settings", "set", "--history", "1d")
        for history in ["1d", "off"]:
            cairn("settings", "set", "--history", history, "--yes")
            self.open("files", path=self.prefix, search="file", deleted="true")
            self.see_results("file deleted")

    def test_size_is_computed_on_request(self) -> None:
        write_tree(self.mounted, {"dir/a": b"123", "dir/sub/b": b"45", "dir2": b"6"})
        cairn("snapshot", "create", self.name)
        write_tree(self.mounted, {"dir/c": b"7"})
        self.open("files", path=self.prefix)
        self.act_on("dir/", "Show size")
        self.see_all("td.size", ["6 B in 3 files", "1 B"])
        self.open("files", path=self.prefix, at=f"snapshot:{self.name}")
        self.click("Actions for this directory")
        self.click("Show size")
        self.see_all(".total", ["6 B in 3 files"])
