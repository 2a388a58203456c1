"""Drives headless Chromium through ChromeDriver, with only the standard library."""

import http.client
import json
import os
import re
import shutil
import subprocess
import threading
from pathlib import Path
from typing import Any

# Timeout for one request, command or awaited condition on a busy machine.
DEADLINE_S = 300
# The browser reaches nothing but loopback addresses.
FLAGS = """--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking
    --disable-component-update --disable-sync --no-proxy-server --disable-dev-shm-usage --lang=en-US""".split()
FLAGS.append("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.*")
ENTER, ESCAPE, TAB, DOWN, SELECT_ALL = "\ue007", "\ue00c", "\ue004", "\ue015", "\ue009a\ue000\ue003"

Element = dict[str, str]


class DriverError(Exception):
    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class Browser:
    def __init__(self, directory: Path) -> None:
        self.downloads = directory / "downloads"
        self.downloads.mkdir(parents=True)
        # Chromium creates a socket in TMPDIR, whose path must be short.
        environment = os.environ | {"TMPDIR": "/tmp"}
        self.driver = subprocess.Popen(["chromedriver", "--port=0"], env=environment, stdout=subprocess.PIPE, text=True)
        try:
            self._connect(directory / "profile")
        except BaseException:
            self.driver.kill()
            raise

    def _connect(self, profile: Path) -> None:
        output = self.driver.stdout
        assert output
        ports = (found[1] for line in output if (found := re.search(r"successfully on port (\d+)", line)))
        self.port, self.prefix = int(next(ports)), "/session"
        threading.Thread(target=output.read, daemon=True).start()
        as_root = ["--no-sandbox"] if os.geteuid() == 0 else []
        options = {
            "binary": shutil.which("chromium"),
            "args": [*FLAGS, *as_root, f"--user-data-dir={profile}"],
            "prefs": {"credentials_enable_service": False},
        }
        wanted = {"goog:chromeOptions": options, "goog:loggingPrefs": {"browser": "SEVERE"}}
        # The proxy for HTTPS has a certificate of its own.
        wanted["acceptInsecureCerts"] = True
        wanted["timeouts"] = {"script": DEADLINE_S * 1000}
        self.prefix += "/" + self.command("", {"capabilities": {"alwaysMatch": wanted}})["sessionId"]
        # Otherwise Chromium holds back HTML that is downloaded without a click.
        self.devtools("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(self.downloads))

    def close(self) -> None:
        try:
            self.command("", method="DELETE")
        finally:
            self.driver.terminate()
            self.driver.wait()

    def command(self, path: str, body: dict[str, Any] | None = None, method: str = "POST") -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE_S)
        try:
            connection.request(method, self.prefix + path, json.dumps(body or {}) if method == "POST" else None)
            response = connection.getresponse()
            value = json.load(response)["value"]
        finally:
            connection.close()
        if response.status != 200:
            raise DriverError(value["error"], value["message"])
        return value

    def devtools(self, name: str, **parameters: Any) -> Any:
        return self.command("/goog/cdp/execute", {"cmd": name, "params": parameters})

    def script(self, body: str, *arguments: Any) -> Any:
        return self.command("/execute/sync", {"script": body, "args": arguments})

    def on(self, element: Element, action: str, **body: Any) -> Any:
        return self.command(f"/element/{next(iter(element.values()))}/{action}", body)

    def press(self, *keys: str) -> None:
        """Sends keys to whatever has the focus."""
        strokes = [{"type": kind, "value": key} for key in "".join(keys) for kind in ["keyDown", "keyUp"]]
        self.command("/actions", {"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]})

    def resize(self, width: int, height: int, scale: float = 1) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": scale}
        self.devtools("Emulation.setDeviceMetricsOverride", **size, mobile=False)

    def drop(self, *paths: Path) -> None:
        """Drags files and directories from the desktop onto the page."""
        data = {"items": [], "files": [str(path) for path in paths], "dragOperationsMask": 1}
        for kind in ["dragEnter", "dragOver", "drop"]:
            self.devtools("Input.dispatchDragEvent", type=kind, x=300, y=300, data=data)

    def take_errors(self) -> list[str]:
        """Returns the script errors, policy violations and failed loads since the last call.

        The browser also logs each refusal of the API, which the page must handle and which is therefore omitted.
        """
        entries = self.command("/se/log", {"type": "browser"})
        return [it["message"] for it in entries if not (it["source"] == "network" and "/api/" in it["message"])]
