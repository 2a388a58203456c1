"""The accidents that typist.py types, in the directory `project` of fixture.py."""

from dataclasses import dataclass

EDIT = "sed -i s/draft/final/ notes"
ADD = "cp notes kept"
# A job without a terminal, as from cron, which adds data.
ADD_ELSEWHERE = "detached 'echo more >> log'"
# Undoes the part of a line in `data`, and then runs the printed command for the rest.
UNDO_IN_TWO_PARTS = "eval $(cairn undo data --yes 2>&1 | sed -n 's/.*to undo all of it, run: //p')"
ENTER, PASTE, END_PASTE = "\r", "\x1b[200~", "\x1b[201~"


@dataclass(frozen=True)
class Accident:
    line: str
    # The same line for fish, if that has another syntax.
    fish: str = ""
    # Wanted lines.
    before: str = EDIT
    after: str = ADD_ELSEWHERE
    # The input of an interactive program, with pauses between the parts.
    keys: tuple[str, ...] = ()
    # A bash command with the effect of the wanted work inside the line.
    wanted: str = ""
    # A bash condition that holds once the line's background jobs have done their work.
    awaits: str = ""
    # Empty if the line itself runs the undo.
    undo: str = "cairn undo --yes"
    # If the undo must ask: the position of the right command among those that it prints.
    answer: int | None = None
    shells: tuple[str, ...] = ("bash", "zsh", "fish")
    # The shell in which CI types it.
    routinely: str = ""


def loop(words: str, body: str, **options: str) -> Accident:
    fish = f"for f in {words}; {body.replace('$(', '(')}; end"
    return Accident(f"for f in {words}; do {body}; done", fish, **options)


