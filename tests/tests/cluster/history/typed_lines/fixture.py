"""The files of the accidents, the shells' settings, and stand-ins for cron, an agent and an SFTP session."""

import os
import subprocess
import sys

FILES = r"""
mkdir -p shared project/data/sub wrong/docs .local/share/fish/generated_completions .config/fish
echo shared a > shared/a; echo shared z > shared/z; echo x > wrong/README; echo y > wrong/docs/index
tar cf wrong.tar -C wrong README docs; rm -r wrong; cd project
for name in 1.txt 2.txt 3.txt 4.txt data/a data/sub/b .env log spare; do echo text of $name > $name; done
echo draft > notes; ls *.txt > list
printf '#!/bin/sh\nrm 1.txt 2.txt\nrm -r data\ntrue\n' > clean.sh
printf '#!/bin/sh\nmv 1.txt notes\nsleep 2\nrm -r data\ntrue\n' > slow.sh; chmod +x *.sh
printf 'clean:\n\trm -f 1.txt\n\trm -f *.txt\n\trm -r data\n' > Makefile
echo '{"scripts": {"clean": "rm 1.txt && rm -r data"}}' > package.json
git init -q --template= -b main .; git add .; git -c maintenance.auto=false commit -qm first; echo new > untracked
"""

# Each shell keeps its history in the home directory, which is on the mount, and reports the end of each line.
SETTINGS = {
    ".bashrc": "PS1='$ '; PROMPT_COMMAND='echo \"<done $?>\"; history -a'",
    ".zshrc": "HISTFILE=~/.zsh_history HISTSIZE=99 SAVEHIST=99; setopt share_history rm_star_silent\n"
              "precmd() { echo \"<done $?>\" }",
    ".config/fish/config.fish": "function report --on-event fish_prompt; echo \"<done $status>\"; end\n"
                                "function fish_prompt; echo '$ '; end",
}
COMMANDS = {"bash": ["bash", "--noprofile", "-i"], "zsh": ["zsh", "-d", "-i"], "fish": ["fish", "-i"],
            "dash": ["env", "PS1=<done $?> ", "dash", "-i"]}

TOOLS = {
    "detached": """
sys.exit(subprocess.run(["sh", "-c", sys.argv[1]], start_new_session=True, stdin=subprocess.DEVNULL).returncode)
""",
    "agent": """
for step in sys.argv[1 + (sys.argv[1] == "--sessions"):]:
    time.sleep(2)
    code = subprocess.run(["bash", "-c", step], start_new_session=sys.argv[1] == "--sessions").returncode
sys.exit(code)
""",
    "holder": """
files = [open(name, "a") for name in sys.argv[1:]]
for file in files:
    file.write("line\\n" * 1000), file.flush()
with open("status", "w") as status:
    status.write("up\\n")
time.sleep(600)
""",
    "transfer": """
serve = "import shutil, sys\\nfor line in sys.stdin: exec(line); print(flush=True)"
server = subprocess.Popen([sys.executable, "-Sc", serve], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          start_new_session=True, text=True)
for number, request in enumerate(sys.argv[1:]):
    time.sleep(5 if number else 0)
    print(request, file=server.stdin, flush=True), server.stdout.readline()
server.communicate()
""",
}


def prepare(directory: str, program: str) -> dict[str, str]:
    """Creates `directory`/home and the tools, and returns the environment of the shells."""
    os.mkdir(f"{directory}/bin"), os.mkdir(f"{directory}/home")
    os.symlink(program, f"{directory}/bin/cairn")
    for name, source in TOOLS.items():
        with open(f"{directory}/bin/{name}", "w") as file:
            file.write(f"#!{sys.executable} -S\nimport subprocess, sys, time{source}")
        os.chmod(file.name, 0o755)
    environment = {name: os.environ[name] for name in ["CAIRN_MASTERS"]} | {
        "PATH": f"{directory}/bin:{os.environ['PATH']}", "TERM": "xterm", "LANG": "C.UTF-8",
        "GIT_CONFIG_SYSTEM": "/dev/null", "npm_config_cache": f"{directory}/npm", "npm_config_update_notifier": "false",
    } | {f"GIT_{who}_{what}": "a" for who in ["AUTHOR", "COMMITTER"] for what in ["NAME", "EMAIL"]}
    subprocess.run(["bash", "-ec", FILES], cwd=f"{directory}/home", env=environment, check=True)
    for name, text in SETTINGS.items():
        with open(f"{directory}/home/{name}", "w") as file:
            file.write(text + "\n")
    return environment
