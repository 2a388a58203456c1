"""The cluster that is backed up, as `../../off_site.rs` describes it, and the base class of the tests."""

import json
import os
import re
import secrets
import subprocess
from pathlib import Path
from typing import Any

from fixture import DEADLINE_S, DEV_KEY, HTTP, AccessKey, content
from rights import RightsTest

DESCRIPTION = json.loads(os.environ["TEST_SOURCE"])
DIRECTORY, MOUNT = Path(DESCRIPTION["directory"]), Path(DESCRIPTION["mount"])
PROGRAM = Path(os.environ["TEST_CAIRN"])
VARIABLES: dict[str, str] = os.environ | DESCRIPTION["variables"] | {"PATH": f"{PROGRAM.parent}:{os.environ['PATH']}"}
ROOT = Path(__file__).parents[6]


def start(*arguments: object) -> subprocess.Popen[str]:
    command = [PROGRAM, *map(str, arguments)]
    return subprocess.Popen(command, env=VARIABLES, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def finish(process: subprocess.Popen[str], code: int = 0, saying: str = "") -> str:
    """Returns the standard output. Fails unless the exit code is `code`, and the messages match `saying`."""
    output, messages = process.communicate(timeout=DEADLINE_S)
    is_expected = process.returncode == code and re.search(saying, messages, re.DOTALL)
    assert is_expected, f"{process.args} exited with {process.returncode}\n{output}\n{messages}"
    return output


def source(*arguments: object, code: int = 0, saying: str = "") -> str:
    return finish(start(*arguments), code, saying)


def status() -> Any:
    return json.loads(start("status", "--json").communicate(timeout=DEADLINE_S)[0])


def gateway() -> tuple[str, AccessKey]:
    """Returns the endpoint and the access key of the source's own gateway."""
    values = dict(re.findall(r"(AWS_\w+)='?([^'\n]+)", (DIRECTORY / "s3.env").read_text()))
    return values["AWS_ENDPOINT_URL"], AccessKey(values["AWS_ACCESS_KEY_ID"], values["AWS_SECRET_ACCESS_KEY"])


def code_blocks(page: str, heading: str) -> list[str]:
    section = (ROOT / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


def shell(script: str, replacements: dict[str, object], **variables: str) -> str:
    """Runs commands of the manual against the source, with the test's names in its examples. Returns their messages."""
    script = re.sub("|".join(map(re.escape, replacements)), lambda match: str(replacements[match[0]]), script)
    command, environment = ["bash", "-e"], VARIABLES | variables
    done = subprocess.run(command, input=script, env=environment, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    return done.stderr


class TargetTest(RightsTest):
    """Gives each test a target, and a prefix of the source's keys."""

    def setUp(self) -> None:
        super().setUp()
        self.url, self.prefix = f"s3://{self.bucket}/site", f"from-{self.bucket}/"
        self.files: dict[str, bytes] = {}
        self.key_file, self.config = self.scratch / "vault.key", self.scratch / "vault.toml"
        self.key_file.write_text(secrets.token_hex(32) + "\n")
        self.configure()

    def configure(self, endpoint: str = HTTP, key: AccessKey = DEV_KEY, **more: object) -> None:
        settings = {"endpoint": endpoint, "access_key_id": key.id, "secret_access_key": key.secret}
        settings |= {"encryption_key": "vault.key"} | more
        self.config.write_text("".join(f'{name} = "{value}"\n' for name, value in settings.items()))

    def store(self, files: dict[str, bytes]) -> None:
        directory = self.scratch / secrets.token_hex(4)
        directory.mkdir()
        for name, data in files.items():
            (directory / name).write_bytes(data)
        source("put", "-r", directory, self.prefix)
        self.files |= files

    def store_random(self, sizes: dict[str, int]) -> None:
        self.store({name: content(size, secrets.token_hex(4)) for name, size in sizes.items()})

    def place(self, url: str = "") -> list[object]:
        """Returns the arguments that name the target, or one backup there."""
        return [url or self.url, "--target-config", self.config]

    def begin(self, verb: str, *options: object, url: str = "") -> subprocess.Popen[str]:
        scope = ["--prefix", self.prefix] if verb == "create" else []
        return start("backup", verb, *self.place(url), "--json", *scope, *options)

    def backup(self, verb: str, *options: object, url: str = "", code: int = 0, saying: str = "") -> Any:
        return json.loads(finish(self.begin(verb, *options, url=url), code, saying) or "null")

    def objects(self, directory: str) -> list[str]:
        return [key for key in self.keys() if key.startswith(f"site/{directory}/") and not key.endswith("/")]

    def assert_restores(self, url: str = "") -> None:
        """Deletes the files, and compares them after a restore."""
        source("rm", "-r", self.prefix, "--yes")
        self.backup("restore", url=url)
        copy = self.scratch / secrets.token_hex(4)
        source("get", "-r", self.prefix, copy)
        self.assertTrue({path.name: path.read_bytes() for path in copy.iterdir()} == self.files)
