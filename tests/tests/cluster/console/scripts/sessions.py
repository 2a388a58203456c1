"""A session that expires, and the console behind a proxy that adds HTTPS."""

import base64
import hmac
import json
import ssl

from archives import read_as_stream
from fixture import DEV_KEY, ConsoleTest, dev_status, fetch, run, s3, write_tree
from proxy import Proxy

TOKEN_ITEM = "`cairn-token ${location.pathname}`"


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def expired(token: str) -> str:
    """Returns `token` with an expiry in the past. The holder of the secret can sign that."""
    claims = json.loads(base64.urlsafe_b64decode(token.split(".")[0] + "=="))
    text = encoded(json.dumps(claims | {"expires_at_ms": 1}).encode())
    tag = hmac.digest(DEV_KEY.secret.encode(), f"cairn console sign-in\n{text}".encode(), "sha256")
    return f"{text}.{encoded(tag)}"


class Sessions(ConsoleTest):
    def test_expired_session_changes_nothing_and_continues_after_a_sign_in(self) -> None:
        write_tree(self.mounted, {"file": b"1"})
        self.open("files", path=self.prefix)
        self.act_on("file", "Delete")
        self.see("Delete this file?")
        token = self.browser.script(f"return sessionStorage.getItem({TOKEN_ITEM})")
        self.browser.script(f"sessionStorage.setItem({TOKEN_ITEM}, arguments[0])", expired(token))
        self.click("Delete")
        self.see("Your session has expired")
        self.assertEqual(self.texts("dialog[open], td"), [])
        self.sign_in(DEV_KEY)
        self.see_names("file")
        self.see_mounted({"file": b"1"})

    def test_files_go_up_and_down_behind_https(self) -> None:
        pem = self.local / "proxy.pem"
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-keyout", self.local / "key.pem"]
        run("openssl", "req", "-x509", "-nodes", "-subj", "/CN=127.0.0.1", *key, "-out", pem)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(pem, self.local / "key.pem")
        proxy = Proxy(dev_status()["console_url"], tls)
        self.addCleanup(proxy.shutdown)
        self.addCleanup(self.browser.command, "/url", {"url": self.base_url})
        s3().create_bucket(Bucket=self.name)
        self.browser.command("/url", {"url": f"{proxy.url}#/files?path={self.prefix}"})
        self.sign_in(DEV_KEY)
        self.control("Upload", "button")

        files = {"small": b"1", "in parts": bytes(range(256)) * 5000}
        self.browser.drop(*(write_tree(self.local, files) / name for name in files))
        self.see_names("in parts", "small")
        self.see_mounted(files)
        self.act_on("small", "Download")
        self.assertEqual(self.downloaded().read_bytes(), b"1")
        self.act_on("small", "Share")
        self.confirm("Create link")
        self.assertEqual(fetch(self.value("Link")), (200, b"1"))
        self.confirm("Close")
        self.click("Select this page")
        self.click("Download")
        self.assertEqual(read_as_stream(self.downloaded().read_bytes()), files)
        self.assertTrue(self.browser.script("return location.protocol === 'https:'"))
