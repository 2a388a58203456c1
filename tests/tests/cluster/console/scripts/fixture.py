"""The cluster under test, as `../browser.rs` describes it in variables, and the base class of all tests."""

import atexit
import functools
import itertools
import json
import os
import subprocess
import tempfile
import time
import unittest
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlencode

import boto3
from proxy import Proxy
from webdriver import DEADLINE_S, SELECT_ALL, Browser, DriverError, Element

FULL = os.environ.get("CAIRN_FULL") == "1"
S3_URL = os.environ["AWS_ENDPOINT_URL"]
# A mount with directories, and a default mount.
MOUNT = Path(os.environ["TEST_MOUNT"])
FLAT_MOUNT = Path(os.environ["TEST_FLAT_MOUNT"])
PROBE_INTERVAL_S = 0.1
DESKTOP, PHONE = (1280, 800), (360, 740)

# Finds a visible control by its name, in whatever the user can reach: a menu, a dialog or the settled page.
FIND_CONTROL = """
const [selector, name, context] = arguments;
const layer = document.querySelector(".menu:popover-open") ?? document.querySelector("dialog[open]");
if (!layer && document.querySelector("[aria-busy]")) return null;
const name_of = control => control.ariaLabel ?? (control.labels?.[0]?.firstElementChild?.closest("span")
  ?? control.labels?.[0] ?? control).textContent.trim();
return [...(layer ?? document).querySelectorAll(selector)].find(control => control.checkVisibility()
  && name_of(control) === name && (!context || control.closest("tr, li, #toast")?.textContent.includes(context)));
"""
TEXTS = "return [...document.querySelectorAll(arguments[0])].map(element => element.textContent)"
IS_SIGNED_IN = "return location.href.startsWith(arguments[0]) && !!document.querySelector('#top:not([hidden])')"
OUTDATED = ["stale element reference", "element click intercepted", "element not interactable"]

Value = TypeVar("Value")


class AccessKey(NamedTuple):
    id: str
    secret: str

    def __repr__(self) -> str:
        return f"AccessKey({self.id})"


# The access key of `cairn dev`, which is an administrator.
DEV_KEY = AccessKey(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])


