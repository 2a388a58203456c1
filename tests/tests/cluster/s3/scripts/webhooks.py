"""Event notifications, from gateways that these tests start to receivers on loopback."""

import json
import os
import re
import ssl
import subprocess
import threading
import time
import tomllib
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote_plus

from fixture import DEADLINE_S, DEV_DIR, HTTP, REGION, BucketTest, cairn, client, run, wait_until
from rights import printed_key

CREATED, REMOVED = "s3:ObjectCreated:*", "s3:ObjectRemoved:*"
PUT, DELETE, MARKER = "s3:ObjectCreated:Put", "s3:ObjectRemoved:Delete", "s3:ObjectRemoved:DeleteMarkerCreated"
SECRET = "hush-hush"
PAUSE_S = 3
MOUNT = Path(os.environ["TEST_MOUNT"])


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append((self.path, self.headers))
        status = self.server.status_of(event)
        if status == 200:
            self.server.events.append(event)
        self.send_response(status)
        self.send_header("Location", "/moved")
        self.send_header("Retry-After", str(PAUSE_S))
        self.send_header("Content-Length", str(len(SECRET)))
        self.end_headers()
        self.wfile.write(SECRET.encode())

    def log_message(self, *_):
        pass


class Receiver(ThreadingHTTPServer):
    """A webhook that has its port, but refuses connections until it is started."""

    request_queue_size = 64

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler, bind_and_activate=False)
        self.server_bind()
        self.url = f"http://127.0.0.1:{self.server_port}/events"
        self.requests, self.events, self.status_of = [], [], lambda _: 200

    def start(self, tls=None):
        self.server_activate()
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def take(self, count):
        """Waits for `count` accepted events, and removes and returns all of them in the order of their changes."""
        wait_until(f"{count} events have arrived", lambda: len(self.events) >= count)
        events = [self.events.pop() for _ in range(len(self.events))]
        return sorted(events, key=lambda event: object_of(event)["sequencer"])


class Gateway:
    """A `cairn s3` process with `webhooks`, whose paths are relative to `directory`."""

    def __init__(self, directory, webhooks):
        cluster = tomllib.loads((DEV_DIR / "config/s3.toml").read_text())
        settings = {name: cluster[name] for name in ["masters", "access_key"]} | {"listen": "127.0.0.1:0"}
        tables = [settings, *({"name": name} | fields for name, fields in webhooks.items())]
        lines = ("".join(f"{name} = {json.dumps(value)}\n" for name, value in table.items()) for table in tables)
        config, self.log = directory / "s3.toml", directory / "s3.log"
        config.write_text("[[webhooks]]\n".join(lines))
        command = [os.environ["TEST_CAIRN"], "s3", "--config", config, "--log", "info,cairn_s3=debug"]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def wait_for_client(self):
        def listening():
            assert self.process.poll() is None, self.log.read_text()
            return re.search(r"serving S3 requests.*(http://[\d.:]+).*\n", self.log.read_text())

        wait_until("the gateway listens", listening)
        self.endpoint = listening()[1]
        return client(self.endpoint)

    def stop(self):
        self.process.terminate()
        return self.process.wait(DEADLINE_S)


def rule(target, *events, **filters):
    fields = {"QueueArn": f"arn:minio:sqs::{target}:webhook", "Events": list(events or [CREATED, REMOVED])}
    rules = [{"Name": name, "Value": value} for name, value in filters.items()]
    return fields | ({"Filter": {"Key": {"FilterRules": rules}}} if rules else {})


def object_of(event):
    return event["Records"][0]["s3"]["object"]


def size_and_etag(event):
    return object_of(event)["size"], '"' + object_of(event)["eTag"] + '"'


def summary(events):
    return [(event["EventName"], unquote_plus(object_of(event)["key"])) for event in events]


def queues():
    return cairn("queue", "list", "--json")


class WebhookTest(BucketTest):
    def receiver(self):
        receiver = Receiver()
        self.addCleanup(receiver.server_close)
        return receiver

    def start_gateway(self, **webhooks):
        self.gateway = Gateway(self.scratch, webhooks)
        self.addCleanup(self.gateway.stop)
        self.s3 = self.gateway.wait_for_client()

    def notify(self, *rules, s3=None, **more):
        configuration = {"QueueConfigurations": rules} | more
        (s3 or self.s3).put_bucket_notification_configuration(
            Bucket=self.bucket, NotificationConfiguration=configuration
        )

    def rules(self):
        return client().get_bucket_notification_configuration(Bucket=self.bucket).get("QueueConfigurations", [])

    def wait_for_problem(self, text):
        wait_until(f"the queue's status has {text!r}", lambda: text in queues())
        self.assertNotIn(SECRET, queues() + self.gateway.log.read_text())