POSIX = ("bash", "zsh")
ACCIDENTS = [
    # Single commands.
    Accident("rm -rf data", after=ADD, routinely="zsh"),
    Accident("rm *.txt", after=ADD),
    Accident("rm -rf ../shared", after=ADD, routinely="fish"),
    Accident("rm -rf ../project", after="cd .."),
    Accident("mv data/* ."),
    Accident("mv 1.txt notes"),
    Accident("mv data ../shared/"),
    Accident("cp 1.txt notes"),
    Accident("cp -r ../shared/. data"),
    Accident("chmod -R go-rx ."),
    Accident("sed -i s/e/E/ notes *.txt"),
    Accident("truncate -s 0 notes log", after=""),
    Accident("ln -sf 1.txt notes"),
    Accident("rsync -r --delete ../shared/ data/"),
    Accident("gzip *.txt"),
    Accident("find . -name '*.txt' -delete", after=ADD),
    Accident("find data -type f -exec rm '{}' ';'", after=ADD),
    Accident("ls *.txt | xargs -n1 -P3 rm", after=ADD),
    Accident("timeout 600 rm -r data", after=ADD),
    Accident("script -qc 'rm -r data' /dev/null && rm 1.txt", after=ADD),
    Accident("cairn rm $KEYS/project/1.txt && cairn rm $KEYS/project/2.txt && rm 3.txt"),
    # Redirections.
    Accident("echo oops > notes", routinely="fish"),
    Accident("sort notes > notes"),
    Accident("echo oops > .env"),
    Accident("cat 1.txt 2.txt > 3.txt; echo oops > 4.txt"),
    Accident("echo oops | tee notes 1.txt"),
    # Lists and loops.
    Accident("rm 1.txt && rm 2.txt", after=ADD),
    Accident("rm 1.txt && sleep 3 && rm 2.txt", after=ADD),
    Accident("sed -i s/e/E/ 1.txt && sleep 3 && mv 2.txt 3.txt", routinely="bash"),
    Accident("mkdir old; mv *.txt old; rm -r old data"),
    Accident("cd data; rm -r *; cd ..; rm ../shared/a", after=ADD),
    loop("*.txt", "rm $f", after=ADD, routinely="bash"),
    loop("*.txt", "rm $f; sleep 1.2", after=ADD),
    loop("*.txt", "echo ruined > $f; sleep 0.5", routinely="zsh"),
    loop("*.txt", "echo $f; mv $f $(basename $f .txt).md"),
    Accident("ls *.txt | while read f; do rm $f; done", "ls *.txt | while read f; rm $f; end", after=ADD),
    Accident("while read f; do echo $f; rm $f; done < list", "while read f; echo $f; rm $f; end < list", after=ADD),
    Accident("(rm 1.txt; sleep 2; cp 2.txt notes)", "begin; rm 1.txt; sleep 2; cp 2.txt notes; end"),
    Accident("tidy() { rm 1.txt; mv 2.txt 3.txt; }; tidy", "function tidy; rm 1.txt; mv 2.txt 3.txt; end; tidy"),
    # Scripts and tools.
    Accident("./clean.sh", after=ADD),
    Accident("./slow.sh", routinely="fish"),
    Accident("source clean.sh", after=ADD, shells=POSIX),
    Accident("make -s clean", after=ADD, routinely="zsh"),
    Accident("npm run -s clean", after=ADD),
    Accident("python3 -c 'import os, time; os.remove(\"1.txt\"); time.sleep(4); os.rename(\"2.txt\", \"notes\")'"),
    Accident("git reset -q --hard && git clean -qfd", after="", routinely="bash"),
    Accident("git checkout -q .", after=""),
    Accident("git stash -q && git stash drop -q", after=""),
    # Programs that write their own hidden files afterwards.
    Accident("rm -r data", after="git status"),
    Accident("cp 1.txt notes", after="git status"),
    Accident("rm -r data", after="less +/final +q notes"),
    Accident("mv 1.txt notes", after="vim -i ~/.viminfo -c q log"),
    # Pasted lines.
    Accident(f"{PASTE}rm 1.txt\nmv 2.txt notes\nrm -r data{END_PASTE}"),
    Accident(f"rm 1.txt{ENTER}rm 2.txt{ENTER}rm -r data", after=ADD, routinely="bash"),
    Accident(f"cp notes copy{ENTER}rm copy", after="", wanted="cp notes copy", shells=("bash",), routinely="bash"),
    Accident(f"{PASTE}rsync notes copy\nrm copy{END_PASTE}", before="rm 1.txt", after="", wanted="cp notes copy",
             routinely="zsh"),
    loop("1.txt 2.txt", "cp $f $f.new; rm $f.new; cp log last; rm last; cp $f last; rm last", after="",
         wanted="cp 1.txt 1.txt.new; cp 2.txt 2.txt.new; cp 2.txt last", routinely="bash"),
    Accident("cp notes data/copy; rm 1.txt data/copy", after="", wanted="cp notes data/copy",
             undo=UNDO_IN_TWO_PARTS, shells=("bash",), routinely="bash"),
    Accident(f"{ADD}; rm 1.txt data/a; {UNDO_IN_TWO_PARTS}", after="", wanted=ADD, undo="", shells=("bash",),
             routinely="bash"),
    Accident("cp -r data copy; rm -r copy; cairn undo --yes", after="", wanted="cp -r data copy", undo=""),
    # Background jobs.
    Accident("rm -r data &", awaits="! test -e data", after=ADD),
    Accident("sh -c 'sleep 1; rm 1.txt; sleep 1; mv 2.txt notes' &", awaits="! test -e 2.txt", routinely="zsh"),
    Accident("rm 1.txt & rm 2.txt & wait; rm 3.txt", after=ADD),
    Accident("rm -r data", before="sh -c 'while sleep 0.5; do echo up > status; done' &",
             after="", wanted="echo up > status"),
    Accident("rm -r data", before="holder data/results data/a &", after=ADD,
             wanted="yes line | head -1000 | tee data/results >> data/a; echo up > status"),
    # Jobs without a terminal.
    Accident("detached 'rm 1.txt; sleep 3; rm -r data'", before="", after=ADD),
    Accident("rm -r data", after="detached 'echo new > log'"),
    Accident(f"agent '{EDIT}' '{ADD}' 'rm 1.txt && mv 2.txt 3.txt' 'cairn undo --yes'",
             before="", after="", wanted=f"{EDIT}; {ADD}", undo="", routinely="fish"),
    Accident(f"detached \"agent '{EDIT}' 'mv 1.txt notes && sleep 3 && rm -r data' 'ls; cairn undo --yes'\"",
             before="", after="", wanted=EDIT, undo=""),
    Accident(f"agent --sessions '{EDIT}' 'rm 1.txt && mv 2.txt 3.txt'", before="", after="", wanted=EDIT),
    # Long-lived programs.
    Accident("transfer 'shutil.copy(\"notes\", \"uploaded\")' 'shutil.rmtree(\"data\")'",
             before="", after="", wanted="cp notes uploaded"),
    Accident("vim -n notes", keys=(":s/final/saved/|w\r", ":call delete('data', 'rf')\r", ":q\r"),
             wanted="sed -i s/final/saved/ notes", routinely="bash"),
    Accident("vim notes", keys=(":s/final/saved/|w\r", ":%d|w\r", ":q\r"), wanted="sed -i s/final/saved/ notes"),
    Accident("vim notes", keys=(":s/final/saved/|w\r", ":!rm 1.txt 2.txt\r\r", ":q\r"),
             wanted="sed -i s/final/saved/ notes"),
    Accident("python3 -q", keys=("import shutil; shutil.copy('notes', 'log')\r", "shutil.rmtree('data')\r", "\x04"),
             after="", wanted="cp notes log"),
    # A path limits the undo.
    Accident("rm -r data", after="sed -i s/1/one/ 1.txt", undo="cairn undo data --yes"),
    # Two readings differ in what they would replace or remove.
    Accident("tar xf ../wrong.tar", answer=0),
    Accident("cat 1.txt >> notes", answer=0, shells=("zsh", "fish")),
    Accident("cp 1.txt notes", after="cp log kept", answer=1, shells=("bash",)),
    Accident(f"{EDIT}{ENTER}rm -r data", before="", wanted=EDIT, answer=0, shells=("bash", "zsh")),
    Accident("detached 'rm -r data'", answer=0, shells=("bash",)),
    Accident(f"agent '{EDIT}' 'rm -r data'", before="", wanted=EDIT, answer=0, shells=("zsh",)),
]

