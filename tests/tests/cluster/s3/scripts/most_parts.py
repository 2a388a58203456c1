"""An upload with the maximum number of parts, 48.8 GiB. Most parts are copies, which share their source's chunks."""

import random
from concurrent.futures import ThreadPoolExecutor

from fixture import ENCODED_ROW, MIB, PART, BucketTest, content, multipart_etag, node_written_bytes

PARTS = 10_000
# Parts are copied from several sources in a seeded order, so that a misplaced part reads wrong.
SOURCES = 7
UPLOADED = [1, 2, 64, 65, 1024, 1025, 5000, 9999]
LAST_PART = 100_001
LONG_RANGES = 50


class MostParts(BucketTest):
    def test_upload_completes_and_reads_right(self):
        seeded = random.Random(1)
        sources = [content(PART, source) for source in range(SOURCES)]
        for source, data in enumerate(sources):
            self.put(f"source-{source}", data)
        copied = {number: seeded.randrange(SOURCES) for number in range(1, PARTS) if number not in UPLOADED}
        uploaded = {number: content(PART, f"part {number}") for number in UPLOADED} | {PARTS: content(LAST_PART)}
        parts = {number: sources[source] for number, source in copied.items()} | uploaded
        size = (PARTS - 1) * PART + LAST_PART

        upload = self.upload("object")
        for number, data in uploaded.items():
            upload.put(number, data)
        written = node_written_bytes()
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda number: upload.copy(number, self.at(f"source-{copied[number]}")), copied))
        self.assertEqual(upload.listed_parts(), sorted(upload.etags.items()))
        upload.complete()
        self.assertLess(node_written_bytes() - written, ENCODED_ROW)
        for source in range(SOURCES):
            self.s3.delete_object(**self.at(f"source-{source}"))

        head = self.head("object")
        tag = multipart_etag(tag for _, tag in sorted(upload.etags.items()))
        self.assertEqual((head["ContentLength"], head["ETag"]), (size, tag))

        def check_range(bounds):
            start, end = bounds[0], min(bounds[1], size)
            indexes = range(start // PART, (end - 1) // PART + 1)
            expected = b"".join(
                parts[index + 1][max(start - index * PART, 0) : end - index * PART] for index in indexes
            )
            self.assertTrue(self.get("object", Range=f"bytes={start}-{end - 1}") == expected, f"bytes {start} to {end}")

        boundaries = [(number * PART - 16, number * PART + 16) for number in range(1, PARTS)]
        whole_parts = [((number - 1) * PART, number * PART) for number in uploaded]
        long_ranges = [(start, start + 16 * MIB) for start in seeded.sample(range(size), LONG_RANGES)]
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(check_range, boundaries + whole_parts + long_ranges))
