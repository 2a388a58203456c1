"""The commands of `fs/docs/minio.md` move a bucket from a real MinIO, and back.

`make setup-full` installs MinIO and mc.
"""

import os
import re
import secrets
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

from botocore.exceptions import BotoCoreError, ClientError

from fixture import DEADLINE_S, HTTP, MIB, AccessKey, BucketTest, client, content, run, wait_until

PROGRAMS = Path(sys.prefix).with_name("minio") / "bin"
GUIDE = Path(__file__).parents[5] / "fs/docs/minio.md"
NAMES = ["a b/c+d&e=f.txt", "é/日本語 😀", "100%2F<>\"'", "?#;,:@$", "back\\slash", " spaces ", "tab\there", "n" * 255]
# mc does not copy `Expires`, even between two buckets of MinIO.
HEADERS = {
    "ContentType": "application/pdf",
    "ContentDisposition": 'attachment; filename="Résumé.pdf"',
    "ContentEncoding": "br",
    "ContentLanguage": "fr",
    "CacheControl": "public, max-age=60",
    "Metadata": {"owner": "a b", "with_underscore": "1"},
}
TAGS = "team=web&a%20b=c%2Bd%2F%3D&empty="


def describe(s3, bucket):
    """Returns the contents, headers and tags of each object."""
    objects = {}
    for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", []):
        target = {"Bucket": bucket, "Key": entry["Key"]}
        response = s3.get_object(**target)
        tags = {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**target)["TagSet"]}
        headers = {name: response[name] for name in HEADERS if name in response}
        objects[entry["Key"]] = hash(response["Body"].read()), headers, tags
    return objects


class Migration(BucketTest):
    def setUp(self):
        super().setUp()
        self.key = AccessKey("web-application", secrets.token_hex(16))
        with socket.create_server(("127.0.0.1", 0)) as unused:
            address = f"127.0.0.1:{unused.getsockname()[1]}"
        settings = {"ROOT_USER": self.key.id, "ROOT_PASSWORD": self.key.secret, "BROWSER": "off", "UPDATE": "off"}
        environment = os.environ | {f"MINIO_{name}": value for name, value in settings.items()}
        command = [PROGRAMS / "minio", "server", "--quiet", "--address", address, self.scratch / "minio"]
        self.server = subprocess.Popen(command, env=environment)
        self.addCleanup(self.server.wait)
        self.addCleanup(self.server.kill)
        self.minio = client(f"http://{address}", self.key)
        wait_until("MinIO responds", self.minio_responds)

    def minio_responds(self):
        self.assertIsNone(self.server.poll())
        try:
            return self.minio.list_buckets()
        except (BotoCoreError, ClientError):
            return False

    def shell(self, script):
        script = f'cd "$SCRATCH"; cairn() {{ "$TEST_CAIRN" "$@"; }}\n{script}'
        variables = {"MINIO_URL": self.minio.meta.endpoint_url, "CAIRN_URL": HTTP, "SCRATCH": self.scratch}
        return run("bash", "-eo", "pipefail", "-c", script, PATH=f"{PROGRAMS}:{os.environ['PATH']}", **variables)

    def test_bucket_moves_in_and_back(self):
        def put(key, data=b"data", **options):
            self.minio.put_object(Bucket="photos", Key=key, Body=data, **options)

        self.minio.create_bucket(Bucket="photos")
        for seed, name in enumerate(NAMES):
            put(name, content(5000, seed), Tagging=f"number={seed}")
        for name, size in {"empty": 0, "document": 300_000, "multipart": 17 * MIB}.items():
            put(name, content(size), Tagging=TAGS, **HEADERS)
        put("reduced", StorageClass="REDUCED_REDUNDANCY")
        for name in ["public/logo", "changed", "same size", "report😀&deleted"]:
            put(name)
        variables = f"AWS_ACCESS_KEY_ID={self.key.id}\nAWS_SECRET_ACCESS_KEY={self.key.secret}\n"
        (self.scratch / "web.env").write_text(variables)

        copy, settings, switch = re.findall(r"```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL)
        self.shell(copy)
        self.shell("mc anonymous set download minio/photos/public/")
        self.shell("mc ilm rule add --prefix tmp/ --expire-days 7 minio/photos")
        self.shell(settings)
        moved = client(key=self.key)
        self.assertEqual(describe(moved, "photos"), describe(self.minio, "photos"))

        self.assertIn("-", moved.head_object(Bucket="photos", Key="multipart")["ETag"])
        put("changed", b"other data")
        put("same size", b"DATA")
        self.minio.delete_object(Bucket="photos", Key="report😀&deleted")
        # Cairn lists times in whole seconds, and `mc diff` reports a copy that seems older than its source.
        time.sleep(1)
        self.shell(switch)
        expected = describe(self.minio, "photos")
        self.assertEqual(describe(moved, "photos"), expected)
        self.assertEqual(self.shell(switch.splitlines()[-1]), "")
        (rule,) = moved.get_bucket_lifecycle_configuration(Bucket="photos")["Rules"]
        self.assertEqual((rule["Filter"], rule["Expiration"]), ({"Prefix": "tmp/"}, {"Days": 7}))
        with urllib.request.urlopen(f"{HTTP}/photos/public/logo", timeout=DEADLINE_S) as response:
            self.assertEqual(response.read(), b"data")
        with self.assertRaisesRegex(urllib.error.HTTPError, "403"):
            urllib.request.urlopen(f"{HTTP}/photos/document", timeout=DEADLINE_S)

        self.shell("mc mb minio/back; mc mirror --preserve cairn/photos minio/back")
        self.assertEqual(describe(self.minio, "back"), expected)
