"""Uploads by HTML forms, and requests from other origins."""

from fixture import DEV_KEY, HTTP, HTTPS, MIB, AccessKey, BucketTest, client, content, crc32, etag
from fixture import node_written_bytes, wait_until
from raw_http import Request

END = b"\r\n--boundary--\r\n"
ORIGIN = "https://app.example.test"
# The gateway for HTTPS has this origin in `cors_origins`.
DEFAULT_ORIGIN = "https://default.test"


def form_start(fields):
    """Returns a form up to the contents of its file."""
    part = "--boundary\r\nContent-Disposition: form-data; name="
    text = "".join(f'{part}"{name}"\r\n\r\n{value}\r\n' for name, value in fields.items())
    return f'{text}{part}"file"; filename="é 1.txt"\r\n\r\n'.encode()


class Forms(BucketTest):
    def sign(self, fields=None, conditions=(), version="s3v4", key=DEV_KEY, seconds=3600):
        conditions = [*conditions, *({name: value} for name, value in (fields or {}).items())]
        s3 = client(HTTP, key, version)
        return s3.generate_presigned_post(self.bucket, "in/${filename}", fields, conditions, seconds)["fields"]

    def request(self):
        return Request("POST", f"/{self.bucket}", headers={"content-type": "multipart/form-data; boundary=boundary"})

    def post(self, fields, data=b"data", end=END):
        return self.request().send(form_start(fields) + data + end)

    def test_file_is_stored_with_its_headers_and_tags(self):
        tagging = "<Tagging><TagSet><Tag><Key>a</Key><Value>b&amp;</Value></Tag></TagSet></Tagging>"
        for version, data in [("s3v4", content(MIB) + b"\r\n--bound"), ("s3", b"")]:
            fields = {"Content-Type": "text/plain", "x-amz-meta-version": version, "tagging": tagging}
            response = self.post(self.sign(fields, version=version) | {"x-ignore-a": ""}, data)
            self.assert_response(response, 204)
            self.assertEqual(response.headers["location"], f"{HTTP}/{self.bucket}/in/%C3%A9%201.txt")
            self.assert_object("in/é 1.txt", data)
            head = self.head("in/é 1.txt")
            found = (head["ETag"], head["ContentType"], head["Metadata"], self.tags("in/é 1.txt"))
            self.assertEqual(found, (etag(data), "text/plain", {"version": version}, {"a": "b&"}))

    def test_form_selects_its_response(self):
        created = self.post(self.sign({"success_action_status": "201"}) | {"key": "in/&"})
        self.assertEqual((created.status, b"<Key>in/&amp;</Key>" in created.body), (201, True))
        moved = self.post(self.sign({"success_action_redirect": f"{ORIGIN}/?a#b"}) | {"key": "in/&"})
        target = f"{ORIGIN}/?a&bucket={self.bucket}&key=in%2F%26&etag=%22{etag(b'data')[1:-1]}%22#b"
        self.assertEqual((moved.status, moved.headers["location"]), (303, target))

    def test_refusal_does_not_wait_for_the_file(self):
        foreign, self.bucket = self.sign(), self.new_bucket()
        wrong, images = AccessKey(DEV_KEY.id, "wrong"), [["starts-with", "$Content-Type", "image/"]]
        cases = [
            ({"key": "in/a"}, 403, "AccessDenied"),
            (self.sign(key=wrong), 403, "SignatureDoesNotMatch"),
            (self.sign(version="s3") | {"policy": foreign["policy"]}, 403, "SignatureDoesNotMatch"),
            (foreign, 403, "AccessDenied"),
            (self.sign(seconds=-1), 403, "AccessDenied"),
            (self.sign() | {"key": "out/a"}, 403, "AccessDenied"),
            (self.sign() | {"acl": "public-read"}, 403, "AccessDenied"),
            (self.sign(conditions=images) | {"Content-Type": "image/png,text/html"}, 403, "AccessDenied"),
            (self.sign(conditions=[["ends-with", "$key", "a"]]), 400, "InvalidPolicyDocument"),
            (self.sign({"x-amz-server-side-encryption": "AES256"}), 501, "NotImplemented"),
            (self.sign() | {"x-ignore-a": "a" * 30_000}, 400, "MaxPostPreDataLengthExceededError"),
        ]
        for number, (fields, status, code) in enumerate(cases):
            with self.subTest(number):
                request = self.request()
                self.assert_response(request.finish(request.open(1024 * MIB), form_start(fields)), status, code)
        self.assertEqual(self.keys(), [])

    def test_wrong_file_is_not_stored(self):
        fields = self.sign(conditions=[["content-length-range", 4, 4]])
        self.assert_response(self.post(fields, b"abc"), 400, "EntityTooSmall")
        self.assert_response(self.post(fields, b"abcde"), 400, "EntityTooLarge")
        self.assert_response(self.post(fields, end=END[:-3]), 400, "MalformedPOSTRequest")
        self.assert_response(self.post(fields | {"x-amz-checksum-crc32": crc32(b"other")}), 400, "BadDigest")
        self.assertEqual(self.keys(), [])
        self.assert_response(self.post(fields), 204)

    def test_file_name_counts_against_the_limit_of_the_fields(self):
        start = form_start(self.sign() | {"x-ignore-a": "${filename}" * 100}).replace(b"1.txt", b"n" * 1000)
        self.assert_response(self.request().send(start + END), 400, "MaxPostPreDataLengthExceededError")

    def test_file_reaches_the_nodes_before_it_ends(self):
        request, start, before = self.request(), form_start(self.sign()) + content(8 * MIB), node_written_bytes()
        connection = request.open(len(start) + len(END))
        connection.sendall(start)
        wait_until("the nodes receive data", lambda: node_written_bytes() > before + MIB)
        self.assert_response(request.finish(connection, END), 204)


