"""A backup counts for the health only while there is recent evidence that it restores."""

import json
import os
import random
import re
import secrets
import time
from typing import Any

from fixture import DEADLINE_S, FULL

from .memory_store import MemoryStore, Response, error
from .source import TargetTest, shell, source, start, status

HOURLY = ["--every", "1h"]
READS_ALL = [*HOURLY, "--verify-within", "1h"]


def problems() -> dict[str, str]:
    found = status()["health"]["problems"]
    return {problem["kind"]: problem["message"] for problem in found if problem["kind"].startswith("backup_")}


def numbers(ranges: list[dict[str, int]]) -> set[int]:
    return {number for one in ranges for number in range(one["first"], one["last"] + 1)}


def number_of(name: str) -> int:
    return int(name.rpartition("/")[2][:10])


class EvidenceTest(TargetTest):
    def setUp(self) -> None:
        super().setUp()
        self.target = self.new_store()
        self.configure(self.target.endpoint, timeout="1s")
        self.addCleanup(lambda: [source("backup", "forget", one["target"]) for one in status()["file_backups"]])

    def new_store(self) -> MemoryStore:
        store = MemoryStore()
        self.addCleanup(store.close)
        return store

    def add_backups(self, count: int, *options: object) -> list[Any]:
        results = []
        for _ in range(count):
            self.store_random({secrets.token_hex(4): 20_000})
            results.append(self.backup("create", *options))
        return results

    def record(self) -> Any:
        (record,) = status()["file_backups"]
        return record

    def acknowledge(self) -> None:
        """Runs the command that the status prints."""
        message = problems()["backup_damaged"]
        self.assertNotIn(self.prefix, message)
        shell(message.rpartition("run: ")[2], {"cairn ": "cairn "})
        self.assertNotIn("backup_damaged", problems())


class Commands(EvidenceTest):
    def test_archived_packs_are_named_and_sent_again(self) -> None:
        (first,) = self.add_backups(1)
        self.target.objects[self.target.keys("packs")[0]].storage_class = "DEEP_ARCHIVE"
        self.backup("create", saying="archive storage class.*sending its data again")
        self.backup("verify", url=first["backup"], code=1, saying="archive storage class")
        self.assert_restores()

    def test_backup_with_known_damage_expires_no_other(self) -> None:
        self.add_backups(3)
        second = self.target.keys("packs")[1]
        self.target.objects[second].storage_class = "GLACIER"
        self.assertEqual(self.backup("prune", "--keep", 1)["backups"], [])
        self.target.objects[second].storage_class = "STANDARD"
        self.assertEqual(len(self.backup("prune", "--keep", 1)["backups"]), 1)
        self.target.flip_bit(second)
        self.backup("verify", code=1)
        self.assertEqual(self.backup("prune", "--keep", 1)["backups"], [])

    def test_verify_finds_vanished_backups(self) -> None:
        self.add_backups(5)
        intact = dict(self.target.objects)
        for lost, directories in [([1, 2, 3], "lists"), ([2, 3, 4], "lists|parts"), ([1, 2, 3], "lists|parts")]:
            is_lost = lambda key: re.match(f"site/({directories})/", key) and number_of(key) in lost
            self.target.objects = {key: stored for key, stored in intact.items() if not is_lost(key)}
            self.backup("verify", code=1, saying="accept the loss by deleting the object parts/")
        self.target.objects = intact
        self.backup("prune", "--keep", 2, "--yes")
        self.assertEqual(self.backup("verify")["backups"], 2)

    def test_resumed_run_checks_the_packs_of_the_interrupted_one(self) -> None:
        self.store_random({"a": 20_000})
        self.target.intercept = lambda method, key: error(403, "AccessDenied") if "/lists/" in key else None
        self.backup("create", code=1)
        self.target.intercept = lambda method, key: None
        self.target.flip_bit(self.target.keys("packs")[0])
        self.backup("create")
        self.assert_restores()

    def test_damage_that_verify_finds_is_not_reused_and_a_repair_ends_its_note(self) -> None:
        self.add_backups(1)
        (pack,) = self.target.keys("packs")
        self.target.flip_bit(pack)
        self.backup("verify", code=1)
        self.backup("create", saying="sending its data again")
        self.assert_restores()
        self.target.flip_bit(pack)
        self.backup("verify")
        self.assertEqual(self.target.keys("damaged"), [])