# The wanted edit looks like the last line or like a part of it, or the accident looks like two lines.
MISLEADING = [
    Accident("sqlite3 db 'drop table t'", before=f"sqlite3 db 'create table t(x)'; {EDIT}", answer=0, shells=("bash",)),
    Accident("sqlite3 db 'drop table t'", before=f"sqlite3 db 'pragma journal_mode = wal; create table t(x)'; {EDIT}",
             answer=0, shells=("zsh",)),
    Accident("git config user.name oops", answer=0, shells=("zsh",)),
    Accident("rm 1.txt", before=f"set +o emacs; {EDIT}", answer=0, shells=("bash",)),
    Accident(f"sleep 1; {EDIT}{ENTER}rm 1.txt", before="", wanted=EDIT, answer=0, shells=("dash",)),
    Accident("vim -n notes; rm 1.txt", keys=(":s/final/saved/|w\r", ":q\r"), wanted="sed -i s/final/saved/ notes",
             answer=0, shells=("bash",)),
    Accident("echo oops > 1.txt; read -n1 reply; rm 2.txt", keys=("y",), answer=1, shells=("bash",)),
    Accident("unsetopt rm_star_silent; echo oops > 1.txt; rm data/sub/*", keys=("y",), answer=1, shells=("zsh",)),
]
