"""Stored names stay text, and stored contents never run."""

from fixture import ConsoleTest, run, s3, write_tree

SCRIPT = "console.error('stored contents ran')"
# Each name, and how the console shows it.
NAMES = {
    f'<img src=x onerror="{SCRIPT}">': None,
    "\"double\" 'single' &amp; `back`": None,
    "100% %2F %zz+?a=b#c": None,
    "  два  пробела": None,
    "line\nbreak\ttab": r"line\nbreak\ttab",
    "photo\u202egpj.exe": r"photo\u202egpj.exe",
}
PAGES = {
    "page.html": ("text/html", f"<!doctype html><script>{SCRIPT}</script>"),
    "image.svg": ("image/svg+xml", f'<svg xmlns="http://www.w3.org/2000/svg" onload="{SCRIPT}"/>'),
    "disguised.png": ("image/png", f'<svg xmlns="http://www.w3.org/2000/svg" onload="{SCRIPT}"/>'),
}


class Inert(ConsoleTest):
    def test_fixture_notices_errors_and_violations(self) -> None:
        self.browser.script("setTimeout(() => { document.body.innerHTML = '<b>markup</b>'; })")
        self.browser.script("document.body.setAttribute('style', 'color: red'); document.body.removeAttribute('style')")
        errors = " ".join(self.browser.take_errors())
        self.assertIn("TrustedHTML", errors)
        self.assertIn("Content Security Policy", errors)

    def test_names_stay_text_and_lead_to_their_files(self) -> None:
        files = {f"{name}/{name}": name.encode() for name in NAMES}
        write_tree(self.local / "dropped", files)
        self.open("files", path=self.prefix)
        self.browser.drop(self.local / "dropped")
        self.see_mounted({f"dropped/{name}": contents for name, contents in files.items()})
        self.click("dropped")
        listed = {NAMES[name] or name for name in NAMES}
        self.until("all names are listed", lambda: set(self.texts("td.name")) == listed)
        for name, escaped in NAMES.items():
            shown = escaped or name
            self.click(shown.strip())
            self.see_names(shown)
            self.click(shown.strip())
            self.see_all("pre", [name])
            self.assertEqual(self.texts("h1 bdi"), [self.name, "dropped", shown, shown])
            self.click("Delete")
            self.see_all("dialog li", [shown])
            self.confirm("Delete")
            self.see("This directory is empty")
            self.assertEqual(self.texts("main img, #toast img"), [])
            self.click("dropped")
        self.see_mounted({})

    def test_changes_and_their_previews_show_names_as_text(self) -> None:
        write_tree(self.mounted, {name: b"1" for name in NAMES})
        run("rm", *(self.mounted / name for name in NAMES))
        self.open("changes", path=self.prefix)
        self.click("Undo")
        self.see("Undo this change")
        self.assertCountEqual(self.texts("td.name"), [self.prefix + (NAMES[name] or name) for name in NAMES])
        self.assertEqual(self.texts("main img"), [])

    def test_html_and_svg_are_shown_as_source_and_saved_as_files(self) -> None:
        s3().create_bucket(Bucket=self.name)
        for name, (content_type, source) in PAGES.items():
            s3().put_object(Bucket=self.name, Key=name, Body=source, ContentType=content_type)
            self.open("file", key=self.prefix + name)
            self.see_all("pre", [source])
            self.click("Download")
            self.assertEqual(self.downloaded().read_text(), source)
            # A user may also open the link itself.
            link = [request.path for request in self.proxy.requests if request.path.startswith("api/content")][-1]
            self.browser.script("location.assign(arguments[0])", link)
            self.assertEqual(self.downloaded().read_text(), source)
            self.assertEqual(self.texts("pre"), [source])
