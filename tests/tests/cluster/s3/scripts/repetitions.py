"""A repeated put succeeds where the object may not be replaced. The cluster has credentials."""

from fixture import DEV_KEY, HTTP, AccessKey, cairn, client, content, etag
from raw_http import Request
from rights import RightsTest

# Two different bodies with the same MD5, found by Marc Stevens.
COLLISION = [b"TEXTCOLLBYfGiJUETHQ4h%ccKSMd5zYpgqf1YRDhkmxHkhPWptrkoyz28wnI9V0aHeAuaKnak" % one for one in b"AE"]


class Repetitions(RightsTest):
    def check_repetitions(self, key: AccessKey) -> None:
        s3 = client(HTTP, key)
        for size in [0, 100, 300_000]:
            put = self.at(str(size)) | {"Body": content(size), "Metadata": {"a": "b"}, "Tagging": "c=d&a=b"}
            s3.put_object(**put)
            before = cairn("versions", f"{self.bucket}/{size}", "--json")
            self.assertEqual(s3.put_object(**put)["ETag"], etag(put["Body"]))
            self.assertEqual(cairn("versions", f"{self.bucket}/{size}", "--json"), before)
        for change in [{"Body": content(size, seed=1)}, {"Metadata": {}}, {"Tagging": "a=b"}, {"ACL": "public-read"}]:
            with self.subTest(list(change)), self.refused(403, "AccessDenied"):
                s3.put_object(**put | change)
        with self.refused(412):
            s3.put_object(**put, IfNoneMatch="*")

        self.assertEqual(*map(etag, COLLISION))
        for first, other in [COLLISION, (content(size), content(size, seed=1))]:
            request = Request("PUT", f"/{self.bucket}/overtaken-{len(first)}").sign(key=key)
            connections = [request.open_accepted(len(first)) for _ in range(3)]
            responses = [*map(request.finish, connections, [first, first, other]), request.send(other)]
            self.assertEqual([response.status for response in responses], [200, 200, 403, 403])
            self.assert_object(f"overtaken-{len(first)}", first)

    def test_without_the_delete_right(self) -> None:
        self.check_repetitions(self.create_key(list="", write=""))

    def test_under_worm(self) -> None:
        self.addCleanup(cairn, "settings", "set", "--overwrite", "replace")
        cairn("settings", "set", "--overwrite", "worm")
        self.check_repetitions(DEV_KEY)

    def test_key_that_may_only_write_cannot_confirm_a_guess(self) -> None:
        self.put("object", b"1234")
        with self.refused(403, "AccessDenied"):
            client(HTTP, self.create_key(write="")).put_object(**self.at("object"), Body=b"1234")
