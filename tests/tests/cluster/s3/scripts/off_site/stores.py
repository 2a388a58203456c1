"""Backups work at stores that lack parts of S3, or fail a request now and then."""

from .memory_store import MemoryStore, Response, error
from .source import TargetTest


class Stores(TargetTest):
    def setUp(self) -> None:
        super().setUp()
        self.mock = MemoryStore()
        self.addCleanup(self.mock.close)
        self.configure(self.mock.endpoint)

    def assert_works(self) -> None:
        for _ in range(3):
            self.store_random({"changing": 1000})
            created = self.backup("create", "--keep", 1)
        self.assertEqual([created["not_pruned"], created["removed_backups"]], [None, 1])
        self.assertEqual(len(self.mock.keys("packs")), 2)
        self.backup("verify")
        self.assert_restores()

    def test_virtual_hosted_addresses(self) -> None:
        self.mock.lacks, named = {"path style"}, self.mock.endpoint.replace("127.0.0.1", "localhost")
        self.backup("list", code=1, saying="addressing_style")
        self.configure(self.mock.endpoint, addressing_style="virtual")
        self.backup("list", code=2, saying="needs an endpoint with a DNS name")
        self.configure(named, addressing_style="host")
        self.backup("list", code=2, saying='must be "path" or "virtual"')
        self.configure(named, addressing_style="virtual")
        self.assert_works()

    def test_no_bulk_deletion(self) -> None:
        self.mock.lacks = {"bulk deletion"}
        self.assert_works()

    def test_no_checksums(self) -> None:
        self.mock.lacks = {"checksums"}
        self.assert_works()

    def test_whole_object_for_a_range(self) -> None:
        self.mock.lacks = {"ranges"}
        self.assert_works()

    def test_listings_without_etags_cause_a_warning(self) -> None:
        self.mock.lacks = {"etags"}
        self.store_random({"changing": 1000})
        self.backup("create")
        self.store_random({"changing": 1000})
        self.backup("create", saying="listings have no ETags")
        self.assert_restores()

    def test_listing_that_may_be_incomplete_is_an_error(self) -> None:
        self.store_random({"a": 1000})
        self.backup("create")
        for token in ["", *(f"<NextContinuationToken>{text}</NextContinuationToken>" for text in ["", "1"])]:
            page = f"<ListBucketResult><IsTruncated>true</IsTruncated>{token}</ListBucketResult>".encode()
            self.mock.intercept = lambda _method, key: None if key else (200, page, {})
            for verb in ["list", "restore", "create"]:
                self.backup(verb, code=1, saying="listing may be incomplete")

    def test_passing_errors_are_retried(self) -> None:
        failures = [error(409, "OperationAborted"), error(400, "IncompleteBody")]
        failures += [(status, b"error code", {}) for status in [520, 522, 524]]
        self.store_random({"a": 1000})
        pending: list[Response] = []

        def fail(method: str, key: str) -> Response | None:
            return pending.pop() if pending and "/packs/" in key and method != "HEAD" else None

        self.mock.intercept = fail
        for step in [lambda: self.backup("create"), self.assert_restores]:
            pending += failures
            step()
            self.assertEqual(pending, [])
