"""The appliance of libguestfs, built with the tests' kernel, because a test machine may have none of its own."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from pathlib import Path

from guest.setting import CACHE, debian_kernel
from harness import isolation

_BUILD = """mount -t overlay -o "lowerdir=$1/lib:/usr/lib" kernel /usr/lib &&
supermin --build --format ext2 --copy-kernel /usr/lib/*/guestfs/supermin.d -o "$2" && touch "$2/README.fixed" """


def copy_kernel(root: Path) -> None:
    """Puts the kernel and its modules where supermin looks for them, below `root`."""
    kernel = debian_kernel()
    modules = shutil.copytree(kernel.modules, root / "lib/modules" / kernel.release)
    shutil.copy(kernel.image, modules / "vmlinuz")
    subprocess.run(["depmod", "-b", root, kernel.release], check=True, timeout=120)


def directory() -> Path:
    """The value for `LIBGUESTFS_PATH`. The appliance is built at first use."""
    cache = CACHE / "appliance"
    debian_kernel()
    with isolation.downloading(cache), tempfile.TemporaryDirectory() as root:
        if not (cache / "README.fixed").exists():
            copy_kernel(Path(root))
            subprocess.run(["unshare", "--mount", "sh", "-c", _BUILD, "sh", root, cache], check=True, timeout=600)
    return cache
