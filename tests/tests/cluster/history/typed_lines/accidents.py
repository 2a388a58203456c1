"""The accidents that typist.py types, in the directory `project` of fixture.py."""

from dataclasses import dataclass

# Each accident follows one of these lines, and is followed by one that changes nothing.
WANTED_LINES = ("sed -i s/draft/final/ notes", "rm spare")
IDLE_LINE = "rm -rf dta"
EDIT = "sed -i s/text/word/ 4.txt"
ADD = "cp notes kept"
# Undoes the part of a line in `data`, and then runs the printed command for the rest.
UNDO_IN_TWO_PARTS = "eval $(cairn undo data --yes 2>&1 | sed -n 's/.*to undo all of it, run: //p')"
ENTER, PASTE, END_PASTE = "\r", "\x1b[200~", "\x1b[201~"


@dataclass(frozen=True)
class Accident:
    line: str
    # The same line for fish, if that has another syntax.
    fish: str = ""
    # Further wanted lines.
    before: str = ""
    after: str = ""
    # The input of an interactive program, with pauses between the parts.
    keys: tuple[str, ...] = ()
    # A bash command with the effect of the wanted work inside the line.
    wanted: str = ""
    # A bash condition that holds once the line's background jobs have done their work.
    awaits: str = ""
    # Empty if the line itself runs the undo.
    undo: str = "cairn undo --yes"
    # The line that ends a job which still has a file open.
    stop: str = ""
    # Whether the preview is known to show another change, or only a part.
    misleads: bool = False
    shells: tuple[str, ...] = ("bash", "zsh", "fish")
    # The shell in which CI types it.
    routinely: str = ""


def loop(words: str, body: str, **options: str) -> Accident:
    fish = f"for f in {words}; {body.replace('$(', '(')}; end"
    return Accident(f"for f in {words}; do {body}; done", fish, **options)


