"""A shell that keeps its descriptors and jobs between commands."""

import os
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

PRELUDE = Path(__file__).resolve().with_name("prelude.sh")
VARIABLES = ("PATH", "CAIRN", "CAIRN_MASTERS", "CLUSTER", "PID_A", "PID_B", "METRICS_A", "METRICS_B")
STATUS = "exit status "


class Result(NamedTuple):
    succeeded: bool
    output: str

    def __str__(self):
        return f"{'success' if self.succeeded else 'failure'}\n{self.output}".strip()


class Shell:
    def __init__(self, a, b):
        self.stderr = tempfile.TemporaryFile("a+")
        variables = {name: os.environ[name] for name in VARIABLES}
        variables |= {"A": a, "B": b}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": self.stderr}
        self.process = subprocess.Popen(["bash"], env=variables, errors="replace", **pipes)
        assert self.run(f". '{PRELUDE}'").succeeded, self.errors()

    def run(self, command):
        self.stderr.truncate(0)
        print(f"{command}\nprintf '\\n{STATUS}%s\\n' $?", file=self.process.stdin, flush=True)
        output = ""
        for line in self.process.stdout:
            if line.startswith(STATUS):
                return Result(line == f"{STATUS}0\n", output.strip())
            output += line
        raise AssertionError(f"the shell exited in `{command}`: {self.errors()}")

    def errors(self):
        """Returns the error messages of the last command."""
        self.stderr.seek(0)
        return self.stderr.read().strip()

    def close(self):
        self.process.communicate("for fd in {20..49}; do exec {fd}>&-; done; wait\n")
        self.stderr.close()