def run(*command: str | Path) -> str:
    """Runs a command and returns its standard output. Fails with all its output unless it succeeds."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 0, f"{command} exited with {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def cairn(*arguments: str | Path) -> str:
    return run(os.environ["TEST_CAIRN"], *arguments)


@functools.cache
def dev_status() -> dict[str, Any]:
    return json.loads(cairn("dev", "status", "--json", "--dir", os.environ["TEST_DEV_DIR"]))


@functools.cache
def s3(key: AccessKey = DEV_KEY) -> Any:
    return boto3.client("s3", endpoint_url=S3_URL, aws_access_key_id=key.id, aws_secret_access_key=key.secret)


@functools.cache
def shared_browser() -> Browser:
    browser = Browser(Path(tempfile.mkdtemp()))
    atexit.register(browser.close)
    return browser


@functools.cache
def shared_proxy() -> Proxy:
    return Proxy(dev_status()["console_url"])


def fetch(url: str) -> tuple[int, bytes]:
    """Returns the status and body of a request without credentials."""
    try:
        with urllib.request.urlopen(url, timeout=DEADLINE_S) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


def write_tree(root: Path, files: dict[str, bytes]) -> Path:
    for name, contents in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(contents)
    return root


def read_tree(root: Path) -> dict[str, bytes] | None:
    """Returns the files below `root`, or None if one vanishes meanwhile."""
    try:
        return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}
    except FileNotFoundError:
        return None


class ConsoleTest(unittest.TestCase):
    """Starts signed in, behind the proxy. Fails if the page logs a script error or a policy violation."""

    numbers = itertools.count()

    def setUp(self) -> None:
        self.browser, self.proxy = shared_browser(), shared_proxy()
        self.proxy.reset()
        # A directory or bucket of this test's own.
        self.name = f"test-{os.getpid()}-{next(self.numbers)}"
        self.prefix, self.mounted = f"{self.name}/", MOUNT / self.name
        self.local = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.browser.resize(*DESKTOP)
        self.base_url = self.proxy.url
        if self.browser.script(IS_SIGNED_IN, self.base_url):
            self.browser.script("document.getElementById('toast').replaceChildren()")
        else:
            self.browser.command("/url", {"url": self.base_url})
            self.sign_in(DEV_KEY)

    def tearDown(self) -> None:
        self.assertEqual(self.browser.take_errors(), [])

    def until(self, what: str, probe: Callable[[], Value]) -> Value:
        end = time.monotonic() + DEADLINE_S
        while not (value := probe()):
            self.assertEqual(self.browser.take_errors(), [], f"while waiting until {what}")
            if time.monotonic() > end:
                self.fail(f"timed out waiting until {what}; the page shows:\n{self.text()}")
            time.sleep(PROBE_INTERVAL_S)
        return value

    def text(self) -> str:
        return self.browser.script("return document.body.innerText")

    def texts(self, selector: str) -> list[str]:
        return self.browser.script(TEXTS, selector)

    def see(self, text: str) -> None:
        self.until(f"the page shows {text!r}", lambda: text in self.text())

    def see_all(self, selector: str, texts: list[str]) -> None:
        self.until(f"{selector} are {texts}", lambda: self.texts(selector) == texts)

    def see_names(self, *names: str) -> None:
        self.see_all("td.name", list(names))

    def see_mounted(self, files: dict[str, bytes]) -> None:
        self.until(f"the mount has {list(files)}", lambda: read_tree(self.mounted) == files)

    def open(self, view: str, **query: str) -> None:
        """Enters a view's URL, and waits until it has loaded."""
        script = """const done = arguments[1], main = document.querySelector("main");
            new MutationObserver((_, observer) => { observer.disconnect(); done(); }).observe(main, {childList: true});
            if (location.hash === arguments[0]) dispatchEvent(new HashChangeEvent("hashchange"));
            else location.hash = arguments[0];"""
        self.browser.command("/execute/async", {"script": script, "args": [f"#/{view}?{urlencode(query)}"]})

    def control(self, name: str, selector: str = "input, select", context: str = "") -> Element:
        return self.until(f"{name!r} appears", lambda: self.browser.script(FIND_CONTROL, selector, name, context))

    def click(self, name: str, context: str = "") -> None:
        """Clicks a button, link or checkbox. `context` is a text in the same row."""

        def attempt() -> bool:
            try:
                self.browser.on(self.control(name, "button, a, [type=checkbox]", context), "click")
            except DriverError as error:
                if error.code not in OUTDATED:
                    raise
                return False
            return True

        self.until(f"{name!r} is clicked", attempt)

    def confirm(self, name: str) -> None:
        """Clicks a button of the open dialog, and waits until the dialog has closed."""
        self.until("a dialog opens", lambda: self.texts("dialog[open]"))
        heading = self.texts("dialog[open] h2")
        self.click(name)
        self.until("the dialog closes", lambda: self.texts("dialog h2") != heading)

    def act_on(self, row: str, action: str) -> None:
        self.click(f"Actions for {row}")
        self.click(action)

    def type(self, name: str, text: str) -> None:
        self.browser.on(self.control(name), "value", text=SELECT_ALL + text)

    def choose(self, name: str, option: str) -> None:
        self.browser.on(self.control(name), "value", text=option)

    def value(self, name: str) -> str:
        return self.browser.script("return arguments[0].value", self.control(name))

    def pick(self, *paths: Path) -> None:
        """Answers the file chooser of the upload button."""
        selector = "input[type=file]" + ("[webkitdirectory]" if paths[0].is_dir() else ":not([webkitdirectory])")
        chooser = self.browser.script("return document.querySelector(arguments[0])", selector)
        self.browser.on(chooser, "value", text="\n".join(map(str, paths)))

    def downloaded(self) -> Path:
        """Waits for the one download of this test, and moves it out of the browser's directory."""

        def finished() -> list[Path]:
            files = list(self.browser.downloads.iterdir())
            is_partial = any(file.suffix == ".crdownload" or file.name.startswith(".") for file in files)
            return [] if is_partial else files

        [file] = self.until("the download ends", finished)
        return file.rename(Path(tempfile.mkdtemp(dir=self.local)) / file.name)

    def sign_in(self, key: AccessKey) -> None:
        self.type("Access key name or id", key.id)
        self.type("Secret", key.secret)
        self.click("Sign in")
        self.control("Sign out", "button")

    def sign_in_with_new_key(self, *rights: str) -> None:
        created = json.loads(cairn("access-key", "create", self.name, *rights, "--s3", "--json"))
        self.leave_session()
        self.sign_out()
        self.sign_in(AccessKey(created["s3_access_key_id"], created["s3_secret_access_key"]))

    def sign_out(self) -> None:
        self.click("Sign out")
        self.see("Sign in to Cairn")

    def leave_session(self) -> None:
        """Makes the next test sign in again, whatever state this one ends in."""
        self.addCleanup(self.browser.script, "sessionStorage.clear(); document.getElementById('top').hidden = true")
