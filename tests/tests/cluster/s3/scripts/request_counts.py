"""Versioning adds no requests to the masters."""

import json
import re
import urllib.request
from collections import Counter

from fixture import DEADLINE_S, DEV_DIR, BucketTest, cairn

# No limit exceeds the requests of release 0.4.0, which had no versioning. Each includes the lookup of the access key.
LIMITS = {
    "put_object": 3,
    "get_object": 2,
    "head_object": 2,
    "copy_object": 4,
    "put_object_tagging": 4,
    "get_object_tagging": 2,
    "list_objects_v2": 3,
    "list_object_versions": 3,
    "get_bucket_versioning": 2,
    "multipart upload": 19,
    "delete_object": 3,
    "delete_objects": 7,
}
# Background jobs can only add requests, so one attempt within the limit suffices.
ATTEMPTS = 10


class RequestCounts(BucketTest):
    def setUp(self) -> None:
        super().setUp()
        daemons = json.loads(cairn("dev", "status", "--json", "--dir", DEV_DIR))["daemons"]
        [self.master] = [daemon["http"] for daemon in daemons if daemon["name"].startswith("master-")]

    def served(self) -> Counter[str]:
        """Returns the master's requests by method, except periodic ones and those for the metrics."""
        with urllib.request.urlopen(f"http://{self.master}/metrics", timeout=DEADLINE_S) as response:
            metrics, counts = response.read().decode(), Counter()
        pattern = r'^cairn_request_duration_seconds_count.*method="(\w+)".* (\d+)$'
        for method, count in re.findall(pattern, metrics, re.MULTILINE):
            if not re.search("Heartbeat|Lifecycle|Status|Activity", method):
                counts[method] += int(count)
        return counts

    def requests_of(self, operation: str) -> Counter[str]:
        key = {"Key": "object"}
        arguments = {
            "put_object": key | {"Body": b"new"},
            "copy_object": {"Key": "copy", "CopySource": self.at("object")},
            "put_object_tagging": key | {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}},
            "list_objects_v2": {},
            "list_object_versions": {},
            "get_bucket_versioning": {},
            "delete_objects": {"Delete": {"Objects": [{"Key": str(number)} for number in range(1000)]}},
        }
        self.put("object")
        before = self.served()
        if operation == "multipart upload":
            self.upload("object").put_all([b"part"]).complete()
        else:
            response = getattr(self.s3, operation)(Bucket=self.bucket, **arguments.get(operation, key))
            if "Body" in response:
                response["Body"].read()
        return self.served() - before

    def test_bucket_without_versioning(self) -> None:
        for operation, limit in LIMITS.items():
            with self.subTest(operation):
                for _ in range(ATTEMPTS):
                    requests = self.requests_of(operation)
                    if requests.total() <= limit:
                        break
                self.assertIn(requests.total(), range(1, limit + 1), requests)
