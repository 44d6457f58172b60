"""Packages of Debian's backports and of Debian 13, from the same mirror that this machine's apt uses.

Debian 12's own kernel has no ublk driver. The
packages are unpacked, not installed, and their list is kept beside them, so that apt's own state is left alone; the mirror
is read from apt's configuration, never assumed.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from guest import kernel
from guest.kernel import Kernel
from harness import isolation

#: What a kernel's configuration must say for ublk devices.
UBLK = "CONFIG_BLK_DEV_UBLK=m"


class Unavailable(Exception):
    """The kernel cannot be had here; the text says why."""


@dataclass(frozen=True)
class Mirror:
    """Where this machine gets its distribution from."""

    address: str
    suite: str
    keyring: str | None


def mirror(folder: Path = Path("/etc/apt")) -> Mirror:
    """The first source that apt has of a released Debian."""
    lists = sorted(folder.glob("sources.list.d/*.sources"))
    lines = [folder / "sources.list", *sorted(folder.glob("sources.list.d/*.list"))]
    for path in lists:
        for stanza in re.split(r"\n\s*\n", path.read_text()):
            fields = dict(re.findall(r"^([A-Za-z-]+):[ \t]*(.+)$", stanza, re.MULTILINE))
            found = _usable(fields.get("URIs", "").split(), fields.get("Suites", "").split(), fields.get("Signed-By"))
            if found is not None:
                return found
    for path in lines:
        for line in path.read_text().splitlines() if path.exists() else []:
            words = re.match(r"deb\s+(?:\[([^\]]*)\]\s+)?(\S+)\s+(\S+)", line.strip())
            if words is not None:
                signed = re.search(r"signed-by=(\S+)", words.group(1) or "")
                found = _usable([words.group(2)], [words.group(3)], signed and signed.group(1))
                if found is not None:
                    return found
    raise Unavailable("apt has no source of Debian itself")


def _usable(addresses: list[str], suites: list[str], keyring: str | None) -> Mirror | None:
    """A mirror with backports: its path ends in `debian`, its suite is a release's name."""
    for address in addresses:
        if address.rstrip("/").endswith("/debian"):
            for suite in suites:
                if re.fullmatch(r"[a-z]+", suite):
                    return Mirror(address, suite, keyring)
    return None


def _apt(program: str, place: Path, *words: str, seconds: float = 300.0) -> str:
    """Runs apt with the one source in `place` and with a state of its own."""
    options = {
        "Dir::Etc::SourceList": str(place / "backports.list"),
        "Dir::Etc::SourceParts": "-",
        "Dir::State::Lists": str(place / "lists"),
        "Dir::Cache::pkgcache": "",
        "Dir::Cache::srcpkgcache": "",
        "APT::Sandbox::User": "root",
        "Acquire::Retries": "1",
    }
    settings = [word for name, value in options.items() for word in ("-o", f"{name}={value}")]
    command = [program, *settings, *words]
    done = subprocess.run(command, cwd=place, capture_output=True, text=True, timeout=seconds, check=False)
    if done.returncode != 0:
        raise Unavailable(f"{program} {words[0]} failed: {done.stderr.strip()[-300:]}")
    return done.stdout


def _download(place: Path, names: Callable[[], list[str]], suite: str) -> None:
    """Fetches and unpacks packages of the backports; what they are called may be asked once there is a list of them."""
    source = mirror()
    signed = f"[signed-by={source.keyring}] " if source.keyring else ""
    (place / "lists/partial").mkdir(parents=True)
    (place / "backports.list").write_text(f"deb {signed}{source.address} {suite or source.suite + '-backports'} main\n")
    _apt("apt-get", place, "update")
    _apt("apt-get", place, "download", *names())
    for package in place.glob("*.deb"):
        subprocess.run(["dpkg-deb", "-x", str(package), str(place)], timeout=120, check=True)
        package.unlink()
    shutil.rmtree(place / "lists")


def _once(cache: Path, names: Callable[[], list[str]], suite: str = "") -> None:
    """Has packages in `cache`, where they are not yet."""
    ready = cache / "complete"
    with isolation.downloading(cache):
        if not ready.exists():
            shutil.rmtree(cache, ignore_errors=True)
            cache.mkdir(parents=True)
            _download(cache, names, suite)
            ready.touch()


def next_release(cache: Path, packages: list[str]) -> Path:
    """Packages of Debian 13 in `cache`, with all the libraries that they depend on."""

    def names() -> list[str]:
        words = ["install", "--simulate", "--no-install-recommends", "-o", "Dir::State::status=/dev/null", *packages]
        return [f"{name}/trixie" for name in re.findall(r"^Inst ((?:lib|ceph|zlib|qemu|seabios|ipxe)\S+)", _apt("apt-get", cache, *words), re.MULTILINE)]

    _once(cache, names, "trixie")
    return cache


def ensure(cache: Path, option: str) -> Kernel:
    """The kernel in `cache`, downloaded first when it is not there; it must be configured with `option`."""

    def name() -> list[str]:
        found = re.search(r"Depends: (linux-image-\S+)", _apt("apt-cache", cache, "depends", kernel.META_PACKAGE))
        if found is None:
            raise Unavailable(f"the backports have no {kernel.META_PACKAGE}")
        return [found.group(1)]

    _once(cache, name)
    found = Kernel(cache)
    if option not in (cache / f"boot/config-{found.release}").read_text().splitlines():
        raise Unavailable(f"kernel {found.release} is configured without {option}")
    return found
