"""The commands of `fs/docs/backup.md` bring back a destroyed cluster. Each step runs with a new source."""

import datetime
import hashlib
import json
import os
import re
import shutil
import socket
import stat
import subprocess
import sys
import sysconfig
import unittest
from pathlib import Path
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from fixture import DEV_KEY, FULL, HTTP, MIB, PART, AccessKey, Upload, client, content, wait_until
from rights import printed_key

from .source import MOUNT, code_blocks, gateway, shell, source

# The only place that outlives the first source.
SAFE = Path.home()


def describe_tree(root: Path) -> dict[str, object]:
    def describe(path: Path) -> object:
        info = path.lstat()
        data = path.read_bytes() if stat.S_ISREG(info.st_mode) else os.readlink(path) if path.is_symlink() else ""
        attributes = {} if path.is_symlink() else {name: os.getxattr(path, name) for name in os.listxattr(path)}
        return info.st_mode, info.st_uid, info.st_mtime_ns, hashlib.sha256(os.fsencode(data)).hexdigest(), attributes

    return {str(path.relative_to(root)): describe(path) for path in sorted(root.rglob("*"))}


def describe_bucket(s3: Any) -> dict[str, object]:
    listing, described = s3.list_object_versions(Bucket="records"), {}
    for version in listing["Versions"]:
        found = s3.get_object(Bucket="records", Key=version["Key"], VersionId=version["VersionId"])
        fields = ["ETag", "LastModified", "ContentType", "ObjectLockMode", "ObjectLockRetainUntilDate"]
        digest = hashlib.sha256(found["Body"].read()).hexdigest()
        described[version["VersionId"]] = version["IsLatest"], digest, [found.get(field) for field in fields]
    return described | {
        "markers": [(marker["Key"], marker["VersionId"]) for marker in listing["DeleteMarkers"]],
        "lock": s3.get_object_lock_configuration(Bucket="records")["ObjectLockConfiguration"],
        "rules": s3.get_bucket_lifecycle_configuration(Bucket="records")["Rules"],
        "tags": s3.get_bucket_tagging(Bucket="records")["TagSet"],
    }


def describe_all(key: AccessKey) -> str:
    """Reads the bucket with an access key that only the backup brings into the second source."""
    schedules = [json.loads(line) for line in source("snapshot", "schedules", "--json").splitlines()]
    settings = source("quota", "list"), re.findall(r"'(?:name|keep|every\w*|prefix)': [^,]*", repr(schedules))
    strict = [json.loads(source("settings", "--json"))[name] for name in ["public_access", "log_deletions"]]
    queue = source("queue", "show", "index", "--json")
    return repr([describe_tree(MOUNT / "tree"), describe_bucket(client(gateway()[0], key)), settings, strict, queue])


