"""Real runs are killed, cut off and overtaken."""

import itertools
import json
import random
import subprocess
import threading

from fixture import DEADLINE_S, FULL, MIB, wait_until

from .link import Link
from .source import TargetTest, finish, source


def holds_a_snapshot() -> bool:
    return "Temporary snapshots" in source("snapshot", "list")


class Interruptions(TargetTest):
    def setUp(self) -> None:
        super().setUp()
        self.link = Link()
        self.addCleanup(self.link.close)
        self.configure(self.link.endpoint)
        self.store_random({"first": 100_000})
        self.backup("create")

    def test_dead_link_ends_the_run_and_its_snapshot_and_the_next_run_resumes(self) -> None:
        self.store_random({"large": 20 * MIB})
        end = threading.Event()
        self.addCleanup(end.set)
        self.configure(self.link.endpoint, timeout="3s")
        for verdict in [lambda: False, end.wait]:
            self.link.on_request = lambda data, verdict=verdict: verdict() if b"-files-0 " in data[:200] else True
            self.backup("create", code=5, saying="does not respond.*repeat the command")
            self.assertFalse(holds_a_snapshot())
        self.link.on_request = lambda _: True
        self.configure(self.link.endpoint)
        self.assertLess(self.backup("create")["sent_bytes"], 10_000)
        self.assert_restores()

    def test_lost_responses_are_survived_without_the_right_to_overwrite(self) -> None:
        self.configure(self.link.endpoint, self.create_key(read="", write="", list=""))
        self.store_random({"second": MIB})
        responses = itertools.count()
        self.link.on_response = lambda data: not data.startswith(b"HTTP/1.1 200") or next(responses) % 2 == 1
        self.backup("create")
        self.assert_restores()

    def test_runs_and_prunes_that_are_killed_at_random_points_damage_nothing(self) -> None:
        seed = random.randrange(1 << 32)
        print(f"seed {seed}")
        choices = random.Random(seed)
        for _ in range(60 if FULL else 6):
            self.store_random({f"file-{choices.randrange(3)}": choices.randrange(MIB)})
            steps, last, reached = itertools.count(), choices.randrange(30), threading.Event()
            self.link.on_request = lambda _: next(steps) < last or bool(reached.set())
            run = self.begin("create", "--keep", 1)
            wait_until("the run ends or reaches its last step", lambda: reached.is_set() or run.poll() is not None)
            run.kill()
            run.communicate()
            self.link.on_request = lambda _: True
            self.backup("verify")
        self.backup("create", "--keep", 1)
        self.assert_restores()

    def suspend(self, verb: str, request: str, *options: object) -> tuple[subprocess.Popen[str], threading.Event]:
        """Starts a command, and holds its first `request` back until the returned event is set."""
        waiting, resume = threading.Event(), threading.Event()
        self.addCleanup(resume.set)

        def hold(data: bytes) -> bool:
            if data.startswith(request.replace(" ", f" /{self.bucket}/site/").encode()) and not waiting.is_set():
                waiting.set()
                resume.wait(DEADLINE_S)
            return True

        self.link.on_request = hold
        suspended = self.begin(verb, *options)
        self.assertTrue(waiting.wait(DEADLINE_S))
        return suspended, resume

    def test_later_start_is_the_newer_backup_although_it_ends_first(self) -> None:
        slow, resume = self.suspend("create", "PUT lists/")
        self.store_random({"first": 1000, "second": 1000})
        fast = self.backup("create")["backup"]
        resume.set()
        finish(slow)
        self.assertEqual(self.backup("list")[0]["backup"], fast)
        self.assert_restores()

    def test_backup_that_expires_during_its_verification_is_not_damaged(self) -> None:
        for _ in range(2):
            self.store_random({"first": 1000})
            self.backup("create")
        verification, resume = self.suspend("verify", "GET packs/")
        self.backup("create", "--keep", 1)
        resume.set()
        self.assertEqual(json.loads(finish(verification))["backups"], 1)

    def test_run_that_is_suspended_across_a_prune_does_not_exit_with_0(self) -> None:
        suspended, resume = self.suspend("create", "PUT lists/")
        for _ in range(3):
            self.store_random({"first": 1000})
            self.backup("create", "--keep", 1)
        resume.set()
        finish(suspended, 5, "later runs have finished first")
        self.backup("prune", "--keep", 1, "--yes")
        self.backup("verify")
        self.assert_restores()

    def test_run_whose_packs_a_prune_has_discarded_does_not_exit_with_0(self) -> None:
        earlier = dict(self.files)
        self.store_random({"second": 1000})
        suspended, resume = self.suspend("create", "PUT lists/")
        self.backup("prune", "--unfinished", "--yes")
        self.assertEqual(len(self.objects("packs")), 1)
        resume.set()
        finish(suspended, 5, "later runs have finished first")
        self.files = earlier
        self.assert_restores()

    def test_run_that_succeeds_just_before_a_prune_ends_it_is_restored(self) -> None:
        self.store_random({"second": 1000})
        run, resume_run = self.suspend("create", "PUT lists/")
        prune, resume_prune = self.suspend("prune", "PUT lists/", "--unfinished", "--yes")
        resume_run.set()
        finish(run)
        resume_prune.set()
        finish(prune)
        self.backup("verify")
        self.assert_restores()

    def test_restore_of_a_backup_that_is_pruned_meanwhile_advises_a_later_one(self) -> None:
        source("rm", f"{self.prefix}first")
        restore, resume = self.suspend("restore", "GET packs/")
        for _ in range(2):
            self.store_random({"first": 1000})
            self.backup("create", "--keep", 1)
        resume.set()
        finish(restore, 1, "a prune has deleted this backup.*restore a later one")

    def test_prune_deletes_nothing_if_a_listing_omits_the_kept_backups(self) -> None:
        for _ in range(2):
            self.backup("create")
        manifests = {key: self.get(key) for key in self.objects("lists")}
        packs, listings = self.objects("packs"), itertools.count()

        def hide_manifests(data: bytes) -> bool:
            if b"list-type=2" in data and b"lists" in data and next(listings) == 1:
                for key in manifests:
                    self.s3.delete_object(Bucket=self.bucket, Key=key)
            return True

        self.link.on_request = hide_manifests
        self.backup("prune", "--keep", 1, "--yes", code=5, saying="nothing was deleted")
        self.assertEqual(self.objects("packs"), packs)

    def test_full_run_does_not_resume_with_a_changed_pack(self) -> None:
        earlier = self.objects("packs")
        self.store_random({"second": 100_000})
        suspended, _ = self.suspend("create", "PUT lists/")
        suspended.kill()
        suspended.communicate()
        [pack] = set(self.objects("packs")) - set(earlier)
        self.s3.put_object(Bucket=self.bucket, Key=pack, Body=bytes(1000) + self.get(pack)[1000:])
        self.backup("create", "--full")
        self.assert_restores()
