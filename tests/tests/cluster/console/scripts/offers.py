"""The console shows what applies, and offers only what the access key and the cluster allow."""

import json

from fixture import DEV_KEY, PHONE, S3_URL, ConsoleTest, cairn, fetch, run, s3, write_tree
from navigation import OVERFLOW

CONTROLS = "main :is(button, a.button)"


class Offers(ConsoleTest):
    def see_menu(self, row: str, *actions: str) -> None:
        self.click(f"Actions for {row}")
        self.see_all(".menu button", list(actions))
        self.browser.script("document.querySelector('.menu').hidePopover()")

    def test_failed_file_of_a_queue_shows_its_error_and_is_retried(self) -> None:
        write_tree(self.mounted, {"<u>scan": b"1"})
        cairn("queue", "create", self.name, self.prefix, "--existing", "--attempts", "1", "--settle", "0s")
        self.addCleanup(cairn, "queue", "delete", self.name, "--yes")
        run("sh", "-c", '"$TEST_CAIRN" queue run "$0" --until-empty -- sh -c "exit 7"; test $? = 5', self.name)
        self.open("overview")
        self.click(self.name)
        self.see("Failed 1")
        self.assertRegex(self.texts("td.name")[0], f"^{self.prefix}<u>scan1 failure: .*7")
        self.browser.resize(*PHONE)
        self.assertEqual(self.browser.script(OVERFLOW), 0)
        self.click("Retry")
        self.see("Waiting 1")
        self.assertNotIn("Retry", self.text())

    def test_expired_key_is_extended(self) -> None:
        created = json.loads(cairn("access-key", "create", self.name, "--all", self.prefix, "--s3", "--json"))
        cairn("access-key", "enable", self.name, "--expires", "5s")

        def state() -> str:
            self.open("keys")
            return next(row for row in self.texts("tr") if created["s3_access_key_id"] in row)

        self.until("the access key expires", lambda: "expired" in state())
        self.see_menu(self.name, "Extend")
        self.act_on(self.name, "Extend")
        self.type("Your own secret", DEV_KEY.secret)
        self.confirm("Extend")
        self.assertRegex(state(), "active.*until")

    def test_blocked_bucket_is_not_called_public(self) -> None:
        s3().create_bucket(Bucket=self.name)
        s3().put_object(Bucket=self.name, Key="file", Body=b"1")

        def block(**switches: bool) -> None:
            s3().put_public_access_block(Bucket=self.name, PublicAccessBlockConfiguration=switches)

        def see_state(state: str, status: int) -> None:
            self.open("buckets")
            self.assertIn(f"{self.name}{state}no quota", self.texts("tr"))
            self.until(f"anonymous requests get {status}", lambda: fetch(f"{S3_URL}/{self.name}/file")[0] == status)

        self.open("buckets")
        self.act_on(self.name, "Make public")
        block(BlockPublicPolicy=True)
        self.click("Make public")
        self.see("The bucket has a public access block")
        self.confirm("Cancel")
        see_state("privatepublic access blocked", 403)
        self.see_menu(self.name, "Set quota", "Enable versioning")
        s3().delete_public_access_block(Bucket=self.name)
        self.open("buckets")
        self.act_on(self.name, "Make public")
        self.confirm("Make public")
        see_state("public", 200)
        block(RestrictPublicBuckets=True)
        see_state("privatepublic access suspended", 403)
        self.see_menu(self.name, "Set quota", "Enable versioning", "Make private")

    def test_changes_are_filtered_with_a_leading_slash(self) -> None:
        write_tree(self.mounted, {"file": b"1"})
        run("rm", self.mounted / "file")
        self.open("changes", path="elsewhere/")
        self.see("No changes")
        self.type("Path", f"/{self.prefix}")
        self.click("Show")
        self.see("1 deleted")

    def test_reader_is_offered_no_change(self) -> None:
        s3().create_bucket(Bucket=self.name)
        for contents in [b"1", b"22"]:
            s3().put_object(Bucket=self.name, Key="dir/file", Body=contents)
        cairn("snapshot", "create", self.name)
        self.sign_in_with_new_key("--read", self.prefix, "--list", self.prefix)
        past = {"at": f"snapshot:{self.name}"}
        harmless = {"", "Download", "Share", "Go back in time", "Another time", "Return to now", "View before"}
        for view, query in [
            ("buckets", {}),
            ("changes", {}),
            ("file", {"key": f"{self.prefix}dir/file"}),
            ("file", {"key": f"{self.prefix}dir/file", **past}),
            ("files", {"path": self.prefix, "search": "file"}),
            ("files", {"path": self.prefix, **past}),
            ("files", {"path": self.prefix}),
        ]:
            self.open(view, **query)
            self.see_all("[aria-busy]", [])
            self.assertLessEqual(set(self.texts(CONTROLS)), harmless | {"Unfinished uploads", "Show"}, view)
        self.see_menu("dir/", "Download", "Show size")

    def test_key_that_cannot_delete_is_offered_no_replacement(self) -> None:
        s3().create_bucket(Bucket=self.name)
        for contents in [b"1", b"22"]:
            s3().put_object(Bucket=self.name, Key="file", Body=contents)
        self.sign_in_with_new_key("--read", self.prefix, "--list", self.prefix, "--write", self.prefix)
        self.open("buckets")
        self.assertEqual(self.texts(CONTROLS), ["Unfinished uploads"])
        self.open("file", key=f"{self.prefix}file")
        self.see_all("aside .links > *", ["View", "Download"])
        self.open("files", path=self.prefix)
        self.browser.drop(write_tree(self.local, {"file": b"3"}) / "file")
        self.see("cannot replace files here")
        self.assertNotIn("Replace", self.text())
        self.click("Skip")

    def test_small_upload_is_one_request_and_survives_a_lost_response(self) -> None:
        self.mounted.mkdir()
        self.open("files", path=self.prefix)
        self.proxy.reset()
        losses = [True]
        self.proxy.loses_response = lambda request: request.method == "PUT" and bool(losses) and losses.pop()
        self.browser.drop(write_tree(self.local, {"file": b"1"}) / "file")
        self.see("Uploaded 1 file")
        self.see_mounted({"file": b"1"})
        self.assertEqual([it.method for it in self.proxy.requests if it.method != "GET"], ["PUT", "PUT"])
