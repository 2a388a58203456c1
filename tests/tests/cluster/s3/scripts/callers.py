"""Every operation of the gateway against anonymous, restricted and administrative callers."""

import re
from pathlib import Path

from botocore import UNSIGNED, xform_name
from botocore.exceptions import ClientError

from browsers import END, form_start
from fixture import HTTP, BucketTest, allow, cairn, client, policy
from raw_http import Request
from rights import printed_key

GATEWAY_SOURCE = Path(__file__).resolve().parents[5] / "fs/s3/src/exchange.rs"
RIGHTS = ["read", "write", "delete", "list", "publish", "manage-versions"]
# The operations that everyone may use in a bucket that is as public as possible.
PUBLIC = {"GetObject", "HeadObject", "ListObjects", "ListObjectsV2", "HeadBucket", "GetBucketLocation"}
QUESTIONS = """HeadBucket CreateBucket GetBucketLocation GetBucketVersioning GetBucketAcl GetBucketPolicy GetBucketCors
    GetBucketPolicyStatus GetPublicAccessBlock GetBucketTagging GetBucketOwnershipControls GetBucketLogging
    GetBucketLifecycleConfiguration GetBucketAccelerateConfiguration GetBucketNotificationConfiguration
    GetBucketRequestPayment GetBucketEncryption GetBucketReplication GetBucketWebsite GetObjectLockConfiguration"""
# The errors of admitted requests: something is absent, or the bucket is not empty.
ANSWERS = r"^NoSuch|NotFoundError$|^BucketNotEmpty$|^InvalidRequest$|^InvalidBucketState$"