class ToCairn(unittest.TestCase):
    maxDiff = None
    target = "s3://vault/site"

    def open_target(self) -> tuple[str, AccessKey]:
        return HTTP, DEV_KEY

    def fill_source(self) -> AccessKey:
        tree = MOUNT / "tree"
        library = Path(sysconfig.get_path("stdlib"))
        shutil.copytree(library / ("test" if FULL and (library / "test").exists() else "json"), tree, symlinks=True)
        (tree / "link").symlink_to("nowhere")
        (tree / "empty dir").mkdir(mode=0o750)
        os.mkfifo(tree / "fifo")
        with open(tree / "sparse\né", "wb") as sparse:
            for offset in [3 * MIB, 20 * MIB]:
                sparse.seek(offset)
                sparse.write(content(2 * MIB, offset))
            sparse.truncate(40 * MIB)
        os.setxattr(tree / "sparse\né", "user.note", b"\0\xff")

        s3, until = client(*gateway()), datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
        s3.create_bucket(Bucket="records", ObjectLockEnabledForBucket=True)
        s3.put_bucket_tagging(Bucket="records", Tagging={"TagSet": [{"Key": "team", "Value": "law"}]})
        rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 9}}
        s3.put_bucket_lifecycle_configuration(Bucket="records", LifecycleConfiguration={"Rules": [rule]})
        for size in [10, 100_000]:
            lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until}
            s3.put_object(Bucket="records", Key="deed", Body=content(size), ContentType="text/plain", **lock)
        Upload(s3, "records", "deleted").put_all([content(PART), b"end"]).complete()
        s3.delete_object(Bucket="records", Key="deleted")
        source("access-key", "enable", "administrator.cairn", "--expires", "1d")
        source("access-key", "s3-secret", "administrator.cairn")
        source("settings", "set", "--public-access", "off", "--log-deletions", "on")
        source("quota", "set", "records/", "--bytes", "1GiB")
        source("snapshot", "schedule", "daily", "--every", "1d", "--keep", 3)
        reader = printed_key(source("access-key", "create", "reader", "--all", "records/", "--s3", "--json"))
        source("queue", "create", "index", "records/", "--worker", "reader", "--removals", "--attempts", 2)
        return reader

    def back_up(self) -> None:
        reader = self.fill_source()
        (SAFE / "before").write_text(json.dumps([reader, describe_all(reader)]))
        self.run_first_backup()

    def run_first_backup(self) -> None:
        endpoint, key = self.open_target()
        client(endpoint, key).create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
        rule = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
        client(endpoint, key).put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration=rule)
        (commands,) = code_blocks("fs/docs/backup.md", "Back up to an S3 store")
        names = {"https://s3.example.com": endpoint, "SECRET_ACCESS_KEY": key.secret, "ACCESS_KEY_ID": key.id}
        shell(commands, names | {"/etc/cairn": SAFE})

    def restore(self) -> None:
        config = SAFE / "vault.toml"
        config.write_text(re.sub(r"http://[\d.:]+", self.open_target()[0], config.read_text()))
        (commands,) = code_blocks("fs/docs/backup.md", "Restore a lost cluster")
        source("access-key", "create", "reader", "--read", "other/", "--s3", "--json")
        names = {"/etc/cairn": SAFE, "s3://vault/site": self.target}
        self.assertIn("another one has the same name", shell(commands, names))
        again = ["backup", "restore", self.target, "--target-config", config, "--settings"]
        source(*again, saying="administrator.pem was disabled or had an expiry")
        source(*again, saying="the S3 secret of administrator.cairn is not restored")
        reader, before = json.loads((SAFE / "before").read_text())
        self.assertEqual(describe_all(AccessKey(*reader)).split("), "), before.split("), "))

        source("access-key", "s3-secret", reader[0], "--remove")
        source(*again, code=4, saying="reader.*differs from the backup")
        source("queue", "delete", "index")
        source("queue", "create", "index", "other/")
        source(*again, "--overwrite", code=4, saying="queue index.*run cairn queue delete")

        create = ["backup", "create", self.target, "--target-config", config, "--json"]
        source(*create, code=1, saying="another cluster")
        switched = json.loads(source(*create, "--switch-to", json.loads(source("status", "--json"))["cluster"]))
        metadata = SAFE / "masters"
        source("backup", "restore", self.target, "--target-config", config, "--metadata-to", metadata)
        source("master", "verify", metadata)
        self.assertLess(switched["sent_bytes"], metadata.stat().st_size + switched["bytes"] // 20)


class ToDirectory(ToCairn):
    target = str(SAFE / "files")

    def run_first_backup(self) -> None:
        (commands,) = code_blocks("fs/docs/backup.md", "Encrypt a directory")
        shell(commands, {"/etc/cairn": SAFE, "/srv/backup/vault": self.target})


class ToUnencryptedDirectory(ToDirectory):
    def run_first_backup(self) -> None:
        self.assertIn("omits: S3 secrets, metadata", source("backup", "create", self.target))

    def restore(self) -> None:
        restore = ["backup", "restore", self.target]
        source(*restore, saying="only --settings restores the missing access keys and queues")
        self.assertNotIn("reader", source("access-key", "list"))
        source(*restore, "--settings", saying="a new secret with: cairn access-key s3-secret NAME")
        reader = printed_key(source("access-key", "s3-secret", "reader", "--json"))
        saved_reader, before = json.loads((SAFE / "before").read_text())
        self.assertEqual(reader.id, saved_reader[0])
        self.assertEqual(describe_all(reader).split("), "), before.split("), "))

        source("backup", "create", self.target, code=1, saying="another cluster")
        source("backup", "create", self.target, "--switch-to", json.loads(source("status", "--json"))["cluster"])
        source("backup", "verify", self.target)


class ToMinio(ToCairn):
    """`make setup-full` installs MinIO."""

    def open_target(self) -> tuple[str, AccessKey]:
        key = AccessKey("backups", "a-secret-of-this-test")
        with socket.create_server(("127.0.0.1", 0)) as unused:
            address = f"127.0.0.1:{unused.getsockname()[1]}"
        settings = {"ROOT_USER": key.id, "ROOT_PASSWORD": key.secret, "BROWSER": "off", "UPDATE": "off"}
        program = Path(sys.prefix).with_name("minio") / "bin/minio"
        environment = os.environ | {f"MINIO_{name}": value for name, value in settings.items()}
        server = subprocess.Popen([program, "server", "--quiet", "--address", address, SAFE / "minio"], env=environment)
        self.addCleanup(server.wait)
        self.addCleanup(server.terminate)

        def responds() -> bool:
            try:
                return bool(client(f"http://{address}", key).list_buckets())
            except (BotoCoreError, ClientError):
                return False

        wait_until("MinIO responds", responds)
        return f"http://{address}", key
