"""Public access, lifecycle rules, their backups, and imported access keys. The cluster has credentials."""

import json
import os
from contextlib import nullcontext
from datetime import datetime, timezone

from botocore import UNSIGNED

from fixture import HTTP, AccessKey, allow, cairn, client, content, policy, run, wait_until
from raw_http import Request
from rights import RightsTest

PUBLIC = {"ACL": "public-read"}
EXPIRED = {"Status": "Enabled", "Expiration": {"Date": datetime(2020, 1, 1, tzinfo=timezone.utc)}}
TAG = {"Key": "a", "Value": "b"}


class BucketSettings(RightsTest):
    def publish(self, pattern, *statements):
        document = policy(allow("GetObject", f"{self.bucket}/{pattern}"), *statements)
        self.s3.put_bucket_policy(Bucket=self.bucket, Policy=document)
        return document

    def set_rules(self, *rules):
        self.s3.put_bucket_lifecycle_configuration(Bucket=self.bucket, LifecycleConfiguration={"Rules": rules})

    def assert_no_settings(self):
        for call, code in [
            (self.s3.get_bucket_policy, "NoSuchBucketPolicy"),
            (self.s3.get_bucket_tagging, "NoSuchTagSet"),
            (self.s3.get_bucket_lifecycle_configuration, "NoSuchLifecycleConfiguration"),
            (self.s3.get_object_lock_configuration, "ObjectLockConfigurationNotFoundError"),
        ]:
            with self.refused(404, code):
                call(Bucket=self.bucket)
        self.assertEqual(len(self.s3.get_bucket_acl(Bucket=self.bucket)["Grants"]), 1)

    def test_only_what_was_published_is_public_until_the_setting_forbids_it(self):
        anonymous = client(signature_version=UNSIGNED)
        for key, options in [("open/a", {}), ("open", {}), ("own", PUBLIC)]:
            self.put(key, **options)
        listing = allow("ListBucket", self.bucket, Condition={"StringEquals": {"s3:prefix": ["open/"]}})
        document = self.publish("open/*", listing)
        with self.refused(400, "MalformedPolicy"):
            self.publish("*", allow("GetObject", f"{self.bucket}/secret", Effect="Deny"))
        self.assertEqual(self.s3.get_bucket_policy(Bucket=self.bucket)["Policy"], document)
        self.assertEqual(self.public_keys(), ["open/a", "own"])
        self.assertEqual(anonymous.list_objects_v2(Bucket=self.bucket, Prefix="open/")["KeyCount"], 1)
        for prefix in ["", "open", "open/a"]:
            with self.refused(403):
                anonymous.list_objects_v2(Bucket=self.bucket, Prefix=prefix)
        html = {"ResponseContentType": "text/html"}
        for key, options, status in [("open/missing", {}, 404), ("missing", {}, 403), ("own", html, 400)]:
            with self.refused(status):
                anonymous.get_object(**self.at(key), **options)
        lines = {line.strip() for line in cairn("status").splitlines() if f"{self.bucket}/" in line}
        self.assertEqual(lines, {f"read {self.bucket}/open/*", f"list {self.bucket}/open/", f"read {self.bucket}/own"})

        self.addCleanup(cairn, "settings", "set", "--public-access", "on")
        cairn("settings", "set", "--public-access", "off")
        self.assertEqual(self.public_keys(), [])
        calls = {
            "policy": lambda: self.publish("*"),
            "put": lambda: self.put("new", **PUBLIC),
            "bucket": lambda: self.s3.create_bucket(Bucket=f"{self.bucket}-new", **PUBLIC),
        }
        self.assert_all_refused("AccessDenied", calls)

    def test_acl_belongs_to_one_key_and_its_contents(self):
        for key in ["recoded", "replaced", "renamed", "undeleted", "withdrawn"]:
            self.put(key, content(5000), **PUBLIC)
        writer, upload = client(HTTP, self.create_key(all="")), self.upload("parts", **PUBLIC).put_all([b"data"])
        upload.s3 = writer
        withdraw = {"ACL": "private", **self.at("withdrawn")}
        self.assert_all_refused(None, {"complete": upload.complete, "acl": lambda: writer.put_object_acl(**withdraw)})
        upload.s3 = self.s3
        upload.complete()
        self.s3.put_object_acl(**withdraw)
        writer.put_object(**self.at("replaced"))
        writer.copy_object(**self.at("copy"), CopySource=self.at("recoded"))
        writer.delete_object(**self.at("undeleted"))
        cairn("undelete", f"{self.bucket}/undeleted")
        cairn("mv", f"{self.bucket}/renamed", f"{self.bucket}/moved")
        writer.put_object(**self.at("renamed"))
        cairn("recode", f"{self.bucket}/recoded", "--layout", "1+1")
        self.assertEqual(self.public_keys(), ["parts", "recoded", "undeleted"])

    def test_site_is_public_again_after_an_undo_by_a_publisher(self) -> None:
        for key, options in [("open", {}), ("own", PUBLIC), ("private", {})]:
            self.put(key, **options)
        self.publish("open")
        self.s3.put_bucket_tagging(Bucket=self.bucket, Tagging={"TagSet": [TAG]})
        rule = EXPIRED | {"ID": "one", "Filter": {"Prefix": "tmp/"}}
        self.set_rules(rule)
        self.create_key(all="")
        site, program = f"{self.bucket}/", os.environ["TEST_CAIRN"]
        point = json.loads(cairn("changes", site, "--limit", "1", "--json"))["after"]
        remove = ["rm", "-r", site]
        undo, revert = ["undo", self.bucket, "--all", "--pause", "1m"], ["revert", "-r", site, "--at", point]

        cairn(*remove)
        undo += ["--change", str(json.loads(run(program, *undo, "--json", exit_codes=[2]).splitlines()[0])["change"])]
        report = run(program, *undo, "--yes", "--json", "--access-key", self.scratch / "key.pem", exit_codes=[5])
        self.assertEqual((json.loads(report)["unrestored_settings"], self.public_keys()), (2, []))
        self.assertIn(f"publish {site}own", run(program, *undo, exit_codes=[2]))
        for accident, cure in [(["ls"], undo), (remove, ["undelete", "-r", site]), (remove, revert)]:
            cairn(*accident)
            cairn(*cure, "--yes")
            self.assertEqual(self.public_keys(), ["open", "own"], cure)
            self.assertEqual(self.s3.get_bucket_tagging(Bucket=self.bucket)["TagSet"], [TAG])
            restored = self.s3.get_bucket_lifecycle_configuration(Bucket=self.bucket)["Rules"]
            self.assertEqual(restored, [rule | {"Status": "Disabled"}])

        cairn("rm", f"{site}own")
        self.put("own", b"secret")
        deletion = json.loads(cairn("changes", f"{site}own", "--program", "rm", "--limit", "1", "--json"))["change"]
        run(program, "undo", f"{site}own", "--change", str(deletion), "--yes", exit_codes=[5])
        self.assertEqual(self.public_keys(), ["open"])

    def test_undo_neither_names_nor_deletes_what_came_from_beyond_its_rights(self) -> None:
        self.put("secret")
        self.create_key(all="own/")
        point = json.loads(cairn("changes", f"{self.bucket}/", "--limit", "1", "--json"))["after"]
        cairn("mv", f"{self.bucket}/secret", f"{self.bucket}/own/file")
        move = json.loads(cairn("changes", f"{self.bucket}/own/", "--limit", "1", "--json"))["change"]
        for command in [["undo", "--change", str(move)], ["revert", "-r", "--at", point]]:
            options = [f"{self.bucket}/own", "--yes", "--access-key", self.scratch / "key.pem"]
            self.assertNotIn("secret", run(os.environ["TEST_CAIRN"], *command, *options, exit_codes=[5]))
        self.assertEqual(self.keys(), ["own/file"])

    def test_undo_separates_two_users_of_one_gateway(self) -> None:
        other = client(HTTP, self.create_key(all=""))
        for key in "abcd":
            self.put(key)
        for s3, key in zip([other, self.s3] * 2, "abcd"):
            s3.delete_object(**self.at(key))
        found = json.loads(cairn("changes", f"{self.bucket}/", "--user", self.bucket, "--pause", "1m", "--json"))
        self.assertEqual((found["program"], found["origin"]["program"], found["deleted"]), ("s3", "Boto3", 2))
        undo = ["undo", self.bucket, "--yes", "--pause"]
        run(os.environ["TEST_CAIRN"], *undo, "0s", exit_codes=[2])
        cairn(*undo, "1m", "--change", str(found["change"]))
        self.assertEqual(self.keys(), ["a", "c"])

    def test_policy_may_have_a_byte_order_mark(self) -> None:
        self.put("open")
        document = policy(allow("GetObject", f"{self.bucket}/open"))
        request = Request("PUT", f"/{self.bucket}", {"policy": ""}).sign()
        self.assertIn(b"save it as UTF-8", request.send(document.encode("utf-16-le")).body)
        for encoding in ["utf-16", "utf-8-sig"]:
            self.assertIsNone(request.send(document.encode(encoding)).code)
            self.assertEqual(self.s3.get_bucket_policy(Bucket=self.bucket)["Policy"], document)
        self.assertEqual(self.public_keys(), ["open"])

    def test_rule_selects_all_objects_only_explicitly(self) -> None:
        def error_code(selection: str, outside: str = "") -> str | None:
            rule = f"<Rule>{selection}<Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>"
            document = f"<LifecycleConfiguration>{outside}{rule}</LifecycleConfiguration>"
            return Request("PUT", f"/{self.bucket}", {"lifecycle": ""}).sign().send(document.encode("utf-8-sig")).code

        for selection in ["", "a/", "<Prefix/>a/", "<Filter Prefix='a/'/>", "<Filter><And/></Filter>"]:
            self.assertEqual(error_code(selection), "MalformedXML", selection)
        self.assertEqual(error_code("<Filter/>", outside="<Prefix>a/</Prefix>"), "MalformedXML")
        self.assertIsNotNone(error_code("<Filter><Tag/></Filter>"))
        self.assert_no_settings()
        for selection in ["<Filter/>", "<Prefix/>", "<Filter>\n  <Prefix></Prefix>\n</Filter>"]:
            self.assertIsNone(error_code(selection), selection)

    def test_rules_return_the_minimum_size_that_terraform_waits_for(self) -> None:
        field, rule = "TransitionDefaultMinimumObjectSize", {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 9}}
        for given in [{field: "varies_by_storage_class"}, {field: "all_storage_classes_128K"}, {}]:
            rules = {"Bucket": self.bucket, "LifecycleConfiguration": {"Rules": [rule]}}
            stored = self.s3.put_bucket_lifecycle_configuration(**rules, **given)
            read = self.s3.get_bucket_lifecycle_configuration(Bucket=self.bucket)
            self.assertEqual([stored[field], read[field]], [given.get(field, "all_storage_classes_128K")] * 2)
            self.assertEqual(read["Rules"][0]["Expiration"], rule["Expiration"])

    def test_bucket_can_refuse_acls(self):
        self.bucket += "-enforced"
        self.s3.create_bucket(Bucket=self.bucket, ObjectOwnership="BucketOwnerEnforced")
        with self.refused(400, "AccessControlListNotSupported"):
            self.put("object", **PUBLIC)
        self.s3.delete_bucket_ownership_controls(Bucket=self.bucket)
        self.put("object", **PUBLIC)

    def test_only_enforced_ownership_suspends_acls(self) -> None:
        self.put("own", **PUBLIC)
        for name, public in [("BucketOwnerEnforced", []), ("BucketOwnerPreferred", ["own"]), ("ObjectWriter", ["own"])]:
            controls = {"Rules": [{"ObjectOwnership": name}]}
            self.s3.put_bucket_ownership_controls(Bucket=self.bucket, OwnershipControls=controls)
            self.assertEqual(self.s3.get_bucket_ownership_controls(Bucket=self.bucket)["OwnershipControls"], controls)
            self.assertEqual(self.public_keys(), public, name)
        self.put("new", **PUBLIC)

    def test_each_switch_of_the_public_access_block_is_enforced(self) -> None:
        self.put("open")
        calls = {"BlockPublicAcls": lambda: self.put("own", **PUBLIC)}
        calls["BlockPublicPolicy"] = lambda: self.publish("open")
        hidden = {"RestrictPublicBuckets": "open", "IgnorePublicAcls": "own"}
        for switch in [None, *calls, *hidden]:
            block = {"PublicAccessBlockConfiguration": {name: name == switch for name in [*calls, *hidden]}}
            self.s3.put_public_access_block(Bucket=self.bucket, **block)
            self.assertLessEqual(block.items(), self.s3.get_public_access_block(Bucket=self.bucket).items())
            for name, call in calls.items():
                with self.refused(403, "AccessDenied") if name == switch else nullcontext():
                    call()
            public, status = [key for name, key in hidden.items() if name != switch], cairn("status")
            self.assertEqual(self.public_keys(), public, switch)
            self.assertEqual([key for key in hidden.values() if f"read {self.bucket}/{key}" in status], public)
        self.s3.delete_public_access_block(Bucket=self.bucket)
        self.assertEqual(self.public_keys(), ["open", "own"])

    def test_settings_end_with_the_bucket_and_only_a_publisher_restores_public_access(self):
        for key, options in [("open", {}), ("own", PUBLIC), ("private", {})]:
            self.put(key, **options)
        self.publish("open")
        self.s3.put_bucket_acl(Bucket=self.bucket, **PUBLIC)
        self.s3.put_bucket_tagging(Bucket=self.bucket, Tagging={"TagSet": [TAG]})
        rule = EXPIRED | {"ID": "one", "Filter": {"Prefix": "tmp/"}}
        later = rule | {"ID": "<Date>", "Expiration": {"Date": datetime(2200, 1, 1, tzinfo=timezone.utc)}}
        self.set_rules(rule, later)
        self.create_key(all="")
        backup, as_writer = self.scratch / "backup", ["--access-key", self.scratch / "key.pem"]
        cairn("backup", "create", backup, "--prefix", f"{self.bucket}/", *as_writer)
        cairn("rm", "-r", "--yes", f"{self.bucket}/")
        for selection in [["--key", f"{self.bucket}/private"], ["--prefix", f"{self.bucket}/", "--no-bucket-settings"]]:
            cairn("backup", "restore", backup, *selection)
            self.assert_no_settings()
        self.s3.delete_object(**self.at("own"))

        everything = ["backup", "restore", backup, "--overwrite", "--settings"]
        run(os.environ["TEST_CAIRN"], *everything, *as_writer, exit_codes=[1])
        self.assertEqual((self.keys(), self.public_keys()), (["open", "own", "private"], []))
        self.assertEqual(self.s3.get_bucket_tagging(Bucket=self.bucket)["TagSet"], [TAG])
        restored = self.s3.get_bucket_lifecycle_configuration(Bucket=self.bucket)["Rules"]
        self.assertEqual(restored, [rule | {"Status": "Disabled"}, later])
        cairn(*everything)
        cairn("backup", "restore", backup)
        self.assertEqual(self.public_keys(), ["open", "own"])

    def test_rules_expire_objects_into_the_history(self):
        kept = ["disabled", "tagged/other", "tagged/plain", "tmp", "young"]
        for key in [*kept, "tagged/match"]:
            self.put(key, Tagging={"tagged/other": "a=c", "tagged/plain": ""}.get(key, "a=b"))
        # More than one step of a pass. They sort last, so their end is the end of the pass.
        for number in range(260):
            (self.scratch / str(number)).touch()
        cairn("put", "-r", self.scratch, f"{self.bucket}/z/")
        upload = self.upload("young")
        ages = {"Expiration": {"Days": 1}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
        self.set_rules(
            EXPIRED | {"Filter": {"Prefix": "z/"}},
            EXPIRED | {"Filter": {"And": {"Prefix": "tagged/", "Tags": [TAG]}}},
            EXPIRED | {"Filter": {}, "Status": "Disabled"},
            ages | {"Filter": {"Prefix": "young"}, "Status": "Enabled"},
        )
        last = {"Bucket": self.bucket, "Prefix": "z/99"}
        wait_until("the objects expire", lambda: not self.s3.list_objects_v2(**last)["KeyCount"])
        self.s3.delete_bucket_lifecycle(Bucket=self.bucket)
        self.assertEqual(([key for key in self.keys() if key != "z/"], upload.listed_parts()), (kept, []))
        cairn("undelete", f"{self.bucket}/tagged/match")
        self.assert_object("tagged/match", b"data")

    def test_rule_on_versions_needs_its_right_only_with_versioning(self) -> None:
        rule = {"Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
        for invalid in [{}, {"NoncurrentDays": 0}, {"NoncurrentDays": 1, "NewerNoncurrentVersions": -1}]:
            with self.refused(400, "InvalidArgument"):
                self.set_rules(rule | {"NoncurrentVersionExpiration": invalid})
        self.s3 = client(HTTP, self.create_key(all=""))
        self.set_rules(rule)
        client().put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})
        with self.refused(403, "AccessDenied"):
            self.set_rules(rule)
        self.set_rules(EXPIRED | {"Filter": {}})

    def test_imported_key_signs_with_its_own_rights(self):
        key, file = AccessKey("minio-app", "an old+/s"), self.scratch / "key.env"
        file.write_text(f"AWS_ACCESS_KEY_ID={key.id}\nAWS_SECRET_ACCESS_KEY={key.secret}\n", encoding="utf-8-sig")

        def import_key(right, exit_code=0):
            command = f'"$TEST_CAIRN" key import app --{right} {self.bucket}/ <"$0" 2>&1'
            self.assertNotIn(key.secret, run("sh", "-c", command, file, exit_codes=[exit_code]))

        s3 = client(HTTP, key)
        import_key("write")
        s3.put_object(**self.at("object"))
        import_key("read", exit_code=2)
        with self.refused(403):
            s3.head_object(**self.at("object"))
        cairn("key", "disable", "app")
        import_key("read")
        s3.head_object(**self.at("object"))
        listed = [json.loads(line) for line in cairn("key", "list", "--json").splitlines()]
        self.assertEqual([line.get("imported_id") for line in listed if line["name"] == "app"], [None, key.id])
