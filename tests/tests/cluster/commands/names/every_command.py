"""Passes each form of a name to each command that takes one, beside files that no command may select."""

# The commands that name no stored file. A new command belongs here, or in COMMANDS.
WITHOUT_NAMES = """
    completions config.* debug.* dev.* client.* fsck heal.* kv.* master.* node.* ready s3 scrub.* security.* server.*
    settings.* status umount orphans.list orphans.delete quota.list queue.run queue.list queue.show queue.delete
    snapshot.list snapshot.delete snapshot.lock snapshot.schedules snapshot.unschedule
    backup.verify backup.prune backup.list backup.acknowledge backup.forget
    access-key.rotate access-key.s3-secret access-key.list access-key.disable access-key.enable
    placement.list invite.host invite.list invite.revoke
""".split()
COMMANDS = {}


def command(name):
    return lambda check: COMMANDS.setdefault(name, check)


class Form:
    """One way to write the directory `self.key`, from the working directory `self.cwd`."""

    def __init__(self, number, kind):
        self.name = {"brackets": "d[1]", "accents": "März"}.get(kind, "d1")
        self.id, self.bucket, self.key = f"n{number}", f"b{number}", f"b{number}/{self.name}"
        self.decoys = {f"{self.key}-private/f", f"{self.name}/f", "f", f"{self.bucket}/d1/f"} - {f"{self.key}/f"}
        for key in self.decoys:
            put(key, b"decoy")
        put(f"{self.key}/f", b"own"), put(f"{self.key}/sub/", b"")
        parent, self.is_key = f"{tree}/{self.bucket}", kind in ("key", "slash", "s3")
        if kind == "prefix":
            parent = stack.enter_context(mounted("-o", f"directories,prefix={self.bucket}/"))
        self.cwd, self.directory = {
            "key": (local, self.key),
            "slash": (local, f"{self.key}/"),
            "s3": (parent, f"s3://{self.key}"),
            "absolute": (local, f"{tree}/{self.key}"),
            "dot": (f"{tree}/{self.key}", "."),
            "dots": (f"{tree}/{self.key}/sub", ".."),
        }.get(kind, (parent, self.name))
        self.file = self.inside("f")

    def inside(self, name):
        return f"{self.directory.rstrip('/')}/{name}"

    def run(self, *arguments, **options):
        return at(self.cwd, *arguments, **options)

    def json(self, *arguments, **options):
        return [json.loads(line) for line in self.run(*arguments, "--json", **options).splitlines()]

    def start(self, *arguments):
        pipes = dict(stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        return subprocess.Popen([cairn, *arguments], cwd=self.cwd, text=True, **pipes)

    def snapshot(self, *arguments):
        """Returns whether the command has worked. The masters refuse a snapshot of a prefix with brackets."""
        self.run("snapshot", *arguments, "--prefix", self.directory, code=2 if "[" in self.key else 0)
        return "[" not in self.key


@command("cat")
def _(form):
    assert form.run("cat", form.file) == "own"

@command("get")
def _(form):
    form.run("get", "-r", form.directory, f"{local}/{form.id}")
    assert form.run("get", form.file, "-") == "own" and read(f"{local}/{form.id}/f") == b"own"

@command("stat")
def _(form):
    assert form.json("stat", form.file)[0]["key"] == f"{form.key}/f"

@command("ls")
def _(form):
    assert form.run("ls", form.file).splitlines() == [form.file]
    for arguments in [[form.inside("*")], [form.inside("")], ["-d", form.inside("")]]:
        assert form.run("ls", *arguments).splitlines() == [form.file, form.inside("sub/")], arguments

@command("find")
def _(form):
    assert form.run("find", form.directory, "--type", "f").splitlines() == [form.file]

@command("du")
def _(form):
    assert form.json("du", form.directory) == [dict(prefix=f"{form.key}/", keys=2, bytes=3)]

@command("changes")
def _(form):
    assert sum(group["created"] for group in form.json("changes", form.directory)) == 2

@command("recode")
def _(form):
    report = form.json("recode", form.inside(""))[0]
    assert report["recoded_files"] + report["skipped_files"] == 2, report

@command("mount")
def _(form):
    path = tempfile.mkdtemp(dir=os.path.dirname(here))
    with form.start("mount", path, "-o", "directories", "--prefix", form.directory) as process:
        listed = process.stdout.readline() and sorted(os.listdir(path))
        process.terminate()
    assert listed == ["f", "sub"], listed

@command("backup create")
def _(form):
    create = ["backup", "create", f"{local}/{form.id}.backup", "--prefix"]
    is_bare = form.directory.endswith(form.name)
    assert not is_bare or "-private/f" in form.run(*create, form.directory, code=2)
    form.run(*create, form.directory + "/" * is_bare)
    saved = shell(f"{cairn} backup list {local}/{form.id}.backup --json").decode()
    assert saved.count('"scope"') == saved.count(f'"scope":{{"prefix":"{form.key}/"}}') == 1, saved

@command("rm")
def _(form):
    form.run("rm", form.file)
    assert stored(f"{form.key}/f") is None

@command("undo")
def _(form):
    number = form.json("undo", form.directory, code=None)[0]["change"]
    form.run("undo", form.directory, "--change", str(number), "--yes")
    assert stored(f"{form.key}/f") == b"own"

@command("undelete")
def _(form):
    for arguments in [[form.file], ["-r", form.directory]]:
        run("rm", f"s3://{form.key}/f"), form.run("undelete", *arguments)
        assert stored(f"{form.key}/f") == b"own"

@command("backup restore")
def _(form):
    for arguments in [["--key", form.file], ["--prefix", form.directory]]:
        run("rm", f"s3://{form.key}/f"), form.run("backup", "restore", f"{local}/{form.id}.backup", *arguments)
        assert stored(f"{form.key}/f") == b"own"

@command("revert")
def _(form):
    run("snapshot", "create", f"{form.id}-all")
    put(f"{form.key}/f", b"new"), form.run("revert", form.file, "--at", f"{form.id}-all")
    assert stored(f"{form.key}/f") == b"own"
    put(f"{form.key}/f", b"new")
    preview = form.run("revert", "-r", form.directory, "--at", f"{form.id}-all", code=None)
    assert form.file in preview, preview
    subprocess.run(preview.split("to apply: ")[1].replace("cairn", cairn, 1), shell=True, cwd=form.cwd, check=True)
    assert stored(f"{form.key}/f") == b"own"

@command("versions")
def _(form):
    assert {version["size"] for version in form.json("versions", form.file)} == {3}

@command("put")
def _(form):
    with form.start("watch", form.inside("")) as form.watch:
        assert "ready" in form.watch.stderr.readline()
        put(f"{form.key}-private/f", b"decoy"), form.run("put", "-", form.inside("put"), input="put")
        form.watched = form.watch.stdout.readline()
        form.watch.terminate()
    assert stored(f"{form.key}/put") == b"put"

@command("watch")
def _(form):
    assert form.watched.split() == ["created", form.inside("put")], form.watched

@command("cp")
def _(form):
    form.run("cp", form.file, form.inside("sub"))
    assert stored(f"{form.key}/sub/f") == b"own"

@command("mv")
def _(form):
    form.run("mv", form.inside("sub/f"), form.inside("moved"))
    assert (stored(f"{form.key}/sub/f"), stored(f"{form.key}/moved")) == (None, b"own")

@command("quota set")
def _(form):
    assert form.json("quota", "set", form.directory, "--keys", "99")[0]["quotas"][0]["prefix"] == f"{form.key}/"

@command("quota remove")
def _(form):
    form.run("quota", "remove", form.directory)
    assert "No quotas" in run("quota", "list")

@command("placement set")
def _(form):
    assert form.json("placement", "set", form.directory, "--pool", "default")[0]["rules"][0]["prefix"] == f"{form.key}/"

@command("placement remove")
def _(form):
    form.run("placement", "remove", form.directory)
    assert form.key not in run("placement", "list")

@command("snapshot create")
def _(form):
    if form.snapshot("create", form.id):
        assert form.json("snapshot", "list")[0]["snapshots"][-1]["prefix"] == f"{form.key}/"

@command("snapshot schedule")
def _(form):
    if form.snapshot("schedule", f"{form.id}s", "--every", "1d", "--keep", "1"):
        assert form.json("snapshot", "schedules")[0]["schedules"][-1]["prefix"] == f"{form.key}/"

def assert_right(form, name):
    grants = {key["name"]: key["grants"] for key in form.json("access-key", "list")}
    assert grants[name] == [f"read {form.key}/"], grants

@command("access-key create")
def _(form):
    form.run("access-key", "create", form.id, "--s3", "--read", form.directory)
    assert_right(form, form.id)

@command("access-key import")
def _(form):
    secret = f"AWS_ACCESS_KEY_ID=imported-{form.id}\nAWS_SECRET_ACCESS_KEY={'s' * 40}\n"
    form.run("access-key", "import", f"{form.id}i", "--read", form.directory, input=secret)
    assert_right(form, f"{form.id}i")

def fail_queued_files(form):
    return run("queue", "run", form.id, "--until-empty", "--jobs", "4", "--", "false", code=5)

@command("queue create")
def _(form):
    form.run("queue", "create", form.id, form.directory, "--existing", "--settle", "0s", "--attempts", "1")
    assert "3 failed files" in fail_queued_files(form)

@command("queue skip")
def _(form):
    assert form.json("queue", "skip", form.id, form.inside("put")) == [dict(files=1)]

@command("queue retry")
def _(form):
    assert form.json("queue", "retry", form.id, form.file) == [dict(files=1)]

@command("orphans adopt")
def _(form):
    assert f"adopt {form.key}/f: no orphan" in form.run("orphans", "adopt", form.file, code=3)

@command("versioning")
def _(form):
    bucket = form.directory.replace(f"/{form.name}", "") if form.is_key else form.inside("..")
    assert form.json("versioning", bucket, "--lock", "--yes")[0]["bucket"] == form.bucket

@command("retain")
def _(form):
    form.run("retain", form.file, "--hold")
    assert json.loads(run("versions", "--ids", "--json", f"s3://{form.key}/f"))["legal_hold"]


def subcommands(path):
    listed = run("help", *path).split("\nOptions:")[0].split("\nExample")[0].split("Usage:")[1]
    names = re.findall(r"^  ([a-z][a-z0-9-]*)(?:  |$)", listed, re.M)
    return [leaf for name in names if name != "help" for leaf in subcommands([*path, name])] or [" ".join(path)]


existing = set(subcommands([]))
unlisted = {name for name in existing - COMMANDS.keys() if not any(re.fullmatch(it, name) for it in WITHOUT_NAMES)}
assert not unlisted and COMMANDS.keys() <= existing, (unlisted, COMMANDS.keys() - existing)

KINDS = ["key", "slash", "s3", "absolute", "relative", "dot", "dots", "brackets", "accents", "prefix"]
for number, kind in enumerate(KINDS):
    form = Form(number, kind)
    for name, check in COMMANDS.items():
        print(kind, name, file=sys.stderr)
        check(form)
    assert all(stored(key) == b"decoy" for key in form.decoys), kind