class Rules(WebhookTest):
    def test_rules_are_read_back_and_removed(self):
        self.start_gateway(stored={"url": self.receiver().url})
        events = [PUT, "s3:ObjectCreated:Copy", "s3:ObjectAccessed:*"]
        named = rule("stored", *events, prefix="a+b/", suffix=".jpg") | {"Id": "photos"}
        self.notify(named, rule("stored"))
        first, second = self.rules()
        self.assertTrue(second.pop("Id"))
        self.assertEqual([first, second], [named, rule("stored")])
        # A gateway without the webhook can remove the rules, but not set them.
        with self.refused(400, "InvalidArgument"):
            self.notify(named, s3=client(HTTP))
        self.notify(s3=client(HTTP))
        self.assertEqual(self.rules(), [])

    def test_refused_request_creates_no_queue(self):
        names = [f"unused{number}" for number in range(9)]
        self.start_gateway(**dict.fromkeys(names, {"url": self.receiver().url}))
        valid = rule("unused0")
        for rules in [
            [valid, rule("unknown")],
            [valid | {"QueueArn": self.receiver().url}],
            [rule("unused0", "s3:ObjectCreated:Copy", "s3:ObjectAccessed:*")],
            [rule("unused0", CREATED, "s3:ObjectRemove:*")],
            [rule("unused0", "s3:ObjectCreated:Copy", REMOVED)],
            [rule("unused0", "s3:ObjectCreated:CompleteMultipartUpload", DELETE)],
            [rule("unused0", CREATED, "s3:LifecycleExpiration:*")],
            [rule("unused0", CREATED, "s3:ObjectTagging:Put")],
            [rule("unused0", infix="a")],
            [rule("unused0", prefix="a", Prefix="b")],
            [rule("unused0", prefix="a" * 1025)],
            [rule("unused0", suffix="/")],
            [rule("unused0", suffix="*.{jpg,png}")],
            [rule("unused0", prefix="img?/")],
            [valid | {"Id": "twice"}] * 2,
            [valid | {"Id": "a" * 256}],
            [valid] * 101,
            [rule(name) for name in names],
        ]:
            with self.subTest(rules=rules[:2]), self.refused(400, "InvalidArgument"):
                self.notify(*rules)
        with self.refused(501, "NotImplemented"):
            self.notify(valid, EventBridgeConfiguration={})
        partial = [f"--{right}={self.bucket}/" for right in ["write", "delete", "list"]]
        key = printed_key(cairn("key", "create", "no-reader", *partial, "--s3", "--json"))
        for target in ["unused0", "unknown"]:
            with self.refused(403, "AccessDenied"):
                self.notify(rule(target), s3=client(self.gateway.endpoint, key))
        self.s3.delete_bucket(Bucket=self.bucket)
        with self.refused(404, "NoSuchBucket"):
            self.notify(valid)
        self.assertNotIn("unused", queues())

        self.bucket = self.new_bucket()
        key = printed_key(cairn("key", "create", "owner", f"--all={self.bucket}/", "--s3", "--json"))
        self.notify(valid, s3=client(self.gateway.endpoint, key))
        self.assertIn("webhook:unused0", queues())


