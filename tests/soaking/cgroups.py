"""The control groups of agents. No namespace removes them, so the run keeps a list of their names."""

import hashlib
import struct
from contextlib import suppress
from pathlib import Path

LIST = "cgroups"


def note(data: Path) -> str:
    """Adds the group of an agent's folder to the list beside that folder, and returns the group's name."""
    stat = data.stat()
    name = "muster-" + hashlib.sha256(bytes(data) + struct.pack("<QQ", stat.st_dev, stat.st_ino)).hexdigest()[:8]
    with (data.parent / LIST).open("a") as file:
        print(name, file=file)
    return name


def find(pattern: str) -> list[Path]:
    """The matching groups in all hierarchies, at their top or below the group of this process."""
    homes = {line.split(":", 2)[2].rstrip("/") for line in Path("/proc/self/cgroup").read_text().splitlines()} | {""}
    patterns = [f"{top}{home}/{pattern}" for top in (".", "*") for home in homes]
    return sorted({group.resolve() for own in patterns for group in Path("/sys/fs/cgroup").glob(own)})


def remove(name: str) -> str:
    """Returns the groups that still have processes."""
    for state in find(f"{name}/**/freezer.state"):
        # In version 1, a job that a backup has paused survives SIGKILL until it is thawed.
        with suppress(OSError):
            state.write_text("THAWED")
    for group in reversed(find(f"{name}/**/")):
        with suppress(OSError):
            group.rmdir()
    return " ".join(map(str, find(name)))


def remove_listed(folder: Path) -> str:
    names = (folder / LIST).read_text().split() if (folder / LIST).exists() else []
    return "".join(remove(name) for name in names)
