"""SSE-S3 at the gateway of an encrypted host, with each value of the setting. Leaves encryption required."""

import subprocess
from collections.abc import Callable
from typing import Any

import boto3
import urllib3
from botocore.config import Config
from botocore.exceptions import ClientError

HEADER = "x-amz-server-side-encryption"
BUCKET = {"Bucket": "bucket"}
OBJECT = BUCKET | {"Key": "confidential-name"}
AES = {"ServerSideEncryption": "AES256"}
s3 = boto3.client("s3", "us-east-1", endpoint_url="http://127.0.0.1:9000", config=Config(proxies={}))


def set_encryption(policy: str) -> None:
    subprocess.run(["cairn", "settings", "set", "--encryption", policy], check=True)


def error_of(operation: Callable[..., Any], **arguments: Any) -> str | None:
    try:
        operation(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def configure(algorithm: str) -> str | None:
    rules = [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm}}]
    return error_of(s3.put_bucket_encryption, **BUCKET, ServerSideEncryptionConfiguration={"Rules": rules})


def post_form() -> tuple[int, str | None]:
    form = s3.generate_presigned_post(**OBJECT, Fields={HEADER: "AES256"}, Conditions=[{HEADER: "AES256"}])
    response = urllib3.PoolManager().request("POST", form["url"], fields=form["fields"] | {"file": ("file", b"1")})
    return response.status, response.headers.get(HEADER)


def check_optional() -> None:
    assert error_of(s3.put_object, **OBJECT, **AES) == configure("AES256") == "NotImplemented"
    assert post_form() == (501, None)
    assert "ServerSideEncryption" not in s3.put_object(**OBJECT) | s3.head_object(**OBJECT)
    assert error_of(s3.get_bucket_encryption, **BUCKET) == "ServerSideEncryptionConfigurationNotFoundError"
    s3.delete_bucket_encryption(**BUCKET)


def check_required() -> None:
    created = s3.create_multipart_upload(**OBJECT, **AES)
    upload = OBJECT | {"UploadId": created["UploadId"]}
    part = s3.upload_part(**upload, PartNumber=1, Body=b"1")
    for response in [
        created,
        part,
        s3.upload_part_copy(**upload, PartNumber=2, CopySource=OBJECT),
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}),
        s3.put_object(**OBJECT),
        s3.put_object(**OBJECT, **AES),
        s3.copy_object(**OBJECT, CopySource=OBJECT, **AES),
        s3.head_object(**OBJECT),
        s3.get_object(**OBJECT),
    ]:
        assert response.get("ServerSideEncryption") == "AES256", response
    assert post_form() == (204, "AES256")
    assert (configure("AES256"), configure("aws:kms")) == (None, "NotImplemented")
    s3.delete_bucket_encryption(**BUCKET)
    [rule] = s3.get_bucket_encryption(**BUCKET)["ServerSideEncryptionConfiguration"]["Rules"]
    assert rule["ApplyServerSideEncryptionByDefault"] == {"SSEAlgorithm": "AES256"}
    assert error_of(s3.get_bucket_encryption, Bucket="absent") == "NoSuchBucket"
    for other in [
        {"ServerSideEncryption": "aws:kms"},
        AES | {"SSEKMSKeyId": "key"},
        {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32},
    ]:
        assert error_of(s3.put_object, **OBJECT, **other) == "NotImplemented", other


s3.create_bucket(**BUCKET)
check_optional()
set_encryption("required")
check_required()
set_encryption("optional")
check_optional()
set_encryption("required")
