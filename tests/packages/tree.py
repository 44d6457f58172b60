"""A fresh Debian of one's own: made once by debootstrap, and a copy for each case whose changes go with it."""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import programs, wait
from harness.runner import Context, Skip

#: What the machine's own apt is told about the way to its mirror, and the tree's is told, too.
_WAY = re.compile(r'^Acquire::(?:http|https)::\S+ "[^"]+";$', re.MULTILINE)
_BOOTSTRAP_SECONDS = 400.0

#: The first process of a tree's namespaces. With its standard input all that runs in the tree ends, and all mounts go.
#: Of this machine's mounts it holds none that others may want to be rid of.
_FIRST = """set -e
mount -t overlay -o "lowerdir=$1,upperdir=$2/upper,workdir=$2/work" tree "$2/root"
cd "$2/root"
mount -t proc proc proc
mount --rbind /sys sys
mount --rbind /dev dev
mount -t tmpfs -o mode=755 run run
mkdir run/before
pivot_root . run/before
umount --lazy /run/before
rmdir /run/before
echo up
exec cat >/dev/null
"""


def needs_root() -> None:
    """Skips where no tree can be made."""
    if os.geteuid() != 0:
        raise Skip("needs root")


def _ask(*words: str) -> str:
    return subprocess.run(words, capture_output=True, text=True, timeout=60, check=True).stdout


@dataclass(frozen=True)
class Mirror:
    """Where this machine has its Debian from."""

    uri: str
    release: str

    @classmethod
    def of_this_machine(cls) -> Mirror:
        """As its apt knows it."""
        release = re.search(r"^VERSION_CODENAME=(\S+)$", Path("/etc/os-release").read_text(), re.MULTILINE)
        fields = "$(ORIGIN) $(CODENAME) $(COMPONENT) $(REPO_URI)"
        for line in _ask("apt-get", "indextargets", "--format", fields, "Created-By: Packages").splitlines():
            origin, codename, component, uri = line.split(" ", 3)
            if release and (origin, codename, component) == ("Debian", release[1], "main"):
                return cls(uri, codename)
        raise Skip("apt of this machine has no Debian release of its own")


def _environment() -> dict[str, str]:
    """The proxy that apt has, for programs that are not apt."""
    way = dict(re.findall(r'^Acquire::(https?)::Proxy "([^"]+)";$', _ask("apt-config", "dump"), re.MULTILINE))
    return {**os.environ, **{f"{kind}_proxy": proxy for kind, proxy in way.items()}}


def _bootstrapped(release: str) -> Path:
    """The tree that all others are copies of."""
    mirror = Mirror.of_this_machine()
    mirror = Mirror(mirror.uri, release or mirror.release)
    place = programs.target_dir() / "debian" / mirror.release
    ready = place.with_name(f"{mirror.release}.complete")
    place.parent.mkdir(parents=True, exist_ok=True)
    # Parallel workers share the tree.
    with place.with_name(f"{mirror.release}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if ready.exists():
            return place
        shutil.rmtree(place, ignore_errors=True)
        place.mkdir()
        words = ["debootstrap", "--variant=minbase", mirror.release, str(place), mirror.uri]
        done = subprocess.run(
            words, env=_environment(), capture_output=True, text=True, timeout=_BOOTSTRAP_SECONDS, check=False
        )
        assert done.returncode == 0, f"debootstrap: {done.stdout[-2000:]}{done.stderr[-2000:]}"
        ready.touch()
    return place


class Tree:
    """A running copy: programs can be started in it, but no service manager runs."""

    def __init__(self, directory: Path, first: subprocess.Popen[bytes]) -> None:
        #: Beside it, for what is noted about it.
        self.directory = directory
        self.first = first

    def words(self, words: Sequence[str]) -> list[str]:
        """The command line that runs `words` in it."""
        inside = f"--pid=/proc/{self.first.pid}/ns/pid_for_children"
        enter = ["nsenter", f"--target={self.first.pid}", "--mount", inside, "--"]
        clean = ["env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LC_ALL=C.UTF-8"]
        return [*enter, *clean, "DEBIAN_FRONTEND=noninteractive", *words]

    def run(self, *words: str, seconds: float = 60.0, check: bool = True) -> str:
        """Runs a program to its end; what it says on both ways."""
        done = subprocess.run(
            self.words(words), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True, timeout=seconds, check=False,
        )  # fmt: skip
        assert not check or done.returncode == 0, f"{' '.join(words)}: exit {done.returncode}:\n{done.stdout[-3000:]}"
        return done.stdout

    def place(self, path: str) -> Path:
        """A path in it, as this machine's programs reach it."""
        return Path(f"/proc/{self.first.pid}/root", path.lstrip("/"))

    def apt(self, *words: str) -> str:
        """`apt-get` without questions. Nothing here has to outlive a power cut."""
        unsafe = ("-o", "Dpkg::Options::=--force-unsafe-io")
        return self.run("apt-get", "--yes", "--no-install-recommends", *unsafe, *words, seconds=300.0)

    def take(self, files: Sequence[Path]) -> list[str]:
        """Copies files into it; their paths there."""
        for file in files:
            shutil.copy(file, self.place("/root"))
        return [f"/root/{file.name}" for file in files]


def _prepare(tree: Tree) -> None:
    """Lets its apt go the way that this machine's goes."""
    way = _WAY.findall(_ask("apt-config", "dump"))
    for setting in way:
        certificate = re.search(r'::CAInfo "(/[^"]+)"', setting)
        if certificate:
            there = tree.place(certificate[1])
            there.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(certificate[1], there)
    tree.place("/etc/apt/apt.conf.d/90way").write_text("\n".join(way) + "\n")
    for name in ("/etc/resolv.conf", "/etc/hosts"):
        with contextlib.suppress(FileNotFoundError):
            shutil.copy(name, tree.place(name))
    tree.apt("update")


@contextlib.contextmanager
def fresh(context: Context, release: str = "") -> Iterator[Tree]:
    """A copy that nothing was done to yet; all that runs in it ends with the block."""
    base, directory = _bootstrapped(release), context.directory / "tree"
    for name in ("upper", "work", "root"):
        (directory / name).mkdir(parents=True)
    said = directory / "first.log"
    words = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--", "sh", "-c", _FIRST, "sh"]
    with said.open("wb") as log:
        first = subprocess.Popen(
            [*words, str(base), str(directory)], stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True
        )

    def is_up() -> bool:
        assert first.poll() is None, f"no tree: {said.read_text()}"
        return "up\n" in said.read_text()

    try:
        wait.until("the tree", is_up)
        tree = Tree(directory, first)
        _prepare(tree)
        yield tree
    finally:
        assert first.stdin is not None
        first.stdin.close()
        first.wait(30)
