"""Killing the gateway, a node or the elected master during uploads loses nothing that was acknowledged."""

import itertools
import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor

from botocore.exceptions import ClientError, ConnectionError, HTTPClientError

from fixture import DEV_DIR, FULL, HTTPS, MIB, PART, BucketTest, cairn, client, content, wait_until
from raw_http import Request

ROUNDS = 5 if FULL else 1
# Pause before each object. Without it, the writers take a processor for as long as the daemons restart.
PAUSE_S = 0 if FULL else 0.1
SIZES = [100, 70_000, MIB + 1]


def dev(action, daemon):
    cairn("dev", action, "--dir", DEV_DIR, daemon)


def elected_master():
    masters = json.loads(cairn("status", "--json"))["masters"]
    return next(master["name"] for master in masters if master["elected"])


def attempt(call):
    """Returns true if the call was acknowledged, and false if the gateway or the cluster was unavailable."""
    try:
        call()
    except (ConnectionError, HTTPClientError):
        return False
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] != 503:
            raise
        assert not re.search(r"node-|master-|127\.0\.0", str(error)), f"the caller sees a daemon's name: {error}"
        return False
    return True


def repeat(call):
    wait_until("a request is acknowledged", lambda: attempt(call))


class Crashes(BucketTest):
    def test_killed_gateway_keeps_parts_and_commits_no_partial_body(self):
        self.put("object", b"old")
        upload = self.upload("parts").put_all([content(PART)])
        with Request("PUT", f"/{self.bucket}/object").sign().open_accepted(2 * PART) as connection:
            connection.sendall(content(PART))
            dev("kill", "s3")
        dev("start", "s3")
        repeat(lambda: upload.put(2, b"last"))
        upload.complete()
        self.assert_object("parts", content(PART) + b"last")
        self.assert_object("object", b"old")

    def put_objects(self, stop, acknowledged, unknown):
        """Sends each object once."""
        for number in itertools.count():
            if stop.wait(PAUSE_S):
                return
            key, size = f"object-{number}", SIZES[number % len(SIZES)]
            outcome = acknowledged if attempt(lambda: self.put(key, content(size, key))) else unknown
            outcome[key] = [size]
            if outcome is unknown:
                repeat(lambda: self.s3.head_bucket(Bucket=self.bucket))

    def upload_objects(self, stop, acknowledged):
        """Repeats each request until it is acknowledged, and never sends an acknowledged part again."""
        for number in itertools.count():
            if stop.wait(PAUSE_S):
                return
            key, sizes, created = f"parts-{number}", [PART, SIZES[number % len(SIZES)]], []
            repeat(lambda: created.append(self.upload(key)))
            for part, size in enumerate(sizes, 1):
                repeat(lambda: created[0].put(part, content(size, key)))
            repeat(created[0].complete)
            acknowledged[key] = sizes

    def test_kills_during_uploads(self):
        stop, objects, uploads, unknown = threading.Event(), {}, {}, {}
        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(self.put_objects, stop, objects, unknown)]
            writers.append(pool.submit(self.upload_objects, stop, uploads))

            def wait_for_progress():
                # The first acknowledgement may belong to a request that had finished before.
                goals = len(objects) + 2, len(uploads) + 2

                def has_progressed():
                    for writer in writers:
                        if writer.done():
                            writer.result()
                    return len(objects) >= goals[0] and len(uploads) >= goals[1]

                wait_until("both writers make progress", has_progressed)

            try:
                for _ in range(ROUNDS):
                    wait_for_progress()
                    dev("kill", "s3")
                    dev("start", "s3")
                    wait_for_progress()
                    victims = ["node-2", elected_master()]
                    for victim in victims:
                        dev("kill", victim)
                        wait_for_progress()
                    for victim in victims:
                        dev("start", victim)
            finally:
                stop.set()
            for writer in writers:
                writer.result()

        # The other gateway has cached none of the data.
        self.s3 = client(HTTPS)
        stored, acknowledged = set(self.keys()), objects | uploads
        self.assertEqual(stored - unknown.keys(), acknowledged.keys())
        for key in stored:
            self.assert_object(key, b"".join(content(size, key) for size in (acknowledged | unknown)[key]))
