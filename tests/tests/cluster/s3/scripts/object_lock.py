"""Retention, legal holds and the right to manage versions. The cluster has credentials."""

import os
from datetime import datetime, timedelta, timezone
from urllib.parse import urlencode

from browsers import END, form_start
from fixture import HTTP, HTTPS, cairn, client, run
from raw_http import Request, Response
from rights import printed_key
from versions import VersionsTest

DAY = timedelta(days=1)
LATER = datetime.now(timezone.utc).replace(microsecond=0) + 30 * DAY
BYPASS = {"BypassGovernanceRetention": True}
HOLD = {"ObjectLockLegalHoldStatus": "ON"}
EXIT_DEGRADED = 5


def retention(mode: str, until: datetime = LATER) -> dict:
    return {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": until}


class ObjectLock(VersionsTest):
    def setUp(self) -> None:
        super().setUp()
        self.plain, self.bucket = self.bucket, f"{self.bucket}-locked"
        self.s3.create_bucket(Bucket=self.bucket, ObjectLockEnabledForBucket=True)

    def lock_of(self, key: str, **options: object) -> dict:
        return {name: value for name, value in self.head(key, **options).items() if name.startswith("ObjectLock")}

    def retain(self, key: str, mode: str, until: datetime, **options: object) -> None:
        self.s3.put_object_retention(**self.at(key), Retention={"Mode": mode, "RetainUntilDate": until}, **options)

    def send(self, path: str, resource: str, document: str) -> Response:
        return Request("PUT", f"/{self.bucket}{path}", {resource: ""}).sign().send(document.encode())

    def write_in_each_way(self, **options: object) -> list[str]:
        self.put("put", **options)
        self.s3.copy_object(**self.at("copy"), CopySource=self.at("source"), **options)
        upload = self.upload("upload", **options).put_all([b"part"])
        upload.s3 = client(HTTPS)
        upload.complete()
        return ["put", "copy", "upload"]

    def test_new_version_has_its_own_lock_or_the_default_but_never_that_of_its_source(self) -> None:
        self.put("source", **retention("COMPLIANCE"), **HOLD)
        for key in self.write_in_each_way():
            self.assertEqual(self.lock_of(key), {}, key)
        default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}}
        self.s3.put_object_lock_configuration(Bucket=self.bucket, ObjectLockConfiguration=default)
        self.assertEqual(self.s3.get_object_lock_configuration(Bucket=self.bucket)["ObjectLockConfiguration"], default)
        for key in self.write_in_each_way():
            lock = self.lock_of(key)
            until = lock.pop("ObjectLockRetainUntilDate")
            self.assertAlmostEqual(until, datetime.now(timezone.utc) + 2 * DAY, delta=DAY / 24, msg=key)
            self.assertEqual(lock, {"ObjectLockMode": "GOVERNANCE"}, key)
        for key in self.write_in_each_way(**retention("COMPLIANCE"), **HOLD):
            self.assertEqual(self.lock_of(key), retention("COMPLIANCE") | HOLD, key)

    def test_forms_and_queries_carry_a_lock(self) -> None:
        fields = {"x-amz-object-lock-mode": "COMPLIANCE", "x-amz-object-lock-retain-until-date": LATER.isoformat()}
        conditions = [{name: value} for name, value in fields.items()]
        form = self.s3.generate_presigned_post(self.bucket, "a", dict(fields), conditions)["fields"]
        post = Request("POST", f"/{self.bucket}", headers={"content-type": "multipart/form-data; boundary=boundary"})
        for response in [post.send(form_start(form) + END), Request("PUT", f"/{self.bucket}/a", fields).sign().send()]:
            self.assertEqual(self.lock_of("a", VersionId=response.headers["x-amz-version-id"]), retention("COMPLIANCE"))
        url = self.s3.generate_presigned_url("put_object", self.at("b"))
        for unsigned in [Request.from_url("PUT", url, fields), Request.from_url("PUT", f"{url}&{urlencode(fields)}")]:
            self.assert_response(unsigned.send(), 403)

    def test_invalid_lock_stores_nothing(self) -> None:
        self.put("source")
        writes = {"put_object": {}, "copy_object": {"CopySource": self.at("source")}, "create_multipart_upload": {}}
        invalid = [{name: value} for name, value in retention("COMPLIANCE").items()]
        invalid += [retention("forever"), retention("COMPLIANCE", LATER - 60 * DAY), {"ObjectLockLegalHoldStatus": "1"}]
        cases = [(self.bucket, options, "InvalidArgument") for options in invalid]
        cases += [(self.plain, options, "InvalidRequest") for options in [retention("GOVERNANCE"), HOLD]]
        for operation, arguments in writes.items():
            for bucket, options, code in cases:
                with self.subTest(operation, options=options), self.refused(400, code):
                    getattr(self.s3, operation)(Bucket=bucket, Key="a", **arguments, **options)
        self.assertEqual(self.keys(), ["source"])
        self.s3.put_object(Bucket=self.plain, Key="a", ObjectLockLegalHoldStatus="OFF", IfNoneMatch="*")

    def test_lock_change_distinguishes_a_plain_bucket_from_a_missing_one(self) -> None:
        for bucket, status, code in [(self.plain, 400, "InvalidRequest"), ("no-such-bucket", 404, "NoSuchBucket")]:
            with self.refused(status, code):
                self.s3.put_object_legal_hold(Bucket=bucket, Key="a", LegalHold={"Status": "ON"})

    def test_retention_needs_no_namespace_and_may_have_a_time_zone(self) -> None:
        self.put("a")
        for until in [LATER, LATER.replace(year=9996, microsecond=123_000)]:
            date = until.astimezone(timezone(timedelta(hours=-8))).isoformat()
            document = f"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{date}</RetainUntilDate></Retention>"
            self.assert_response(self.send("/a", "retention", document), 200)
            self.assertEqual(self.s3.get_object_retention(**self.at("a"))["Retention"]["RetainUntilDate"], until)

    def test_no_part_of_a_document_is_ignored(self) -> None:
        self.put("a")
        default = "<DefaultRetention><Mode>COMPLIANCE</Mode><Years>{}</Years></DefaultRetention>".format
        for rule in [default(1), f"<Rule>{default('1.5')}</Rule>", "<Rule/>"]:
            contents = f"<ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}"
            response = self.send("", "object-lock", f"<ObjectLockConfiguration>{contents}</ObjectLockConfiguration>")
            self.assert_response(response, 400, "MalformedXML")
        for contents in ["<Days>1</Days>", "COMPLIANCE", "<Mode>COMPLIANCE</Mode>"]:
            response = self.send("/a", "retention", f"<Retention>{contents}</Retention>")
            self.assert_response(response, 400, "MalformedXML")

    def test_locked_key_accepts_new_versions_and_compliance_can_only_be_extended(self) -> None:
        locked = {"VersionId": self.put("a", b"locked", **retention("COMPLIANCE"))["VersionId"]}
        self.put("a")
        self.delete("a")
        self.retain("a", "COMPLIANCE", LATER + DAY, **locked)
        for mode, until in [("COMPLIANCE", LATER), ("GOVERNANCE", LATER + 2 * DAY)]:
            with self.refused(403, "AccessDenied"):
                self.retain("a", mode, until, **locked, **BYPASS)
        [error] = self.delete_all([{"Key": "a"} | locked], **BYPASS)["Errors"]
        self.assertEqual((error["Code"], error["VersionId"]), ("AccessDenied", locked["VersionId"]))
        self.assertEqual(self.lock_of("a", **locked), retention("COMPLIANCE", LATER + DAY))
        self.assertEqual((self.get("a", **locked), len(self.versions("a"))), (b"locked", 3))

    def test_bypass_ends_governance_but_not_a_hold(self) -> None:
        version = self.at("a") | {"VersionId": self.put("a", **retention("GOVERNANCE"), **HOLD)["VersionId"]}
        with self.refused(403, "AccessDenied"):
            self.s3.delete_object(**version, **BYPASS)
        self.s3.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
        self.assertEqual(self.s3.get_object_legal_hold(**version)["LegalHold"], {"Status": "OFF"})
        with self.refused(403, "AccessDenied"):
            self.s3.put_object_retention(**version, Retention={})
        self.s3.put_object_retention(**version, Retention={}, **BYPASS)
        with self.refused(404, "NoSuchObjectLockConfiguration"):
            self.s3.get_object_retention(**version)
        self.s3.delete_object(**version)
        self.s3.delete_bucket(Bucket=self.bucket)

    def test_bucket_deletion_and_administrators_respect_locks(self) -> None:
        version = self.put("a", **retention("COMPLIANCE"))["VersionId"]
        run(os.environ["TEST_CAIRN"], "rm", "--purge", "--yes", f"{self.bucket}/a", exit_codes=[EXIT_DEGRADED])
        self.assertEqual(self.keys(), [])
        with self.refused(409, "BucketNotEmpty"):
            self.s3.delete_bucket(Bucket=self.bucket)
        run(os.environ["TEST_CAIRN"], "rm", "-r", "--yes", f"{self.bucket}/", exit_codes=[1, EXIT_DEGRADED])
        with self.refused(409, "InvalidBucketState"):
            self.set_status("Suspended")
        self.assertEqual(self.get("a", VersionId=version), b"data")

    def test_creation_with_object_lock_never_succeeds_without_it(self) -> None:
        self.s3.create_bucket(Bucket=self.bucket, ObjectLockEnabledForBucket=True)
        with self.refused(409, "InvalidBucketState"):
            self.s3.create_bucket(Bucket=self.plain, ObjectLockEnabledForBucket=True)
        self.assertNotIn("Status", self.s3.get_bucket_versioning(Bucket=self.plain))

    def sign_with(self, *rights: str) -> None:
        options = [f"--{right}={self.plain}*" for right in rights]
        self.s3 = client(HTTP, printed_key(cairn("key", "create", self.bucket, *options, "--s3", "--json")))

    def test_ordinary_rights_destroy_no_version(self) -> None:
        self.sign_with("all")
        unlocked = self.put("a", ObjectLockLegalHoldStatus="OFF")["VersionId"]
        self.put("a", **retention("GOVERNANCE"))
        self.retain("a", "GOVERNANCE", LATER + DAY, **BYPASS)
        calls = {
            "destroy": lambda: self.delete("a", VersionId=unlocked),
            "shorten": lambda: self.retain("a", "GOVERNANCE", LATER, **BYPASS),
            "put with a hold": lambda: self.put("a", **HOLD),
            "upload with a hold": lambda: self.upload("a", **HOLD),
            "create": lambda: self.s3.create_bucket(Bucket=f"{self.bucket}-new", ObjectLockEnabledForBucket=True),
        }
        for name, call in calls.items():
            with self.subTest(name), self.refused(403, "AccessDenied"):
                call()
        self.assertEqual(len(self.s3.list_buckets()["Buckets"]), 2)
        self.assertTrue(self.delete("a", **BYPASS)["DeleteMarker"])
        self.s3.put_object(Bucket=self.plain, Key="a")
        self.s3.delete_object(Bucket=self.plain, Key="a", VersionId="null", **BYPASS)

    def test_repeated_put_needs_the_stored_lock(self) -> None:
        self.sign_with("write", "list")
        version = self.put("a", **retention("COMPLIANCE"))["VersionId"]
        self.assertEqual(self.put("a", **retention("COMPLIANCE"))["VersionId"], version)
        with self.refused(403, "AccessDenied"):
            self.put("a", **retention("COMPLIANCE", LATER + DAY))
        with self.refused(403, "AccessDenied"):
            self.s3.get_object_retention(**self.at("a"))
