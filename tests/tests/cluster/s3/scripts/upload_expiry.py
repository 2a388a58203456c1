"""Abandoned uploads expire. A gateway with a short `upload_expiry` starts between the two steps."""

from fixture import BucketTest, content, stored_upload_keys, wait_until


class UploadExpiry(BucketTest):
    def new_bucket(self):
        return "expiry"

    def listed_uploads(self):
        return [upload["Key"] for upload in self.s3.list_multipart_uploads(Bucket=self.bucket).get("Uploads", [])]

    def abandon(self):
        self.s3.create_bucket(Bucket=self.bucket)
        self.upload("completed").put_all([content(100_000)]).complete()
        self.upload("abandoned").put_all([content(100_000)])
        self.assertEqual(self.listed_uploads(), ["abandoned"])
        self.assertNotEqual(stored_upload_keys(), [])

    def wait_for_expiry(self):
        wait_until("all keys of uploads are deleted", lambda: not stored_upload_keys())
        self.assertEqual((self.listed_uploads(), self.keys()), ([], ["completed"]))
        self.assert_object("completed", content(100_000))
