"""Listings and bulk deletions keep every key unchanged, and pages neither repeat nor skip an entry."""

import itertools
import re
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import unquote_plus
from xml.etree import ElementTree

from fixture import BucketTest, etag
from raw_http import Request

XML_KEYS = [
    *["a<b", "a>b", "a&b", "a&amp;b", "a\"b'", "]]>", "a+b", "a b", "a%2Fb", "a%", "a?b#c", "a\\b"],
    *["*", "[a]", "{a,b}"],
    *["a/b", "a//b", "a/../b", "a/./b", "/a", "//", "a/", "..", " a", "a ", " ", "é", "e\u0301", "\uffee", "😀"],
    *["a\tb", "a\nb", "a\rb", "a\r\nb", "a\x7fb"],
]
# XML 1.0 cannot represent these keys. S3 lists them as character references, which strict parsers reject.
CONTROL_KEYS = ["a\x01b", "a\x1fb"]
TREE = ["a", "a-", "a/", "a/1", "a/2", "a/b/1", "a/b/2", "a0", "b/1", "b/c/d/1", "c", "d--1", "d--2", "d-3", "e//1"]
ENTITIES = {"lt": "<", "gt": ">", "amp": "&", "quot": '"', "apos": "'"}


def in_byte_order(keys):
    return sorted(keys, key=str.encode)


def expected_entries(keys, prefix, delimiter):
    """Returns the keys and common prefixes of a listing, in order."""
    entries = set()
    for key in keys:
        if key.startswith(prefix):
            end = key.find(delimiter, len(prefix)) if delimiter else -1
            entries.add(key if end < 0 else key[: end + len(delimiter)])
    return in_byte_order(entries)


def unescape(text):
    def character(reference):
        name = reference[1]
        if name.startswith("#"):
            return chr(int(name[2:], 16) if name[1] == "x" else int(name[1:]))
        return ENTITIES[name]

    return re.sub(r"&([^;]+);", character, text)


class Listings(BucketTest):
    def put_all(self, keys):
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda key: self.put(key, key.encode()), keys))

    def list_in_pages(self, operation, page_size, **options):
        paginator = self.s3.get_paginator(operation)
        entries = []
        for page in paginator.paginate(Bucket=self.bucket, PaginationConfig={"PageSize": page_size}, **options):
            keys = [entry["Key"] for entry in page.get("Contents", [])]
            prefixes = [entry["Prefix"] for entry in page.get("CommonPrefixes", [])]
            self.assertEqual(keys, in_byte_order(keys))
            self.assertLessEqual(len(keys + prefixes), page_size)
            entries += in_byte_order(keys + prefixes)
        return entries

    def raw_listing(self, query):
        response = Request("GET", f"/{self.bucket}", query).sign().send()
        self.assert_response(response, 200)
        return response.body

    def test_pages_with_prefixes_and_delimiters(self):
        self.put_all(TREE)
        self.s3.put_object(Bucket=self.new_bucket(), Key="in-the-next-bucket")
        filters = [("", ""), ("", "/"), ("a", "/"), ("a/", "/"), ("a/b", ""), ("", "--"), ("e/", "/"), ("z", "/")]
        cases = itertools.product(["list_objects", "list_objects_v2"], [1, 2, 1000], filters)
        for operation, page_size, (prefix, delimiter) in cases:
            with self.subTest(operation=operation, page_size=page_size, prefix=prefix, delimiter=delimiter):
                listed = self.list_in_pages(operation, page_size, Prefix=prefix, Delimiter=delimiter)
                self.assertEqual(listed, expected_entries(TREE, prefix, delimiter))

    def test_start_and_empty_page(self):
        self.put_all(TREE)
        self.assertEqual(self.list_in_pages("list_objects", 2, Marker="b/2"), TREE[TREE.index("b/c/d/1") :])
        self.assertEqual(self.list_in_pages("list_objects_v2", 2, StartAfter="c"), TREE[TREE.index("d--1") :])
        page = self.s3.list_objects_v2(Bucket=self.bucket, MaxKeys=0)
        self.assertEqual((page["KeyCount"], page["IsTruncated"]), (0, False))

    def test_special_keys_with_url_encoding(self):
        """boto3 asks for `encoding-type=url` and decodes the response."""
        keys = XML_KEYS + CONTROL_KEYS
        self.put_all(keys)
        for key in keys:
            self.assertEqual(self.get(key), key.encode())
        filters = [("", ""), ("", "/"), ("a", "+"), ("a%", ""), ("*", ""), ("[", ""), ("a ", ""), ("", "\x01")]
        for operation, (prefix, delimiter) in itertools.product(["list_objects", "list_objects_v2"], filters):
            with self.subTest(operation=operation, prefix=prefix, delimiter=delimiter):
                listed = self.list_in_pages(operation, 3, Prefix=prefix, Delimiter=delimiter)
                self.assertEqual(listed, expected_entries(keys, prefix, delimiter))
        entries = ElementTree.fromstring(self.raw_listing({"encoding-type": "url"})).findall("{*}Contents")
        listed = [(unquote_plus(entry.findtext("{*}Key")), entry.findtext("{*}ETag")) for entry in entries]
        self.assertEqual(listed, [(key, etag(key.encode())) for key in in_byte_order(keys)])

    def test_special_keys_without_encoding(self):
        self.put_all(XML_KEYS)
        for query in [{}, {"list-type": 2}]:
            listed = ElementTree.fromstring(self.raw_listing(query)).findall("{*}Contents/{*}Key")
            self.assertEqual([key.text for key in listed], in_byte_order(XML_KEYS))
        self.put_all(CONTROL_KEYS)
        for query in [{}, {"list-type": 2}]:
            listed = re.findall(r"<Key>(.*?)</Key>", self.raw_listing(query).decode(), re.DOTALL)
            self.assertEqual([unescape(key) for key in listed], in_byte_order(XML_KEYS + CONTROL_KEYS))

    def test_delete_objects_deletes_exactly_the_named_keys(self):
        # A parser that trims, or drops references, would delete one of these instead.
        kept = ["a", "ab", "b"]
        self.put_all(XML_KEYS + kept)
        named = XML_KEYS + ["missing"]
        response = self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": [{"Key": key} for key in named]})
        self.assertEqual(self.keys(), kept)
        self.assertNotIn("Errors", response)
        self.assertCountEqual([entry["Key"] for entry in response["Deleted"]], named)

    def test_delete_objects_accepts_at_most_1000_keys(self):
        self.put_all(["0", "500", "999", "1000"])
        objects = [{"Key": str(number)} for number in range(1001)]
        with self.refused(400):
            self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": objects})
        self.assertEqual(len(self.keys()), 4)
        response = self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": objects[:1000], "Quiet": True})
        self.assertEqual((response.get("Deleted"), response.get("Errors"), self.keys()), (None, None, ["1000"]))