class Callers(BucketTest):
    def table(self):
        """Returns rows of operations, the rights that they need, and their arguments. `any` is any right."""
        old, new, public = {"Key": "object"}, {"Key": "new"}, {"ACL": "public-read"}
        source, upload = {"CopySource": self.at("object")}, new | {"UploadId": "0" * 32}
        tags = {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}}
        ownership = {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}
        cors = {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
        rules = {"Rules": [{"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}]}
        enabled, suspended = ({"VersioningConfiguration": {"Status": status}} for status in ["Enabled", "Suspended"])
        lock = {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}}
        return [
            ("ListBuckets", "signature", {}),
            (QUESTIONS, "any", {}),
            ("GetObjectRetention GetObjectLegalHold", "any", old),
            ("GetObject HeadObject GetObjectTagging GetObjectAcl", "read", old),
            ("GetObjectAttributes", "read", old | {"ObjectAttributes": ["ETag"]}),
            ("ListObjects ListObjectsV2 ListObjectVersions ListMultipartUploads", "list", {}),
            ("PutObject CreateMultipartUpload", "write", new),
            ("PutObject CreateMultipartUpload", "write publish", new | public),
            ("PostObject", "write", {"acl": "private"}),
            ("PostObject", "write publish", {"acl": "public-read"}),
            ("PutObject", "write delete", old),
            ("CopyObject", "read write", new | source),
            ("CopyObject", "read write publish", new | source | public),
            ("ListParts AbortMultipartUpload", "write", upload),
            ("CompleteMultipartUpload", "write", upload | {"MultipartUpload": {"Parts": [{"PartNumber": 1}]}}),
            ("UploadPart", "write", upload | {"PartNumber": 1}),
            ("UploadPartCopy", "read write", self.upload("new").target | source | {"PartNumber": 1}),
            ("PutObjectTagging", "write", old | tags),
            ("DeleteObjectTagging", "write", old),
            ("DeleteObject", "delete", new),
            ("DeleteObjects", "delete", {"Delete": {"Objects": [new]}}),
            ("PutBucketVersioning", "write delete", enabled),
            ("PutBucketVersioning", "write delete manage-versions", suspended),
            ("DeleteObject", "delete manage-versions", new | {"VersionId": "null"}),
            ("PutObjectLockConfiguration", "write delete manage-versions", lock),
            ("PutObjectRetention", "write", old | {"Retention": {}}),
            ("PutObjectLegalHold", "write manage-versions", old | {"LegalHold": {"Status": "OFF"}}),
            ("DeleteBucket", "delete", {}),
            ("PutBucketTagging", "write delete", tags),
            ("PutBucketCors", "write delete", {"CORSConfiguration": cors}),
            ("PutBucketLifecycleConfiguration", "write delete", {"LifecycleConfiguration": rules}),
            ("DeleteBucketTagging DeleteBucketCors DeleteBucketLifecycle", "write delete", {}),
            ("PutBucketNotificationConfiguration", "read write delete list", {"NotificationConfiguration": {}}),
            ("PutBucketEncryption", "write delete", {"ServerSideEncryptionConfiguration": {"Rules": [{}]}}),
            ("DeleteBucketEncryption", "write delete", {}),
            ("PutPublicAccessBlock", "publish", {"PublicAccessBlockConfiguration": {"BlockPublicAcls": True}}),
            ("PutBucketOwnershipControls", "publish", {"OwnershipControls": ownership}),
            ("DeleteBucketPolicy DeleteBucketOwnershipControls DeletePublicAccessBlock", "publish", {}),
            ("PutObjectAcl", "publish read", old | public),
            ("PutBucketAcl", "publish list", public),
            ("PutBucketPolicy", "publish read", {"Policy": self.open_policy()}),
        ]

    def open_policy(self):
        return policy(allow("GetObject", f"{self.bucket}/*"), allow("GetBucketLocation", self.bucket))

    def is_form_admitted(self, s3, fields):
        form = s3.generate_presigned_post(self.bucket, "new", dict(fields), [fields])["fields"]
        request = Request("POST", f"/{self.bucket}", headers={"content-type": "multipart/form-data; boundary=boundary"})
        status = request.send(form_start(form) + END).status
        self.s3.delete_object(**self.at("new"))
        return {204: True, 403: False}[status]

    def is_admitted(self, s3, operation, arguments):
        if operation == "PostObject":
            return self.is_form_admitted(s3, arguments)
        arguments = {} if operation == "ListBuckets" else {"Bucket": self.bucket} | arguments
        try:
            response = getattr(s3, xform_name(operation))(**arguments)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] == 403:
                return False
            answers = "^NotImplemented$" if operation == "PutBucketEncryption" else ANSWERS
            self.assertRegex(error.response["Error"]["Code"], answers)
            return True
        if "Body" in response:
            response["Body"].read()
        if operation in ["PutObject", "CopyObject"]:
            self.s3.delete_object(**self.at("new"))
        if (operation, arguments.get("Key")) == ("PutObject", "object"):
            # The next caller's put would be a repetition, which needs no right to delete.
            self.put("object")
        return not response.get("Errors")

    def test_each_operation_needs_exactly_its_rights(self):
        def signer(*options):
            return client(HTTP, printed_key(cairn("key", "create", "caller", *options, "--s3", "--json")))

        self.put("object")
        rows = [(name, set(needs.split()), rest) for names, needs, rest in self.table() for name in names.split()]
        offered = re.findall(r"\((\w+)Input\)", GATEWAY_SOURCE.read_text().partition("\noperations! {")[2])
        self.assertEqual({name for name, _, _ in rows}, {*offered, "PostObject"})

        inside, everything = f"{self.bucket}/in/", {"signature", "any", *RIGHTS}
        strangers = [(set(), client(signature_version=UNSIGNED)), ({"signature"}, signer("--all=x/", "--publish=x/"))]
        callers = strangers + [(everything, signer("--administrator"))]
        callers.append(({"signature", "any"}, signer(f"--all={inside}", f"--publish={inside}")))
        for missing in RIGHTS:
            options = [f"--{right}={self.bucket}/" for right in RIGHTS if right != missing]
            callers.append((everything - {missing}, signer(*options)))
        # The last rows leave the bucket public.
        for callers, public in [(callers, set()), (strangers, PUBLIC)]:
            for operation, needs, arguments in rows:
                for rights, s3 in callers:
                    with self.subTest(operation, needs=needs, rights=rights, is_public=bool(public)):
                        expected = needs <= rights or operation in public
                        self.assertEqual(self.is_admitted(s3, operation, arguments), expected)
