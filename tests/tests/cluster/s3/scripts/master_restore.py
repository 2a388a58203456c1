"""Objects that are newer than the masters' backup return after a restore. The cluster has one master."""

import json
import os
import shutil

from botocore.exceptions import ClientError

from fixture import DEV_DIR, DEV_KEY, PART, BucketTest, allow, cairn, content, policy, run, wait_until

HEADERS = {"ContentType": "text/x-test", "Metadata": {"a": "b"}}
# The exit codes for a cluster that is ready, not ready or unreachable.
STARTING = (0, 5, 6)


def all_nodes_respond():
    nodes = run(os.environ["TEST_CAIRN"], "node", "list", "--json", exit_codes=STARTING)
    return nodes and all(node["state"] == "active" for node in json.loads(nodes))


class MasterRestore(BucketTest):
    def describe(self, target):
        response = self.s3.get_object(**target)
        fields = [response[name] for name in ["ETag", "ContentType", "Metadata", "LastModified"]]
        return target, fields, hash(response["Body"].read())

    def gateway_writes(self):
        try:
            return self.put("probe", content(5000))
        except ClientError as error:
            self.assertEqual(error.response["ResponseMetadata"]["HTTPStatusCode"], 503)
            return False

    def test_objects_return_with_their_bucket_etag_and_metadata(self):
        first, last = content(PART), content(300_000)
        self.put("replaced", content(9000), ACL="public-read")
        self.put("source", first, **HEADERS, ACL="public-read")
        self.s3.put_bucket_policy(Bucket=self.bucket, Policy=policy(allow("GetObject", f"{self.bucket}/copy")))
        spanning, still_open = self.upload("spanning", **HEADERS), self.upload("open")
        for upload in [spanning, still_open]:
            upload.copy(1, self.at("source"))
        cairn("master", "backup", self.scratch / "masters")

        for upload in [spanning, still_open]:
            upload.put(2, last)
        spanning.complete()
        self.upload("replaced", **HEADERS).put_all([first, b"inline"]).complete()
        self.s3.copy_object(**self.at("copy"), CopySource=self.at("source"))
        targets = [self.at(key) for key in ["spanning", "replaced", "copy"]]
        old_bucket, self.bucket = self.bucket, self.new_bucket()
        self.upload("directory/tiny", **HEADERS).put_all([b"tiny"]).complete()
        for key in ["put", "recoded"]:
            self.put(key, last, **HEADERS)
        cairn("recode", f"{self.bucket}/recoded", "--layout", "1+1")
        self.s3.copy_object(**self.at("copy"), CopySource=self.at("put"))
        unfinished = self.upload("unfinished").put_all([last])
        targets += [self.at(key) for key in ["directory/tiny", "put", "recoded", "copy"]]
        expected = [self.describe(target) for target in targets]

        cairn("dev", "kill", "--dir", DEV_DIR, "master-1")
        shutil.rmtree(DEV_DIR / "data/master-1")
        restored = cairn("master", "restore", "--config", DEV_DIR / "config/master-1.toml", self.scratch / "masters")
        cairn("dev", "start", "--dir", DEV_DIR, "master-1")
        wait_until("all nodes respond", all_nodes_respond)
        adopted = json.loads(cairn("orphans", "adopt", "--all", "--json"))
        cairn("orphans", "delete", "--yes")
        cairn("ready", "--wait")
        with self.assertRaises(ClientError) as suspended:
            self.s3.list_objects_v2(Bucket=self.bucket)
        self.assertIn(suspended.exception.response["ResponseMetadata"]["HTTPStatusCode"], (403, 503))
        cairn("access-key", "enable", DEV_KEY.id)
        wait_until("the gateway writes", self.gateway_writes)

        self.assertEqual([self.describe(target) for target in targets], expected)
        for number, target in enumerate(targets):
            cairn("get", "{Bucket}/{Key}".format(**target), self.scratch / str(number))
        self.assertIn("S3 copies and completions made while the nodes were full", restored)
        self.assertIn(DEV_KEY.id, restored.partition("S3 secrets")[2])
        self.assertEqual(adopted["closed_directories"], [f"{self.bucket}/", f"{self.bucket}/directory/"])
        part = f".s3/recovered/{self.bucket}/unfinished/{unfinished.id}/00001"
        self.assertEqual([kept["kept_as"] for kept in adopted["kept"] if kept["key"].startswith(".s3/")], [part])
        self.bucket = old_bucket
        self.assertEqual(self.public_keys(), ["copy", "source"])
        uploads = self.s3.list_multipart_uploads(Bucket=self.bucket)["Uploads"]
        self.assertEqual([upload["Key"] for upload in uploads], ["open"])
        still_open.complete()
        self.assert_object("open", first + last)
