"""The console while daemons are down. The cluster has the layout 2+2, and is of no use afterwards."""

import os

from archives import read_as_stream
from fixture import ConsoleTest, cairn, write_tree

MASTER_STATES = "#masters td:nth-child(2)"


def kill(name: str) -> None:
    cairn("dev", "kill", name, "--dir", os.environ["TEST_DEV_DIR"])


class Outages(ConsoleTest):
    def test_zip_survives_two_nodes_and_no_dead_master_is_active(self) -> None:
        files = {f"trip/{size}": os.urandom(size) for size in [1, 65_535, 65_536, 300_000, 2_500_000]}
        write_tree(self.mounted, files)
        for name in ["node-1", "node-2"]:
            kill(name)
        self.open("files", path=self.prefix)
        self.act_on("trip/", "Download")
        self.assertEqual(read_as_stream(self.downloaded().read_bytes()), files)

        self.open("overview")
        self.see_all(MASTER_STATES, ["active"])
        kill("master-1")
        self.see_all(MASTER_STATES, ["unknown"])
        self.assertNotRegex(self.text(), "active|elected for|node-3")
