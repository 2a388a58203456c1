"""What the console says has happened, and what it offers works."""

import os

from botocore.exceptions import ClientError
from fixture import DEV_KEY, AccessKey, ConsoleTest, cairn, fetch, s3, write_tree

CORS = {"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]}
BAR = """const parts = [...document.querySelectorAll("#space .spare i")].map(part => part.offsetWidth);
    return parts.length > 0 && parts.at(-1) / parts.reduce((sum, width) => sum + width)"""


class Promises(ConsoleTest):
    def create_key(self) -> AccessKey:
        self.type("Your own secret", DEV_KEY.secret)
        self.confirm("Create")
        self.see("Copy the secret now")
        key = AccessKey(self.value("Access key id"), self.value("Secret"))
        self.confirm("Close")
        return key

    def test_empty_prefix_grants_nothing_and_all_files_is_a_choice(self) -> None:
        write_tree(self.mounted, {"shared/plan": b"1", "payroll": b"2"})
        self.open("keys")
        self.click("New access key")
        self.type("Name", self.name)
        self.type("Your own secret", DEV_KEY.secret)
        self.click("Create")
        self.see("Enter a prefix or choose")
        self.type("Prefix", f"{self.prefix}shared*")
        self.see("every path that starts with")
        self.type("Prefix", f"{self.prefix}shared")
        self.click("Add a prefix")
        self.see_all("dialog [role=status] p", [f"It can read, list: the files in {self.prefix}shared/"])
        guest = s3(self.create_key())
        self.assertEqual(guest.get_object(Bucket=self.name, Key="shared/plan")["Body"].read(), b"1")
        with self.assertRaisesRegex(ClientError, "AccessDenied"):
            guest.get_object(Bucket=self.name, Key="payroll")

        self.click("New access key")
        self.type("Name", f"{self.name}-all")
        self.click("All files")
        self.see_all("dialog [role=status] p", ["It can read, list: all files."])
        self.assertEqual(s3(self.create_key()).get_object(Bucket=self.name, Key="payroll")["Body"].read(), b"2")

    def test_emptied_bucket_is_reported_and_undone(self) -> None:
        s3().create_bucket(Bucket=self.name)
        s3().put_bucket_versioning(Bucket=self.name, VersioningConfiguration={"Status": "Enabled"})
        files = {str(number): b"1" for number in range(5)}
        write_tree(self.mounted, files)
        self.open("files")
        self.act_on(self.prefix, "Delete")
        self.see("A bucket with versioning is only emptied")
        self.confirm("Delete")
        self.see(f"Deleted 5 items, and stopped at {self.prefix}. The bucket stays")
        self.see_mounted({})
        self.click("Undo", context="Deleted")
        self.click("Undo this change")
        self.see_mounted(files)

    def test_deletion_without_a_response_does_not_look_refused(self) -> None:
        write_tree(self.mounted, {"file": b"1"})
        self.open("files", path=self.prefix)
        self.proxy.loses_response = lambda request: request.path == "api/delete"
        self.act_on("file", "Delete")
        self.confirm("Delete")
        self.see("May have deleted files, and stopped at file")
        self.see_mounted({})
        self.click("Undo", context="May have")
        self.click("Undo this change")
        self.see_mounted({"file": b"1"})

    def test_rename_of_a_bucket_with_settings_is_refused(self) -> None:
        s3().create_bucket(Bucket=self.name)
        s3().put_bucket_cors(Bucket=self.name, CORSConfiguration=CORS)
        self.open("files")
        self.act_on(self.prefix, "Rename")
        self.type("New name", f"{self.name}-new")
        self.click("Rename")
        self.see("would drop these settings")
        self.confirm("Cancel")
        self.assertEqual(s3().get_bucket_cors(Bucket=self.name)["CORSRules"], CORS["CORSRules"])

    def test_key_without_the_rights_is_promised_no_undo(self) -> None:
        write_tree(self.mounted, {"b": b"2"})
        self.sign_in_with_new_key("--read", self.prefix, "--list", self.prefix, "--delete", self.prefix)
        self.open("files", path=self.prefix)
        self.act_on("b", "Delete")
        self.see("Your access key cannot undo this")
        self.confirm("Delete")
        self.see_all("#toast .toast", ["Deleted b."])
        self.see_mounted({})
        self.open("changes", path=self.prefix)
        self.see_all("td.actions", ["View before"])
        script = """const [prefix, done] = arguments;
            import("./api.js").then(({call}) => call("GET", "changes", {prefix})).then(done)"""
        [change] = self.browser.command("/execute/async", {"script": script, "args": [self.prefix]})["changes"]
        self.open("undo", path=self.prefix, change=str(change["change"]))
        self.see("You cannot undo this change")
        self.assertNotIn("Undo this change", self.text())

    def test_restricted_key_is_offered_only_what_its_rights_allow(self) -> None:
        write_tree(self.mounted, {"listed/a": b"1", "mine/b": b"2"})
        os.remove(self.mounted / "mine/b")
        self.sign_in_with_new_key("--list", f"{self.prefix}listed/", "--all", f"{self.prefix}mine/")
        self.open("files", path=f"{self.prefix}listed/")
        self.see_names("a")
        self.assertNotRegex(self.text(), "Recent changes|Go back in time")
        self.open("changes")
        self.assertEqual(self.value("Path"), f"{self.prefix}mine/")
        self.open("changes", path=f"{self.prefix}listed/")
        self.see("Cannot read the files")
        self.open("buckets")
        self.assertNotIn("New bucket", self.text())

    def test_key_that_deletes_its_own_directory_can_undo_that(self) -> None:
        write_tree(self.mounted, {"mine/file": b"1"})
        self.sign_in_with_new_key("--all", f"{self.prefix}mine/")
        self.open("files", path=self.prefix)
        self.act_on("mine/", "Delete")
        self.see("You can undo this for")
        self.confirm("Delete")
        self.see_mounted({})
        self.click("Undo", context="Deleted")
        self.click("Undo this change")
        self.see_mounted({"mine/file": b"1"})

    def test_undone_change_offers_no_undo_until_that_is_reversed(self) -> None:
        files = {"deleted/a": b"1", "moved": b"2"}
        write_tree(self.mounted, files)
        self.open("files", path=self.prefix)
        self.act_on("deleted/", "Delete")
        self.confirm("Delete")
        self.act_on("moved", "Rename")
        self.type("New name", "elsewhere")
        self.confirm("Rename")
        for effect in ["1 moved", "2 deleted"]:
            self.open("changes", path=self.prefix)
            self.click("Undo", context=effect)
            self.click("Undo this change")
            self.see("Recent changes")
        self.see_mounted(files)
        self.see_all("aside .links > :last-child", ["Undo", "Undo", "undone", "undone"])
        self.click("Reverse the undo")
        self.click("Undo this change")
        self.see_all("aside .links > :last-child", ["Undo", "undone", "Undo", "undone", "Undo"])
        self.see_mounted({"moved": b"2"})

    def test_file_outside_a_bucket_says_why_it_cannot_be_shared(self) -> None:
        cairn("put", write_tree(self.local, {"file": b"1"}) / "file", f"{self.prefix}mine/file")
        self.sign_in_with_new_key("--all", f"{self.prefix}mine/")
        self.open("files", path=f"{self.prefix}mine/")
        self.act_on("file", "Share")
        self.see(f'A link needs a bucket, and "{self.name}" is not one yet')
        self.confirm("Close")
        s3().create_bucket(Bucket=self.name)
        self.act_on("file", "Share")
        self.confirm("Create link")
        link = self.value("Link")
        self.confirm("Close")
        self.assertEqual(fetch(link), (200, b"1"))

    def test_expired_link_shows_a_page(self) -> None:
        self.browser.command("/url", {"url": f"{self.base_url}api/content?ticket=old"})
        self.see("This link has expired; download the file in the console again.")
        self.click("Open the console")
        self.control("Sign out", "button")

    def test_bar_for_space_is_mostly_free_and_a_timeout_is_explained(self) -> None:
        write_tree(self.mounted, {"file": bytes(1 << 20)})
        self.open("overview")
        self.until("the file is counted", lambda: "MiB used" in self.text())
        self.assertGreater(self.browser.script(BAR), 0.5)
        script = """import("./api.js").then(({call, explain}) =>
            call("GET", "overview", {}, {signal: AbortSignal.timeout(0)}).catch(explain)).then(arguments[0])"""
        self.assertIn("did not respond", self.browser.command("/execute/async", {"script": script, "args": []}))

    def test_back_returns_to_the_scroll_position(self) -> None:
        write_tree(self.mounted, {f"{number:02}": b"" for number in range(60)})
        self.open("files", path=self.prefix)
        script = "addEventListener('scroll', () => arguments[0](), {once: true}); scrollTo(0, 1500)"
        self.browser.command("/execute/async", {"script": script, "args": []})
        self.click("40")
        self.see("This file is empty")
        self.browser.command("/back")
        self.until("the position is restored", lambda: self.browser.script("return scrollY") == 1500)
        self.open("files", path=self.prefix, filter="")
        self.assertEqual(self.browser.script("return scrollY"), 0)
