"""Runs random commands in a mount, and the coreutils in a local copy of its tree."""

os.environ["LC_ALL"] = "C.UTF-8"
NAMES = ["a", "b", "a-2", "a[1]", "a1", "*", "März", "x y"]


def contents(root):
    """The files, links and directories of a tree."""
    def described(path):
        return os.readlink(path) if os.path.islink(path) else os.path.isdir(path) or read(path)
    paths = [f"{parent}/{name}" for parent, directories, files in os.walk(root) for name in directories + files]
    return {os.path.relpath(path, root): described(path) for path in paths}


def shows(root, expected):
    # The mount may still list a file that a command has just removed.
    with contextlib.suppress(FileNotFoundError):
        return contents(root) == expected


def grow(path, depth):
    os.mkdir(path)
    for name in dice.sample(NAMES, 4):
        if depth < 2 and dice.random() < 0.5:
            grow(f"{path}/{name}", depth + 1)
        else:
            write(f"{path}/{name}", f"{path}/{name}".encode())


def spelled(path, cwd):
    """A random way to write `path`, with {} for the root."""
    relative = os.path.relpath(f"/{path}", f"/{cwd}")
    slash = "/" if state.get(path) is True and dice.random() < 0.3 else ""
    return dice.choice([relative, relative, f"./{relative}", f"{{}}/{path}", f"{{}}//{path}"]) + slash


def output(root, cwd, program, arguments):
    """Whether a command has worked, and the lines that it printed."""
    line = [*program, *[argument.replace("{}", root) for argument in arguments]]
    done = subprocess.run(line, cwd=f"{root}/{cwd}", capture_output=True, text=True)
    return done.returncode == 0, sorted(done.stdout.replace(root, "{}").splitlines())


compared = set()
for seed in range(sized(3, 30)):
    dice, copy, mount = random.Random(seed), f"{local}/{seed}", f"{tree}/{seed}"
    grow(copy, 0)
    os.symlink(dice.choice(sorted(contents(copy))), f"{copy}/link")
    shell(f"cp -a {copy} {mount}; sync {tree}")
    for step in range(40):
        state = contents(copy)
        cwd = dice.choice(["."] + sorted(path for path in state if state[path] is True))
        new = os.path.normpath(f"{cwd}/{dice.choice(NAMES)}")
        source, target = (dice.choice(sorted(state) + [new] * 3) for _ in range(2))
        one, two = spelled(source, cwd), spelled(target, cwd)
        is_directory = state.get(source) is True
        verb = dice.choice(["rm", "mv", "mv", "cp", "cp", "cat", "find", "du"] + ["rm -r"] * (step % 4 == 0))
        ours, theirs, arguments = verb.split(), verb.split(), [one]
        if verb in ("mv", "cp"):
            arguments = [one, two]
            if is_directory:
                ours, theirs = [verb, "-r"], dict(mv=["mv", "-T"], cp=["cp", "-aT"])[verb]
            elif verb == "cp":
                theirs = ["cp", "-p"]
            # Cairn accepts a rename to the same name, and refuses more copies between a directory and its contents.
            ends = [os.path.realpath(f"{copy}/{path}") + "/" for path in (source, target)]
            is_nested = ends[0].startswith(ends[1]) or ends[1].startswith(ends[0])
            # The programs may leave different parts of a merge that fails.
            may_merge = target in state and (verb == "cp" or state[target] is not True)
            if is_nested or (is_directory and (one.endswith((".", "./")) or may_merge)):
                continue
        # The working directory stays.
        if verb in ("mv", "rm -r") and (f"{cwd}/".startswith(f"{source}/") or (is_directory and cwd == target)):
            continue
        if verb == "du":
            ours, theirs, arguments = ["du", "--json"], ["sh", "-c", 'find "$0" ! -type d -printf "%s\\n"'], [one]
        expected, found = output(copy, cwd, theirs, arguments), output(mount, cwd, [cairn, *ours], arguments)
        if verb == "du" and expected[0] and found[0]:
            expected, found = sum(map(int, expected[1])), json.loads(found[1][0])["bytes"]
        if verb == "cat":
            expected = expected[0], [line.replace("{}", copy) for line in expected[1]]
        compared.add(verb)
        assert found == expected, (seed, step, cwd, ours, arguments, found, expected)
        print(seed, step, cwd, ours, arguments, file=sys.stderr)
        until(lambda: shows(mount, contents(copy)))
assert compared == {"rm", "rm -r", "mv", "cp", "cat", "find", "du"}, compared
