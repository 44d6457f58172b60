"""The page about the branch cache."""

import os
import shutil

from manual import pages

SIZE = 2_000_000


def test_branch_cache(site):
    content = os.urandom(SIZE)
    hq = site.host("hq")
    hq.write("disk.iso", content)
    hq.check("install -D -m 644 disk.iso /srv/images/disk.iso")
    commands = pages.commands("branch-cache")
    (carried,) = pages.starting("branch-cache", "chown sanctum-branch")
    site.follow(commands[: commands.index(carried)])
    shutil.copy(hq.machine.srv / "packages/images.package", site.host("cache1").machine.srv)
    site.follow(commands[commands.index(carried) :])
    assert all((site.host(name).home / "disk.iso").read_bytes() == content for name in ("pc1", "pc2"))
    sent = int(hq.check("ip -j -s link show eth0 | grep -o '\"tx\":{\"bytes\":[0-9]*' | cut -d: -f3"))
    assert SIZE < sent < 1.5 * SIZE, "three downloads cross the link once"