POSIX = ("bash", "zsh")
ACCIDENTS = [
    # Single commands.
    Accident("rm -rf data", routinely="zsh"),
    Accident("rm *.txt"),
    Accident("rm -rf ../shared", routinely="fish"),
    Accident("rm -rf ../project", after="cd .."),
    Accident("mv data/* ."),
    Accident("mv 1.txt notes"),
    Accident("mv data ../shared/"),
    Accident("cp 1.txt notes"),
    Accident("cp -r ../shared/. data"),
    Accident("chmod -R go-rx ."),
    Accident("sed -i s/e/E/ notes *.txt"),
    Accident("truncate -s 0 notes log"),
    Accident("ln -sf 1.txt notes"),
    Accident("rsync -r --delete ../shared/ data/"),
    Accident("gzip *.txt"),
    Accident("find . -name '*.txt' -delete"),
    Accident("find data -type f -exec rm '{}' ';'"),
    Accident("ls *.txt | xargs -n1 -P3 rm"),
    Accident("timeout 600 rm -r data"),
    Accident("script -qc 'rm -r data' /dev/null && rm 1.txt"),
    Accident("cairn rm s3://$KEYS/project/1.txt && cairn rm s3://$KEYS/project/2.txt && rm 3.txt"),
    # Redirections.
    Accident("echo oops > notes", routinely="fish"),
    Accident("sort notes > notes"),
    Accident("echo oops > .env", misleads=True),
    Accident("cat 1.txt 2.txt > 3.txt; echo oops > 4.txt"),
    Accident("echo oops | tee notes 1.txt"),
    # Lists and loops.
    Accident("rm 1.txt && rm 2.txt"),
    Accident("rm 1.txt && sleep 3 && rm 2.txt"),
    Accident("sed -i s/e/E/ 1.txt && sleep 3 && mv 2.txt 3.txt", routinely="bash"),
    Accident("mkdir old; mv *.txt old; rm -r old data"),
    Accident("cd data; rm -r *; cd ..; rm ../shared/a"),
    loop("*.txt", "rm $f", routinely="bash"),
    loop("*.txt", "rm $f; sleep 1.2"),
    loop("*.txt", "echo ruined > $f; sleep 0.5", routinely="zsh"),
    loop("*.txt", "echo $f; mv $f $(basename $f .txt).md"),
    Accident("ls *.txt | while read f; do rm $f; done", "ls *.txt | while read f; rm $f; end"),
    Accident("while read f; do echo $f; rm $f; done < list", "while read f; echo $f; rm $f; end < list"),
    Accident("(rm 1.txt; sleep 2; cp 2.txt notes)", "begin; rm 1.txt; sleep 2; cp 2.txt notes; end"),
    Accident("tidy() { rm 1.txt; mv 2.txt 3.txt; }; tidy", "function tidy; rm 1.txt; mv 2.txt 3.txt; end; tidy"),
    # Scripts and tools.
    Accident("./clean.sh"),
    Accident("./slow.sh", routinely="fish"),
    Accident("source clean.sh", shells=POSIX),
    Accident("make -s clean", routinely="zsh"),
    Accident("npm run -s clean"),
    Accident("python3 -c 'import os, time; os.remove(\"1.txt\"); time.sleep(4); os.rename(\"2.txt\", \"notes\")'"),
    Accident("git reset -q --hard && git clean -qfd", routinely="bash"),
    Accident("git checkout -q ."),
    Accident("git stash -q && git stash drop -q"),
    # Programs that write their own hidden files afterwards.
    Accident("rm -r data", after="git status"),
    Accident("cp 1.txt notes", after="git status"),
    Accident("rm -r data", after="less +/a +q notes"),
    Accident("mv 1.txt notes", after="vim -i ~/.viminfo -c q log"),
    # Pasted lines.
    Accident(f"{PASTE}rm 1.txt\nmv 2.txt notes\nrm -r data{END_PASTE}"),
    Accident(f"rm 1.txt{ENTER}rm 2.txt{ENTER}rm -r data", routinely="bash"),
    Accident(f"cp notes copy{ENTER}rm copy", wanted="cp notes copy", shells=("bash",), routinely="bash"),
    Accident(f"{PASTE}rsync notes copy\nrm copy{END_PASTE}", wanted="cp notes copy",
             routinely="zsh"),
    loop("1.txt 2.txt", "cp $f $f.new; rm $f.new; cp log last; rm last; cp $f last; rm last",
         wanted="cp 1.txt 1.txt.new; cp 2.txt 2.txt.new; cp 2.txt last", routinely="bash"),
    Accident("cp notes data/copy; rm 1.txt data/copy", wanted="cp notes data/copy",
             undo=UNDO_IN_TWO_PARTS, shells=("bash",), routinely="bash"),
    Accident(f"{ADD}; rm 1.txt data/a; {UNDO_IN_TWO_PARTS}", wanted=ADD, undo="", shells=("bash",),
             routinely="bash"),
    Accident("cp -r data copy; rm -r copy; cairn undo --yes", wanted="cp -r data copy", undo=""),
    # Background jobs.
    Accident("rm -r data &", awaits="! test -e data"),
    Accident("sh -c 'sleep 1; rm 1.txt; sleep 1; mv 2.txt notes' &", awaits="! test -e 2.txt", routinely="zsh"),
    Accident("sh -c 'echo started; exec sleep 600' > notes &", awaits="grep -q started notes", stop="kill %1; wait",
             shells=POSIX, routinely="bash"),
    Accident("rm 1.txt & rm 2.txt & wait; rm 3.txt"),
    Accident("rm -r data", before="sh -c 'while sleep 0.5; do echo up > status; done' &", wanted="echo up > status"),
    Accident("rm -r data", before="holder data/results data/a &",
             wanted="yes line | head -1000 | tee data/results >> data/a; echo up > status"),
    # Jobs without a terminal.
    Accident("detached 'rm 1.txt; sleep 3; rm -r data'"),
    Accident("rm -r data", before="detached 'echo new > log'"),
    Accident(f"agent '{EDIT}' '{ADD}' 'rm 1.txt && mv 2.txt 3.txt' 'cairn undo --yes'",
             wanted=f"{EDIT}; {ADD}", undo="", routinely="fish"),
    Accident(f"detached \"agent '{EDIT}' 'mv 1.txt notes && sleep 3 && rm -r data' 'ls; cairn undo --yes'\"",
             wanted=EDIT, undo=""),
    Accident(f"agent --sessions '{EDIT}' 'rm 1.txt && mv 2.txt 3.txt'", wanted=EDIT),
    # Long-lived programs.
    Accident("transfer 'shutil.copy(\"notes\", \"uploaded\")' 'shutil.rmtree(\"data\")'", wanted="cp notes uploaded"),
    Accident("vim -n notes", keys=(":s/.*/saved/|w\r", ":call delete('data', 'rf')\r", ":q\r"),
             wanted="echo saved > notes", routinely="bash"),
    Accident("vim notes", keys=(":s/.*/saved/|w\r", ":%d|w\r", ":q\r"), wanted="echo saved > notes"),
    Accident("vim notes", keys=(":s/.*/saved/|w\r", ":!rm 1.txt 2.txt\r\r", ":q\r"),
             wanted="echo saved > notes"),
    Accident("python3 -q", keys=("import shutil; shutil.copy('notes', 'log')\r", "shutil.rmtree('data')\r", "\x04"),
             wanted="cp notes log"),
    # A path limits the undo.
    Accident("rm -r data", after="sed -i s/1/one/ 1.txt", undo="cairn undo data --yes"),
    # Additions.
    Accident("tar xf ../wrong.tar", routinely="zsh"),
    Accident("cat 1.txt >> notes"),
    Accident("detached 'rm -r data'", shells=("bash",)),
    Accident("sqlite3 db 'drop table t'", before="sqlite3 db 'create table t(x)'", shells=("bash",), routinely="bash"),
    Accident("sqlite3 db 'drop table t'", before="sqlite3 db 'pragma journal_mode = wal; create table t(x)'",
             shells=("zsh",)),
    # Wanted work looks like a part of the line, or the accident looks like two lines.
    Accident(f"{EDIT}{ENTER}rm -r data", wanted=EDIT, shells=POSIX, routinely="zsh"),
    Accident("rm 1.txt", before=f"set +o emacs; {EDIT}", shells=("bash",), routinely="bash"),
    Accident(f"sleep 1; {EDIT}{ENTER}rm 1.txt", wanted=EDIT, shells=("dash",), routinely="dash"),
    Accident("vim -n notes; rm 1.txt", keys=(":s/.*/saved/|w\r", ":q\r"), wanted="echo saved > notes",
             shells=("bash",)),
    Accident(f"agent '{EDIT}' 'rm -r data'", wanted=EDIT, shells=("zsh",), misleads=True),
    Accident("git config user.name oops", shells=("zsh",), misleads=True),
    Accident("echo oops > 1.txt; read -n1 reply; rm 2.txt", keys=("y",), shells=("bash",), misleads=True,
             routinely="bash"),
    Accident("unsetopt rm_star_silent; echo oops > 1.txt; rm data/sub/*", keys=("y",), shells=("zsh",), misleads=True),
]
