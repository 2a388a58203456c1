import atexit, resource

def output(*arguments):
    return subprocess.run([cairn, *arguments], capture_output=True).stdout

def lines(*arguments):
    return [json.loads(line) for line in output(*arguments, "--json").splitlines()]

def saved(key, end="unfinished"):
    """The contents of the key's unfinished versions."""
    points = [it["at"] for it in lines("versions", f"s3://{key}") if it["end"] == end]
    return [output("cat", f"s3://{key}", "--at", point) for point in points]

def listed(flag):
    return [it["key"] for it in lines("ls", flag, "s3://*")]

def left():
    return lines("status")[0]["unfinished_versions"]

def start():
    """Starts a mount that saves quickly, and returns its path and its process."""
    path = tempfile.mkdtemp(dir=os.path.dirname(here))
    process = subprocess.Popen([cairn, "mount", path, "-o", "directories,commit=200ms"], stdout=subprocess.PIPE)
    assert process.stdout.readline(), "the mount failed"
    atexit.register(lambda: (process.kill(), process.wait(), output("umount", path)))
    return path, process

def opened(path, data):
    handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o644)
    os.write(handle, data)
    return handle

def crash(mount, process, files):
    """Kills a mount once it has saved the contents of these open files."""
    for key, data in files.items():
        opened(f"{mount}/{key}", data)
    until(lambda: all(saved(key) == [data] for key, data in files.items()))
    process.kill()
    until(lambda: set(files) <= set(listed("--unfinished")))
