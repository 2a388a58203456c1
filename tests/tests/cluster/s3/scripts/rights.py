"""The rights of an access key, quotas and `worm` apply to S3 requests. The cluster has credentials."""

import json

from botocore.exceptions import ClientError

from fixture import DEV_DIR, HTTP, HTTPS, MIB, AccessKey, BucketTest, Upload, cairn, client, content, wait_until
from raw_http import Request


def printed_key(output):
    fields = json.loads(output)
    return AccessKey(fields["s3_access_key_id"], fields["s3_secret_access_key"])


class RightsTest(BucketTest):
    def create_key(self, **prefixes):
        """Creates an access key that is named after the bucket, with rights on prefixes inside the bucket."""
        rights = [f"--{right}={self.bucket}/{prefix}" for right, prefix in prefixes.items()]
        files = ["--authority", DEV_DIR / "security/authority.pem", "--output", self.scratch / "key.pem"]
        return printed_key(cairn("key", "create", self.bucket, *rights, *files, "--s3", "--json"))

    def assert_all_refused(self, code, calls):
        for name, call in calls.items():
            with self.subTest(name), self.refused(403, code):
                call()

    def overwrites(self, s3, key, source):
        """Returns a call for each way to replace the object `key`."""
        tag = self.head(key)["ETag"]
        return {
            "put": lambda: s3.put_object(**self.at(key), Body=b"new"),
            "put if-match": lambda: s3.put_object(**self.at(key), Body=b"new", IfMatch=tag),
            "copy": lambda: s3.copy_object(**self.at(key), CopySource=self.at(source)),
            "copy onto itself": lambda: s3.copy_object(
                **self.at(key), CopySource=self.at(key), MetadataDirective="REPLACE"
            ),
            "complete": lambda: Upload(s3, self.bucket, key).put_all([b"new"]).complete(),
            "complete if-match": lambda: Upload(s3, self.bucket, key).put_all([b"new"]).complete(IfMatch=tag),
        }


class Prefixes(RightsTest):
    def test_key_works_only_below_its_prefix(self):
        s3 = client(HTTP, self.create_key(all="in/"))
        self.put("out/object", b"private")
        foreign = self.upload("out/upload").put_all([b"private"])
        s3.put_object(**self.at("in/object"), Body=b"data")
        Upload(s3, self.bucket, "in/parts").put_all([b"data"]).complete()
        self.assertEqual(s3.get_object(**self.at("in/parts"))["Body"].read(), b"data")
        listed = s3.list_objects_v2(Bucket=self.bucket, Prefix="in/")["Contents"]
        self.assertEqual([entry["Key"] for entry in listed], ["in/object", "in/parts"])

        own, outside = Upload(s3, self.bucket, "in/upload"), self.at("out/object")
        foreign.s3 = s3
        calls = {
            "get": lambda: s3.get_object(**outside),
            "get missing": lambda: s3.get_object(**self.at("out/missing")),
            "get tags": lambda: s3.get_object_tagging(**outside),
            "put": lambda: s3.put_object(**self.at("out/new")),
            "delete": lambda: s3.delete_object(**outside),
            "list": lambda: s3.list_objects_v2(Bucket=self.bucket, Prefix="out/"),
            "list versions": lambda: s3.list_object_versions(Bucket=self.bucket, Prefix="out/"),
            "list uploads": lambda: s3.list_multipart_uploads(Bucket=self.bucket, Prefix="out/"),
            "copy from": lambda: s3.copy_object(**self.at("in/copy"), CopySource=outside),
            "copy to": lambda: s3.copy_object(**self.at("out/copy"), CopySource=self.at("in/object")),
            "copy part from": lambda: own.copy(1, outside),
            "create upload": lambda: Upload(s3, self.bucket, "out/new"),
            "upload part": lambda: foreign.put(2, b"data"),
            "list parts": foreign.listed_parts,
            "complete": foreign.complete,
            "abort": lambda: s3.abort_multipart_upload(**foreign.target),
            "create bucket": lambda: s3.create_bucket(Bucket=f"{self.bucket}-new"),
            "delete bucket": lambda: s3.delete_bucket(Bucket=self.bucket),
        }
        self.assert_all_refused("AccessDenied", calls)
        with self.refused(404, "NoSuchUpload"):
            s3.list_parts(**self.at("in/upload"), UploadId=foreign.id)

        both = {"Objects": [{"Key": "in/object"}, {"Key": "out/object"}]}
        response = s3.delete_objects(Bucket=self.bucket, Delete=both)
        self.assertEqual([entry["Key"] for entry in response["Deleted"]], ["in/object"])
        self.assertEqual(
            [(error["Key"], error["Code"]) for error in response["Errors"]], [("out/object", "AccessDenied")]
        )
        self.assertEqual(self.keys(), ["in/parts", "out/object"])

    def test_bucket_list_hides_other_buckets(self):
        s3 = client(HTTP, self.create_key(all=""))
        self.new_bucket()
        self.assertEqual([bucket["Name"] for bucket in s3.list_buckets()["Buckets"]], [self.bucket])

    def test_read_right_allows_nothing_else(self):
        s3 = client(HTTP, self.create_key(read=""))
        self.put("object")
        self.assertEqual(s3.get_object(**self.at("object"))["Body"].read(), b"data")
        calls = {"list": lambda: s3.list_objects(Bucket=self.bucket), "put": lambda: s3.put_object(**self.at("new"))}
        self.assert_all_refused("AccessDenied", calls | {"delete": lambda: s3.delete_object(**self.at("object"))})

    def test_write_without_delete_replaces_nothing(self):
        s3 = client(HTTP, self.create_key(read="", write=""))
        s3.put_object(**self.at("object"), Body=b"first")
        Upload(s3, self.bucket, "source").put_all([b"source"]).complete()
        delete = {"delete": lambda: s3.delete_object(**self.at("object"))}
        self.assert_all_refused("AccessDenied", self.overwrites(s3, "object", "source") | delete)
        self.assert_object("object", b"first")