class Health(EvidenceTest):
    def test_each_run_reads_a_share_until_all_is_verified(self) -> None:
        self.add_backups(4, *HOURLY, "--verify-within", "off")
        self.assertIn("; unverified", start("status").communicate(timeout=DEADLINE_S)[0])
        self.assertEqual(problems(), {})
        packs, read = self.target.keys("packs"), []
        self.target.intercept = lambda method, key: read.append(key) if method == "GET" and key in packs else None
        self.backup("create", *HOURLY, "--verify-within", "off")
        self.assertEqual(read, [])
        for _ in range(4):
            self.assertIsNone(self.record()["proof_age_s"])
            self.backup("create", *HOURLY, "--verify-within", "6h")
        self.assertIn("all data was verified in the last", start("status").communicate(timeout=DEADLINE_S)[0])
        self.backup("create", *HOURLY, "--verify-within", "6h")
        self.assertEqual(sorted(read), packs)

    def test_loss_degrades_the_health_until_it_is_acknowledged(self) -> None:
        self.add_backups(3, *READS_ALL)
        del self.target.objects[self.target.keys("packs")[1]]
        self.add_backups(2, *READS_ALL)
        self.assertRegex(problems()["backup_damaged"], f"^backups 2 to 3 at {self.url} .*packs/.* is missing")
        self.assertIn("; damaged: backups 2 to 3", start("status").communicate(timeout=DEADLINE_S)[0])
        self.acknowledge()
        self.add_backups(1, *READS_ALL)
        self.assertEqual([problems(), numbers(self.record()["acknowledged"])], [{}, {2, 3}])
        self.assert_restores()

        self.target.objects.clear()
        self.backup("create", *READS_ALL)
        self.assertIn("has lost all backups", problems()["backup_damaged"])
        self.acknowledge()
        self.assert_restores()

    def test_acknowledgement_covers_no_later_backup(self) -> None:
        self.add_backups(2, *READS_ALL)
        del self.target.objects[self.target.keys("lists")[-1]]
        (third,) = self.add_backups(1, *READS_ALL)
        self.assertEqual([number_of(third["backup"]), numbers(self.record()["damaged"])], [3, {2}])
        self.target.objects.clear()
        self.backup("create", *READS_ALL)
        self.acknowledge()
        self.target.flip_bit(self.target.keys("packs")[0])
        self.backup("create", *READS_ALL)
        self.assertEqual(numbers(self.record()["damaged"]), {1})

    def test_run_by_hand_reports_the_damage_that_it_meets(self) -> None:
        self.add_backups(2, *HOURLY)
        del self.target.objects[self.target.keys("packs")[0]]
        self.backup("create", "--keep", 1, saying="sending its data again")
        self.assertEqual(numbers(self.record()["damaged"]), {1, 2})
        self.acknowledge()
        for number, options in [(3, []), (4, [*HOURLY, "--verify-within", "off"])]:
            self.target.flip_bit([key for key in self.target.keys("parts") if key.endswith("-pieces-0")][-1])
            self.backup("create", *options, saying="sending its data again")
            self.assertIn(number, numbers(self.record()["damaged"]))
            self.acknowledge()

    def test_runs_by_hand_hide_no_emptied_bucket(self) -> None:
        self.add_backups(2, *HOURLY)
        self.target.objects.clear()
        self.add_backups(3)
        self.assertEqual(numbers(self.record()["damaged"]), {1, 2})
        self.acknowledge()
        self.backup("create", *HOURLY)
        self.assertEqual(problems(), {})

    def test_pack_that_the_store_cannot_send_is_damage_and_no_outage(self) -> None:
        ends_early: Response = (200, b"part", {"Content-Length": "20000"})
        for failure in [ends_early, error(503, "SlowDownRead")]:
            (result,) = self.add_backups(1, *READS_ALL)
            pack = self.target.keys("packs")[-1]
            self.target.intercept = lambda method, key: failure if (method, key) == ("GET", pack) else None
            self.backup("verify", url=result["backup"], code=1, saying=f"{pack.partition('/')[2]} is unreadable")
            self.backup("create", *READS_ALL, saying="sending its data again")
            self.assertIn(number_of(pack), numbers(self.record()["damaged"]))
            self.acknowledge()
            self.assert_restores()
        self.target.intercept = lambda _method, _key: error(503, "SlowDownRead")
        self.backup("create", *READS_ALL, code=5)
        self.assertNotIn("backup_damaged", problems())

    def test_checks_and_prunes_that_keep_failing_degrade_the_health(self) -> None:
        self.add_backups(3, *READS_ALL)
        is_denied = lambda method, key: method in ["POST", "DELETE"] or (method == "GET" and "/packs/" in key)
        self.target.intercept = lambda method, key: error(403, "AccessDenied") if is_denied(method, key) else None
        for expected in [[], ["backup_proof_overdue", "backup_prune_failing"]]:
            self.backup("create", *READS_ALL, "--keep", 1)
            self.assertEqual(sorted(problems()), expected)
        self.assertTrue(all("the access key needs the rights" in message for message in problems().values()))
        self.target.intercept = lambda method, key: None
        for _ in range(2):
            self.backup("create", *READS_ALL, "--keep", 1)
            self.assertEqual(problems(), {})

    def test_two_stores_with_one_url_are_two_destinations(self) -> None:
        self.add_backups(1, *HOURLY)
        second = self.new_store()
        for endpoint in [second.endpoint, second.endpoint.replace("127.0.0.1", "localhost")]:
            self.configure(endpoint, store="second")
            self.backup("create", *HOURLY)
        second.objects.clear()
        self.backup("create", *HOURLY)
        damage = {one["target"]: numbers(one["damaged"]) for one in status()["file_backups"]}
        self.assertEqual(damage, {self.url: set(), f"{self.url}@second": {1, 2}})
        self.acknowledge()

    def test_run_by_hand_counts_only_for_a_target_with_a_schedule(self) -> None:
        self.add_backups(1)
        self.assertEqual(status()["file_backups"], [])
        self.backup("create", *HOURLY)
        self.target.intercept = lambda method, key: error(507, "InsufficientStorage") if method == "PUT" else None
        for _ in range(2):
            self.backup("create", "--every", "1ms", code=1)
        self.assertIn("backup_overdue", problems())
        self.target.intercept = lambda method, key: None
        time.sleep(2)
        before = time.monotonic()
        self.backup("create")
        self.assertLessEqual(self.record()["age_s"], time.monotonic() - before)


