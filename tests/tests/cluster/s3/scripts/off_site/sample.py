"""The off-site backups in `tests/formats/6` restore whole. Each step runs with a new source, which is empty."""

import hashlib
import json
import os
import re
import stat
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from fixture import DEV_KEY, HTTP, MIB, AccessKey, client, run
from raw_http import Request

from .source import MOUNT, ROOT, gateway, source

SAMPLES = ROOT / "tests/formats/6"
# The only place that outlives a source.
SAFE = Path.home()
URL, CONFIG = "s3://vault/site", ["--target-config", SAFE / "vault.toml"]
# This access key may read `site/`, and nothing else.
READER = AccessKey("sample-reader", "sample-secret-test-only")
EXIT_LOCKED = 5


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), sort_keys=True)


def versions(bucket: str) -> list[dict[str, Any]]:
    listed = map(json.loads, source("versions", "-r", bucket, "--ids", "--json").splitlines())
    return [version for version in listed if not version["key"].endswith("/")]


def describe_tree() -> Iterator[str]:
    for name in sorted(bytes(path.relative_to(MOUNT)) for path in (MOUNT / "tree").rglob("*")):
        path = MOUNT / os.fsdecode(name)
        info = path.lstat()
        is_file = stat.S_ISREG(info.st_mode)
        data = path.read_bytes() if is_file else os.readlink(bytes(path)) if path.is_symlink() else b""
        is_sparse = is_file and info.st_size > MIB and info.st_blocks * 512 < info.st_size // 2
        keys = sorted(os.listxattr(path, follow_symlinks=False))
        attributes = {key: os.getxattr(path, key, follow_symlinks=False).hex() for key in keys}
        metadata = f"{oct(info.st_mode)} {info.st_uid} {info.st_gid} {info.st_mtime_ns}"
        contents = f"{len(data)} {hashlib.sha256(data).hexdigest()} {'sparse' if is_sparse else 'dense'}"
        yield f"file {name!r} {metadata} {contents} {attributes}"


def describe_bucket(bucket: str) -> Iterator[str]:
    settings = json.loads(source("versioning", bucket, "--json"))
    names = ["versioning", "object_lock", "default_retention"]
    yield f"bucket {bucket} {compact({name: settings[name] for name in names})}"
    for version in versions(bucket):
        fields = [version[name] for name in ["key", "version_id", "latest", "delete_marker", "size", "created_at"]]
        retention, digest = version["retention"] or {}, "-"
        if not version["delete_marker"]:
            copy = SAFE / "version"
            source("get", version["key"], copy, "--version-id", version["version_id"])
            digest = hashlib.sha256(copy.read_bytes()).hexdigest()
            copy.unlink()
        lock = [retention.get("mode"), retention.get("until"), version["legal_hold"]]
        yield f"version {compact(fields + lock)} {digest}"


def describe_settings() -> Iterator[str]:
    yield f"value {source('kv', 'get', 'config/colour').strip()}"
    quotas = json.loads(source("quota", "list", "--json"))["quotas"]
    yield f"quota {compact([[one['prefix'], one['limit_bytes'], one['limit_keys']] for one in quotas])}"
    schedules = json.loads(source("snapshot", "schedules", "--json"))["schedules"]
    yield f"schedule {compact([[one['name'], one['every_ms'], one['keep']] for one in schedules])}"


def describe_site() -> Iterator[str]:
    def request(method: str, path: str, **options: dict[str, str]) -> Request:
        return Request(method, path, endpoint=gateway()[0], **options)

    headers = request("HEAD", "/site/page").sign(key=READER).send().headers.items()
    for name, value in sorted(headers):
        if re.match("etag|content-type|cache-control|x-amz-meta-", name):
            yield f"header {name}: {value}"
    tags = request("GET", "/site/page", query={"tagging": ""}).sign(key=READER).send().body.decode()
    yield f"tags {''.join(re.findall('<Tag>.*</Tag>', tags))}"
    preflight = {"origin": "https://example.com", "access-control-request-method": "GET"}
    yield f"cors {request('OPTIONS', '/site/page', headers=preflight).send().status}"
    yield f"reader {request('GET', '/history/old').sign(key=READER).send().status} for history/old"
    for key in ["site/page", "site/open"]:
        yield f"anonymous {request('GET', f'/{key}').send().status} for {key}"


class Sample(unittest.TestCase):
    maxDiff = None

    def assert_restores(self, url: str, name: str) -> None:
        source("backup", "restore", url, *CONFIG, "--settings", saying="lacks these settings.*public_access")
        parts = [describe_tree(), *map(describe_bucket, ["history", "vault"]), describe_settings(), describe_site()]
        recorded = (SAMPLES / f"off-site-{name}.manifest").read_text()
        self.assertEqual([line for part in parts for line in part], recorded.splitlines())

    def restore_first(self) -> None:
        run("tar", "-xJf", SAMPLES / "off-site.tar.xz", "-C", SAFE)
        objects = SAFE / "objects"
        client().create_bucket(Bucket="vault")
        for path in filter(Path.is_file, objects.rglob("*")):
            client().put_object(Bucket="vault", Key=str(path.relative_to(objects)), Body=path.read_bytes())
        settings = {"endpoint": HTTP, "access_key_id": DEV_KEY.id, "secret_access_key": DEV_KEY.secret}
        settings["encryption_key"] = "sample.key"
        (SAFE / "vault.toml").write_text("".join(f'{name} = "{value}"\n' for name, value in settings.items()))
        source("backup", "verify", URL, *CONFIG)
        self.assert_restores(f"{URL}/lists/{min(os.listdir(objects / 'site/lists'))}", "first")

    def restore_and_continue_second(self) -> None:
        self.assert_restores(URL, "second")
        locked = next(one for one in versions("vault") if (one["retention"] or {}).get("mode") == "compliance")
        source("rm", locked["key"], "--version-id", locked["version_id"], "--yes", code=EXIT_LOCKED, saying="is locked")
        cluster = json.loads(source("status", "--json"))["cluster"]
        source("backup", "create", URL, *CONFIG, "--switch-to", cluster, "--keep", 1)
        source("backup", "verify", URL, *CONFIG)
