"""Moves and copies that stop halfway, lose their response, or compete for a name."""

from fixture import ConsoleTest, cairn, read_tree, write_tree

RACES = 10
COPY_ALL = """const [sources, to, done] = arguments;
    import("./api.js").then(({call}) => Promise.all(sources.map(from =>
      call("POST", "copy", {from, to}).then(() => "copied", error => error.message)))).then(done)"""


class Interruptions(ConsoleTest):
    def start(self, action: str, row: str, destination: str) -> None:
        self.open("files", path=self.prefix)
        self.act_on(row, action)
        self.type("Destination", f"/{self.prefix}{destination}")
        self.click(action)

    def test_one_of_several_copies_gets_the_name(self) -> None:
        numbers = range(6)
        write_tree(self.mounted, {f"{number}/file": b"%d" % number for number in numbers})
        for race in range(RACES):
            for source, target in [("file", f"file-{race}/file"), ("", f"directory-{race}/")]:
                arguments = [[f"{self.prefix}{number}/{source}" for number in numbers], self.prefix + target]
                outcomes = self.browser.command("/execute/async", {"script": COPY_ALL, "args": arguments})
                self.assertEqual(outcomes.count("copied"), 1, outcomes)
                self.assertEqual(sum("exists in the destination" in text for text in outcomes), 5, outcomes)
                copy = {"file": b"%d" % outcomes.index("copied")}
                self.until("the mount has that copy", lambda: read_tree(self.mounted / target.split("/")[0]) == copy)

    def test_copy_that_a_quota_stops_is_called_incomplete(self) -> None:
        files = {f"dir/{number}": b"1" for number in range(5)}
        write_tree(self.mounted, files)
        cairn("quota", "set", f"{self.prefix}to/", "--keys", "4")
        self.start("Copy", "dir/", "to")
        self.see("The copy is incomplete")
        self.see_all("dialog .choices button", ["Parent directory", "dir"])
        self.click("Copy")
        self.see("The earlier attempt has copied a part of it")
        self.confirm("Cancel")
        self.click("Undo", context="1 item was copied only in part.")
        self.click("Undo this change")
        self.see("The change is undone")
        self.see_mounted(files)

    def test_success_elsewhere_names_the_incomplete_copy(self) -> None:
        write_tree(self.mounted, {"dir/a": b"1", "dir/b": b"2"})
        cairn("quota", "set", f"{self.prefix}to/", "--keys", "3")
        self.start("Copy", "dir/", "to")
        self.see("Quota exceeded")
        self.type("Destination", f"/{self.prefix}other")
        self.confirm("Copy")
        self.see(f"A failed attempt may have left /{self.prefix}to/dir/.")

    def test_lost_response_is_not_reported_as_a_refusal(self) -> None:
        write_tree(self.mounted, {"a": b"1"})
        for action, verb, destination, files in [
            ("Copy", "copied", "", {"a": b"1", "a copy": b"1"}),
            ("Move", "moved", "to", {"to/a": b"1", "a copy": b"1"}),
        ]:
            self.proxy.loses_response = lambda request: request.path in ["api/copy", "api/rename"]
            self.start(action, "a", destination)
            self.see("Check that the gateway is running")
            self.proxy.reset()
            self.click(action)
            self.see(f"The earlier attempt may have {verb} it")
            self.confirm("Cancel")
            self.see(f"1 item may have been {verb}")
            self.see_mounted(files)