class Seeded(EvidenceTest):
    """The runs follow each other without a pause, and the period of the verification is short."""

    PERIOD_S = 1.2
    SCHEDULE = ["--every", "300ms", "--verify-within", "1200ms"]

    def test_health_names_each_backup_that_does_not_restore(self) -> None:
        seed = int(os.environ.get("CAIRN_SEED") or (random.randrange(1 << 32) if FULL else 1))
        print(f"seed {seed}")
        self.choices, self.saved = random.Random(seed), {}
        faults = ["delete", "archive", "truncate", "swap", "flip"] * (8 if FULL else 1)
        self.choices.shuffle(faults)
        self.run_once()
        for fault in faults:
            self.change_files()
            self.run_once()
            directory = self.choices.choice(["packs", "packs", "parts", "lists"])
            key = self.choices.choice(self.target.keys(directory))
            was_confirmed = key.replace("/lists/", "/parts/") + "-done-0" in self.target.objects
            self.damage(fault, key)
            deadline = time.monotonic() + self.PERIOD_S
            self.run_with_failing_requests()
            while time.monotonic() < deadline:
                self.run_once()
            newest = self.run_once()
            record = self.record()
            named = numbers(record["damaged"]) | numbers(record["acknowledged"])
            print(f"{fault} {key}: {sorted(named)}")
            if fault == "delete" and was_confirmed:
                self.assertIn(number_of(key), named)
            for listed in self.backup("list"):
                if listed["backup"] == newest or number_of(listed["backup"]) not in named:
                    self.assert_restores_as_saved(listed["backup"])
            self.assertEqual("backup_damaged" in problems(), bool(record["damaged"]))
            if record["damaged"]:
                self.acknowledge()

    def change_files(self) -> None:
        name = f"file-{self.choices.randrange(4)}"
        self.store({name: self.choices.randbytes(self.choices.randrange(1, 200_000))})

    def run_once(self) -> str:
        if not self.files:
            self.change_files()
        url = self.backup("create", *self.SCHEDULE, "--keep", 4)["backup"]
        self.saved[url] = dict(self.files)
        return url

    def damage(self, fault: str, key: str) -> None:
        stored = self.target.objects[key]
        if fault == "delete":
            del self.target.objects[key]
        elif fault == "archive":
            stored.storage_class = self.choices.choice(["GLACIER", "INTELLIGENT_TIERING"])
        elif fault == "truncate":
            self.target.put(key, stored.data[: len(stored.data) // 2])
        elif fault == "swap":
            other = self.choices.choice([name for name in sorted(self.target.objects) if name != key])
            self.target.put(key, self.target.objects[other].data)
            self.target.put(other, stored.data)
        elif stored.data:
            self.target.flip_bit(key)

    def run_with_failing_requests(self) -> None:
        """Makes a run at a target that is full, or that fails a share of the requests."""
        draws = random.Random(self.choices.random())
        self.target.intercept = self.choices.choice(
            [
                lambda method, _: error(507, "InsufficientStorage") if method == "PUT" else None,
                lambda _, __: error(503, "SlowDown") if draws.random() < 0.1 else None,
                lambda _, __: error(403, "AccessDenied") if draws.random() < 0.1 else None,
            ]
        )
        self.begin("create", *self.SCHEDULE).communicate(timeout=DEADLINE_S)
        self.target.intercept = lambda _method, _key: None

    def assert_restores_as_saved(self, url: str) -> None:
        # A failed run may have published its backup, which has the files of the run after it.
        expected = next(files for later, files in sorted(self.saved.items()) if later >= url)
        current, self.files = self.files, expected
        self.assert_restores(url)
        self.files = {}
        source("rm", "-r", self.prefix, "--yes")
        self.store(current)
