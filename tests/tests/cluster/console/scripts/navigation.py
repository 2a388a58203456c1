"""Sign-in, the keyboard, narrow screens, and states other than success."""

from fixture import DEV_KEY, PHONE, ConsoleTest, cairn, dev_status, s3, write_tree
from webdriver import DOWN, ENTER, ESCAPE, TAB

FOCUSED = "return document.activeElement.ariaLabel ?? document.activeElement.textContent"
OVERFLOW = "return document.documentElement.scrollWidth - document.documentElement.clientWidth"
MOST_TAB_STOPS = 30


class Navigation(ConsoleTest):
    def tab_to(self, name: str) -> None:
        for _ in range(MOST_TAB_STOPS):
            self.browser.press(TAB)
            if self.browser.script(FOCUSED) == name:
                return
        self.fail(f"the Tab key does not reach {name}")

    def test_link_survives_sign_in_and_reload_without_a_proxy(self) -> None:
        write_tree(self.mounted, {"file": b"linked"})
        self.leave_session()
        self.sign_out()
        self.browser.command("/url", {"url": f"{dev_status()['console_url']}#/file?key={self.prefix}file"})
        self.type("Access key name or id", DEV_KEY.id)
        self.type("Secret", "wrong" + ENTER)
        self.until("the form shows the refusal", lambda: self.texts("form [role=alert]")[0])
        self.sign_in(DEV_KEY)
        self.see_all("pre", ["linked"])
        self.browser.command("/refresh")
        self.see_all("pre", ["linked"])
        self.assertEqual(self.browser.command("/cookie", method="GET"), [])
        self.sign_out()
        self.assertEqual(self.browser.script("return sessionStorage.length + localStorage.length"), 0)

    def test_keyboard_renames_a_file(self) -> None:
        write_tree(self.mounted, {"old.txt": b"1"})
        self.open("files", path=self.prefix)
        self.tab_to("Actions for old.txt")
        self.browser.press(ENTER, ESCAPE)
        self.assertEqual(self.browser.script(FOCUSED), "Actions for old.txt")
        self.browser.press(ENTER, DOWN, DOWN, ENTER)
        self.control("New name")
        self.browser.press("new", ENTER)
        self.see_mounted({"new.txt": b"1"})

    def test_views_fit_a_phone(self) -> None:
        name = "unbroken" * 20
        s3().create_bucket(Bucket=self.name)
        s3().put_object(Bucket=self.name, Key=name, Body=name)
        s3().put_object(Bucket=self.name, Key=f"{name}.old", Body=name)
        cairn("rm", f"{self.prefix}{name}.old")
        self.browser.resize(*PHONE)
        path = {"path": self.prefix}
        views = {"files": path, "file": {"key": self.prefix + name}, "buckets": {}, "keys": {}, "overview": {}}
        for view, query in (views | {"changes": path}).items():
            self.open(view, **query)
            self.see_all("[aria-busy]", [])
            self.assertEqual(self.browser.script(OVERFLOW), 0, view)
        self.click("Undo")
        self.see("Undo this change")
        self.assertEqual(self.browser.script(OVERFLOW), 0)

    def test_failed_view_can_be_loaded_again(self) -> None:
        self.proxy.disturb = lambda _: 502
        self.open("files", path=self.prefix)
        self.see("Check that the gateway is running")
        self.proxy.reset()
        self.click("Try again")
        self.see("This directory does not exist")

    def test_without_the_history_a_deletion_says_that_it_is_final(self) -> None:
        write_tree(self.mounted, {"file": b"1"})
        self.open("files", path=self.prefix)
        cairn("settings", "set", "--history", "off", "--yes")
        self.addCleanup(cairn, "settings", "set", "--history", "1d")
        self.act_on("file", "Delete")
        self.see("This cannot be undone")
        self.confirm("Cancel")
        self.click("Changes")
        self.see("The history is off")