class Cors(BucketTest):
    def preflight(self, origin, method="PUT", headers="", endpoint=HTTPS):
        sent = {"origin": origin, "access-control-request-method": method, "access-control-request-headers": headers}
        return Request("OPTIONS", f"/{self.bucket}/object", headers=sent, endpoint=endpoint).send()

    def set_rule(self, **changes):
        rule = {"AllowedOrigins": ["https://*.example.test"], "AllowedMethods": ["GET", "PUT"]} | changes
        self.s3.put_bucket_cors(Bucket=self.bucket, CORSConfiguration={"CORSRules": [rule]})
        self.assertEqual(self.s3.get_bucket_cors(Bucket=self.bucket)["CORSRules"], [rule])

    def test_rule_allows_only_what_it_names(self):
        self.set_rule(AllowedHeaders=["X-Amz-*"], ExposeHeaders=["ETag"], MaxAgeSeconds=60)
        allowed = self.preflight(ORIGIN, headers="x-amz-a, x-amz-b")
        names = ["allow-origin", "allow-methods", "allow-headers", "expose-headers", "max-age"]
        found = [allowed.headers[f"access-control-{name}"] for name in names]
        self.assertEqual((allowed.status, found), (200, [ORIGIN, "GET, PUT", "x-amz-a, x-amz-b", "ETag", "60"]))
        for request in [(f"{ORIGIN}.other.test",), (ORIGIN, "DELETE"), (ORIGIN, "PUT", "x-amz-a,other")]:
            self.assert_response(self.preflight(*request), 403, "AccessForbidden")
        for invalid in [{"AllowedMethods": ["PATCH"]}, {"AllowedOrigins": ["**"]}]:
            with self.refused(400, "InvalidRequest"):
                self.set_rule(**invalid)

    def test_rule_grants_no_access_but_shows_the_error(self):
        self.set_rule()
        self.put("object")
        for origin, allowed in [(ORIGIN, ORIGIN), ("https://other.test", None)]:
            request = Request("GET", f"/{self.bucket}/object", headers={"origin": origin})
            for response, status in [(request.send(), 403), (request.sign().send(), 200)]:
                found = (response.status, response.headers["access-control-allow-origin"], response.headers["vary"])
                self.assertEqual(found, (status, allowed, "Origin"))

    def test_default_applies_only_without_rules(self):
        self.assert_response(self.preflight(DEFAULT_ORIGIN, endpoint=HTTP), 403)
        self.set_rule()
        self.assert_response(self.preflight(DEFAULT_ORIGIN), 403)
        self.s3.delete_bucket_cors(Bucket=self.bucket)
        self.assert_response(self.preflight(DEFAULT_ORIGIN, "DELETE", "any"), 200)
        self.assert_response(self.preflight(ORIGIN), 403)
        with self.refused(404, "NoSuchCORSConfiguration"):
            self.s3.get_bucket_cors(Bucket=self.bucket)