class Events(WebhookTest):
    def listen(self, name):
        receiver = self.receiver().start()
        self.start_gateway(**{name: {"url": receiver.url}})
        self.notify(rule(name) | {"Id": "all"})
        return receiver

    def test_body_describes_the_object(self):
        receiver = self.listen("bodies")
        names = ["a b.txt", "a+b%20", "line\nbreak\r", "dir/größe"]
        tags = [self.put(name)["ETag"] for name in names]
        upload = self.upload("parts").put_all([b"data"])
        tags.append(upload.complete()["ETag"])
        events = receiver.take(5)
        self.assertEqual(summary(events), [(PUT, name) for name in [*names, "parts"]])
        self.assertEqual([size_and_etag(event) for event in events], [(4, tag) for tag in tags])
        (record,) = events[0]["Records"]
        self.assertEqual((events[0]["Key"], record["s3"]["object"]["key"]), (f"{self.bucket}/a b.txt", "a+b.txt"))
        self.assertEqual((record["eventName"], record["awsRegion"]), (PUT, REGION))
        self.assertEqual((record["s3"]["bucket"]["name"], record["s3"]["configurationId"]), (self.bucket, "all"))
        self.assertRegex(record["eventTime"], r"^20\d\d-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$")
        self.assertEqual(receiver.requests[0][1]["Content-Type"], "application/json")

        self.s3.delete_object(**self.at("a b.txt"))
        (removal,) = receiver.take(1)
        self.assertEqual((summary([removal]), set(object_of(removal))), ([(DELETE, "a b.txt")], {"key", "sequencer"}))
        self.assertGreater(object_of(removal)["sequencer"], object_of(events[-1])["sequencer"])

    @unittest.skipUnless(MOUNT.is_mount(), "FUSE is not usable")
    def test_changes_through_a_mount_notify(self):
        receiver = self.listen("mounted")
        path = MOUNT / self.bucket / "file"
        path.write_bytes(b"mounted")
        (event,) = receiver.take(1)
        self.assertEqual(size_and_etag(event), (7, self.head("file")["ETag"]))
        path.rename(path.with_name("renamed"))
        self.assertCountEqual(summary(receiver.take(2)), [(DELETE, "file"), (PUT, "renamed")])

    def test_each_version_and_delete_marker_notifies(self):
        receiver = self.listen("versions")
        self.s3.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})
        ids = [self.put("a", b"1")["VersionId"], self.put("a", b"2")["VersionId"]]
        ids.append(self.s3.delete_object(**self.at("a"))["VersionId"])

        def take(count):
            return [(event["EventName"], object_of(event)["versionId"]) for event in receiver.take(count)]

        self.assertEqual(take(3), list(zip([PUT, PUT, MARKER], ids)))
        self.s3.delete_object(**self.at("a"), VersionId=ids[0])
        self.assertEqual(take(1), [(DELETE, ids[0])])
        self.s3.delete_object(**self.at("a"), VersionId=ids[2])
        removal, creation = map(object_of, receiver.take(2))
        self.assertEqual([removal["versionId"], creation["versionId"]], [ids[2], ids[1]])
        self.assertLess(removal["sequencer"], creation["sequencer"])

    @unittest.skipUnless(MOUNT.is_mount(), "FUSE is not usable")
    def test_version_that_an_append_replaces_is_reported_as_deleted(self):
        receiver = self.listen("appends")
        self.s3.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})
        path = MOUNT / self.bucket / "log"
        path.write_bytes(b"first")
        (first,) = map(object_of, receiver.take(1))
        with path.open("ab") as log:
            log.write(b"second")
        events = [(event["EventName"], object_of(event)["versionId"]) for event in receiver.take(2)]
        self.assertEqual(events, [(DELETE, first["versionId"]), (PUT, self.head("log")["VersionId"])])

    @unittest.skipUnless(MOUNT.is_mount(), "FUSE is not usable")
    def test_appends_to_unsent_versions_merge(self):
        receiver = self.listen("logs")
        self.s3.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})
        self.gateway.stop()
        for _ in range(10):
            with (MOUNT / self.bucket / "log").open("ab") as log:
                log.write(b"line")
        self.assertEqual(json.loads(cairn("queue", "show", "webhook:logs", "--json"))["waiting"], 2)
        self.start_gateway(logs={"url": receiver.url})
        self.assertEqual(summary(receiver.take(2)), [(DELETE, "log"), (PUT, "log")])

    def test_encoded_filters_and_wildcards_select_their_objects(self):
        receiver = self.listen("filters")
        prefixes = ["my+scans/", "c++/", "year%3D2026/", "photos/*", "why%3F/", "%7Ba,b}/", "{id}/"]
        self.notify(*(rule("filters", prefix=prefix) for prefix in prefixes), rule("filters", suffix="*.jpg"))
        names = ["my scans/a", "c++/a", "year=2026/a", "photos/a", "why?/a", "{a,b}/a", "{id}/a", "a.jpg"]
        for name in ["other", *names]:
            self.put(name)
        self.assertEqual(summary(receiver.take(len(names))), [(PUT, name) for name in names])


