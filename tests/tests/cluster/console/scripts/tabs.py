"""Signing in by name, and in several tabs."""

import json

from fixture import DEV_KEY, AccessKey, ConsoleTest, cairn, write_tree
from transfers import SEVERAL_PARTS_MIB, has_unfinished_uploads, is_second_part, write_random


class Tabs(ConsoleTest):
    def setUp(self) -> None:
        super().setUp()
        self.first = self.browser.command("/window", method="GET")
        self.addCleanup(self.close_other_tabs)

    def close_other_tabs(self) -> None:
        for handle in set(self.browser.command("/window/handles", method="GET")) - {self.first}:
            self.switch_to(handle)
            self.browser.command("/window", method="DELETE")
        self.switch_to(self.first)

    def switch_to(self, handle: str) -> None:
        self.browser.command("/window", {"handle": handle})

    def new_tab(self, fragment: str = "") -> str:
        handle = self.browser.command("/window/new", {"type": "tab"})["handle"]
        self.switch_to(handle)
        self.browser.command("/url", {"url": self.base_url + fragment})
        return handle

    def test_name_signs_in(self) -> None:
        created = json.loads(cairn("access-key", "create", self.name, "--all", self.prefix, "--s3", "--json"))
        self.leave_session()
        self.sign_out()
        self.sign_in(AccessKey(self.name, created["s3_secret_access_key"]))
        self.assertEqual(self.texts(".account bdi"), [self.name])
        self.open("files", path=self.prefix)
        self.browser.drop(write_tree(self.local, {"file": b"1"}) / "file")
        self.see_mounted({"file": b"1"})

    def test_tabs_share_the_session_until_one_signs_out(self) -> None:
        write_tree(self.mounted, {"file": b"contents"})
        away = self.new_tab(f"#/file?key={self.prefix}file")
        self.see_all("pre", ["contents"])
        self.assertEqual(self.browser.command("/cookie", method="GET"), [])
        lasting, own = self.browser.script("return [localStorage, sessionStorage].map(it => ({...it}))")
        [token] = [value for name, value in own.items() if "token" in name]
        self.assertNotIn(token, json.dumps(lasting))
        self.browser.command("/url", {"url": "about:blank"})

        uploading = self.new_tab(f"#/files?path={self.prefix}")
        self.see_names("file")
        self.proxy.disturb = lambda request: 502 if is_second_part(request) else None
        self.browser.drop(write_random(self.local / "large", SEVERAL_PARTS_MIB))
        self.see("Paused")
        self.switch_to(self.first)
        self.sign_out()
        self.until("the parts are removed", lambda: not has_unfinished_uploads())
        self.switch_to(uploading)
        self.see("Sign in to Cairn")
        self.switch_to(away)
        self.browser.command("/back")
        self.see("Sign in to Cairn")
        self.assertEqual(self.browser.script("return sessionStorage.length + localStorage.length"), 0)

        self.sign_in(DEV_KEY)
        self.switch_to(self.first)
        self.control("Sign out", "button")
