"""The tags and attributes of objects."""

from fixture import DEV_KEY, HTTP, PART, BucketTest, client, crc32
from raw_http import Request

ATTRIBUTES = ["ETag", "Checksum", "ObjectParts", "ObjectSize", "StorageClass"]


class Tags(BucketTest):
    def tag(self, key, pairs):
        tags = [{"Key": name, "Value": value} for name, value in pairs]
        self.s3.put_object_tagging(**self.at(key), Tagging={"TagSet": tags})

    def test_every_write_sets_the_tags(self):
        header, expected = {"Tagging": "a+b=%C3%A9%26&empty"}, {"a b": "é&", "empty": ""}
        self.put("put", **header)
        self.upload("parts", **header).put_all([b"data"]).complete()
        self.s3.copy_object(**self.at("copy"), CopySource=self.at("put"), MetadataDirective="REPLACE")
        url = client(HTTP, DEV_KEY, "s3").generate_presigned_url("put_object", self.at("presigned") | header)
        self.assert_response(Request.from_url("PUT", url).send(), 200)
        for key in ["put", "parts", "copy", "presigned"]:
            self.assertEqual(self.tags(key), expected, key)
        self.assertEqual(self.s3.get_object(**self.at("put"))["TagCount"], 2)
        self.s3.copy_object(**self.at("copy"), CopySource=self.at("put"), TaggingDirective="REPLACE", Tagging="c=d")
        self.put("put")
        self.assertEqual((self.tags("copy"), self.tags("put")), ({"c": "d"}, {}))

    def test_read_returns_the_tags_to_mc_but_not_to_the_public(self):
        self.put("object", Tagging="a=b", ACL="public-read")
        request = Request("GET", f"/{self.bucket}/object", headers={"x-amz-tagging-directive": "ACCESS"})
        for response, tags in [(request.send(), None), (request.sign().send(), "a=b")]:
            self.assertEqual((response.status, response.headers["x-amz-tagging"]), (200, tags))

    def test_tagging_changes_nothing_else(self):
        self.put("object", Metadata={"a": "b"}, Tagging="old=1")
        before, longest = self.head("object"), {str(number) * 128: "v" * 256 for number in range(10)}
        self.tag("object", longest.items())
        self.assertEqual(self.tags("object"), longest)
        for _ in range(2):
            self.s3.delete_object_tagging(**self.at("object"))
        self.assertEqual(self.tags("object"), {})
        for name in ["ETag", "LastModified", "Metadata"]:
            self.assertEqual(self.head("object")[name], before[name])

    def test_refused_tags_change_nothing(self):
        metadata, large = {"a": "v" * 2000}, [(str(number), "v" * 256) for number in range(10)]
        self.put("object", Metadata=metadata, Tagging="old=1")
        for pairs in [[*large, ("a", "")], [("k" * 129, "")], [("k", "v" * 257)], [("k", "")] * 2, [("k", "\n")]]:
            with self.refused(400, "InvalidTag"):
                self.tag("object", pairs)
        with self.refused(400, "MetadataTooLarge"):
            self.tag("object", large)
        with self.refused(400, "MetadataTooLarge"):
            self.upload("object", Metadata=metadata, Tagging="&".join(map("=".join, large)))
        with self.refused(404, "NoSuchKey"):
            self.tag("missing", large)
        self.assertEqual(self.tags("object"), {"old": "1"})

    def test_attributes(self):
        tag = self.put("object", ChecksumAlgorithm="CRC32")["ETag"]
        found = self.s3.get_object_attributes(**self.at("object"), ObjectAttributes=ATTRIBUTES)
        checksum = {"ChecksumCRC32": crc32(b"data"), "ChecksumType": "FULL_OBJECT"}
        self.assertEqual([found.get(name) for name in ATTRIBUTES], [tag.strip('"'), checksum, None, 4, "STANDARD"])
        self.upload("object").put_all([bytes(PART), b"data"]).complete()
        for after, size in enumerate([PART, 4]):
            page = {"ObjectAttributes": ["ObjectParts"], "MaxParts": 1, "PartNumberMarker": after}
            parts = self.s3.get_object_attributes(**self.at("object"), **page)["ObjectParts"]
            found = (parts["TotalPartsCount"], parts["IsTruncated"], parts["Parts"])
            self.assertEqual(found, (2, after == 0, [{"PartNumber": after + 1, "Size": size}]))