class Revocation(RightsTest):
    def setUp(self):
        super().setUp()
        self.key = self.create_key(all="")
        self.put("object")

    def read(self, endpoint=HTTP, key=None):
        return client(endpoint, key or self.key).get_object(**self.at("object"))["Body"].read()

    def assert_revoked(self):
        self.assert_all_refused(None, {HTTP: self.read, HTTPS: lambda: self.read(HTTPS)})

    def test_disabling_applies_immediately_on_every_gateway(self):
        url = client(HTTP, self.key, "s3v4").generate_presigned_url("get_object", self.at("object"))
        self.assertEqual([self.read(), self.read(HTTPS), Request.from_url("GET", url).send().body], [b"data"] * 3)
        cairn("key", "disable", self.bucket)
        self.assert_revoked()
        self.assert_response(Request.from_url("GET", url).send(), 403)
        cairn("key", "enable", self.bucket)
        self.assertEqual(self.read(), b"data")

    def test_disabling_stops_uploads_in_flight(self):
        upload = Upload(client(HTTP, self.key), self.bucket, "parts").put_all([b"data"])
        data = content(MIB)
        requests = [Request("PUT", f"/{self.bucket}/new")]
        requests.append(Request("PUT", f"/{self.bucket}/parts", {"uploadId": upload.id, "partNumber": 2}))
        connections = [request.sign(key=self.key).open_accepted(len(data)) for request in requests]
        for connection in connections:
            connection.sendall(data[:-1])
        cairn("key", "disable", self.bucket)
        for request, connection in zip(requests, connections):
            self.assert_response(request.finish(connection, data[-1:]), 403)
        with self.refused(403):
            upload.complete()
        upload.s3 = self.s3
        self.assertEqual((self.keys(), upload.listed_parts()), (["object"], list(upload.etags.items())))

    def test_expiry(self):
        def is_refused():
            try:
                self.read()
            except ClientError:
                return True
            return False

        self.assertFalse(is_refused())
        cairn("key", "enable", self.bucket, "--expires", "2s")
        wait_until("the access key has expired", is_refused)
        self.assert_revoked()

    def test_new_secret_replaces_the_old_one(self):
        self.assertEqual(self.read(), b"data")
        renewed = printed_key(cairn("key", "s3-secret", self.bucket, "--json"))
        self.assert_revoked()
        self.key = renewed
        self.assertEqual(self.read(), b"data")
        cairn("key", "s3-secret", self.bucket, "--remove")
        self.assert_revoked()


class ClusterRules(RightsTest):
    def test_quota(self):
        s3 = client(HTTP, self.create_key(all=""))
        cairn("quota", "set", f"{self.bucket}/", "--bytes", "1MiB")
        data = content(600_000)
        s3.put_object(**self.at("first"), Body=data)
        writes = {
            "put": lambda: s3.put_object(**self.at("second"), Body=data),
            "copy": lambda: s3.copy_object(**self.at("second"), CopySource=self.at("first")),
            "multipart": lambda: Upload(s3, self.bucket, "second").put_all([data]).complete(),
        }
        self.assert_all_refused("QuotaExceeded", writes)
        self.assertEqual(self.keys(), ["first"])
        s3.delete_object(**self.at("first"))
        writes["multipart"]()
        self.assert_object("second", data)

    def test_overwrite_policy_applies_before_the_next_heartbeat(self) -> None:
        self.addCleanup(cairn, "settings", "set", "--overwrite", "replace")
        self.put("object", b"first")
        for _ in range(5):
            cairn("settings", "set", "--overwrite", "worm")
            with self.refused(403, "AccessDenied"):
                self.put("object", b"refused")
            with self.refused(403, "AccessDenied"):
                self.put("object", bytes(1 << 20))
            cairn("settings", "set", "--overwrite", "replace")
            self.put("object", b"replaced")

    def test_audit_trail_names_the_caller_of_a_deletion(self):
        def logged():
            lines = (DEV_DIR / "log/master-1.log").read_text().splitlines()
            return [line for line in lines if "a file was deleted" in line and f'"{self.bucket}/object"' in line]

        self.addCleanup(cairn, "settings", "set", "--log-deletions", "off")
        cairn("settings", "set", "--log-deletions", "on")
        key = self.create_key(all="")
        self.s3 = client(HTTP, key)
        self.put("object")
        self.put("object", content(MIB))
        self.upload("object").put_all([b"data"]).complete()
        self.s3.delete_object(**self.at("object"))
        self.put("object")
        self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": [{"Key": "object"}]})
        wait_until("all removals are logged", lambda: len(logged()) == 4)
        for line in logged():
            self.assertRegex(line, f'identity="{key.id}.* gateway=')

    def test_worm(self):
        self.addCleanup(cairn, "settings", "set", "--overwrite", "replace")
        cairn("settings", "set", "--overwrite", "worm")
        self.put("object", b"first")
        upload = self.upload("source").put_all([b"a part is not a file yet"])
        upload.put(1, b"source")
        upload.complete()
        self.assert_all_refused("AccessDenied", self.overwrites(self.s3, "object", "source"))
        self.assert_object("object", b"first")
        self.assert_object("source", b"source")