class Delivery(WebhookTest):
    def test_no_request_is_sent_in_a_requested_pause(self):
        receiver, times = self.receiver().start(), []

        def status_of(_):
            times.append(time.monotonic())
            return 429 if len(times) == 1 else 200

        receiver.status_of = status_of
        self.start_gateway(pausing={"url": receiver.url})
        self.notify(rule("pausing"))
        self.put("a")
        wait_until("the gateway pauses", lambda: "requested a pause" in self.gateway.log.read_text())
        self.put("b")
        self.assertEqual(summary(receiver.take(2)), [(PUT, "a"), (PUT, "b")])
        self.assertGreaterEqual(times[1] - times[0], PAUSE_S)

    def test_problem_ends_with_the_last_waiting_event(self):
        self.start_gateway(vanishing={"url": self.receiver().url})
        self.notify(rule("vanishing", CREATED))
        self.put("a")
        self.wait_for_problem("Connection refused")
        self.s3.delete_object(**self.at("a"))
        self.assertNotIn("Connection refused", cairn("queue", "show", "webhook:vanishing"))

    def test_late_receiver_gets_all_events_and_delays_no_other(self):
        late, photos = self.receiver(), self.receiver().start()
        webhooks = {"late": {"url": late.url}, "photos": {"url": photos.url}}
        self.start_gateway(**webhooks)
        self.notify(rule("late"), rule("photos", CREATED, prefix="in/", suffix=".jpg"))
        names = [f"in/{number}" for number in range(40)] + ["out/a.jpg", "in/a.jpg"]
        for name in names:
            self.put(name)
        self.assertEqual(summary(photos.take(1)), [(PUT, "in/a.jpg")])
        self.wait_for_problem("Connection refused")

        # The events that a stopping gateway holds return to the queue.
        started = time.monotonic()
        self.assertEqual(self.gateway.stop(), 0)
        self.assertLess(time.monotonic() - started, 10)
        self.start_gateway(**webhooks)
        late.start()
        self.assertEqual(summary(late.take(len(names))), [(PUT, name) for name in names])
        wait_until("the problem has ended", lambda: "Connection refused" not in queues())
        self.assertEqual(photos.events, [])

    def test_redirect_is_retried_and_not_followed(self):
        receiver = self.receiver().start()
        receiver.status_of = lambda _: 307
        (self.scratch / "url").write_text(f"{receiver.url}?code={SECRET}\n")
        self.start_gateway(redirecting={"url_file": "url"})
        self.notify(rule("redirecting"))
        self.put("a")
        self.wait_for_problem("redirects are not followed")
        receiver.status_of = lambda _: 200
        self.assertEqual(summary(receiver.take(1)), [(PUT, "a")])
        self.assertEqual({path for path, _ in receiver.requests}, {f"/events?code={SECRET}"})

    def test_refused_events_block_no_other(self):
        receiver = self.receiver().start()
        receiver.status_of = lambda event: {"500": 500, "404": 404}.get(event["Key"][-3:], 200)
        self.start_gateway(choosy={"url": receiver.url})
        self.notify(rule("choosy"))
        # They outnumber the gateway's concurrent requests.
        names = [f"{number}-{status}" for status in [500, 404] for number in range(17)]
        for name in [*names, "good"]:
            self.put(name)
        self.assertEqual(summary(receiver.take(1)), [(PUT, "good")])
        receiver.status_of = lambda _: 200
        self.assertEqual(summary(receiver.take(len(names))), [(PUT, name) for name in names])

    def test_gateway_follows_a_queue_that_is_deleted_and_created_again(self):
        receiver = self.receiver().start()
        self.start_gateway(again={"url": receiver.url})
        for deletions, name in enumerate(["first", "second"], 1):
            self.notify(rule("again"))
            self.put(name)
            self.assertEqual(summary(receiver.take(1)), [(PUT, name)])
            self.notify()
            cairn("queue", "delete", "webhook:again", "--yes")
            wait_until("the gateway notices", lambda: self.gateway.log.read_text().count("was deleted") == deletions)

    def test_token_is_sent_only_to_a_verified_receiver(self):
        for name in ["receiver", "other"]:
            key = ["-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
            files = ["-keyout", self.scratch / f"{name}.key", "-out", self.scratch / f"{name}.pem"]
            subject = ["-subj", f"/CN={name}", "-addext", "subjectAltName=IP:127.0.0.1"]
            run("openssl", "req", "-x509", *key, *subject, *files)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.scratch / "receiver.pem", self.scratch / "receiver.key")
        receiver = self.receiver().start(tls)
        (self.scratch / "token").write_text(f"{SECRET}\n")
        webhook = {"url": receiver.url.replace("http", "https"), "token_file": "token"}
        self.start_gateway(secured=webhook | {"ca_file": "other.pem"})
        self.notify(rule("secured"))
        self.put("a")
        self.wait_for_problem("check the receiver's certificate")
        self.assertEqual(receiver.requests, [])

        self.gateway.stop()
        self.start_gateway(secured=webhook | {"ca_file": "receiver.pem"})
        self.assertEqual(summary(receiver.take(1)), [(PUT, "a")])
        self.assertEqual(receiver.requests[0][1]["Authorization"], f"Bearer {SECRET}")
        self.assertNotIn(SECRET, self.gateway.log.read_text())
