"""Nothing that a mount can edit makes an object public. The mount shows all keys."""

import os
import shutil
from pathlib import Path

from fixture import BucketTest, allow, policy, wait_until
from raw_http import Request

MOUNT = Path(os.environ["TEST_MOUNT"])


class PublicMount(BucketTest):
    def test_mount_cannot_publish(self):
        root, document = MOUNT / self.bucket, policy(allow("GetObject", f"{self.bucket}/link"))
        self.s3.put_bucket_policy(Bucket=self.bucket, Policy=document)
        for key in ["appended", "kept"]:
            self.put(key, ACL="public-read")
        self.put("secret", b"private")
        wait_until("the mount shows the objects", (root / "secret").exists)
        self.assertEqual(os.listxattr(root), [])
        (root / "kept").chmod(0o666)
        shutil.copystat(root / "kept", root / "secret")
        shutil.copy2(root / "kept", root / "copy")
        (root / "link").symlink_to("secret")
        with open(root / "appended", "ab", buffering=0) as file:
            file.write(b"more")
            os.fsync(file.fileno())
        wait_until("the gateway shows the files", lambda: len(self.keys()) == 5)
        self.assertEqual(self.public_keys(), ["kept", "link"])
        self.assertEqual(Request("GET", f"/{self.bucket}/link").send().body, b"secret")

        self.assertRaises(PermissionError, root.rename, MOUNT / "renamed-bucket")
        self.assertEqual(self.public_keys(), ["kept", "link"])
