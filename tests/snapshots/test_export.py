"""NBD exports and changed extents of snapshots, read with libnbd's and QEMU's programs."""

import json
import random
import struct
import subprocess
from contextlib import closing
from pathlib import Path

from export import nbd_client
from harness.model import MIB
from initiator import scsi
from snapshots.site import FILE_SYSTEMS, on

BLOCK = 64 << 10
DIRTY = "qemu:dirty-bitmap:"


def tool(*words):
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, timeout=60).stdout


def extents(export, context, state=1):
    found = json.loads(tool("nbdinfo", f"--map={context}", "--json", export["uri"]))
    return [(one["offset"], one["length"]) for one in found if one["type"] == state]


def changes(site, name, since):
    found = site.run("snapshot", "changes", "disk", name, "--since", since)["extents"]
    return [(one["offset"], one["length"]) for one in found]


@on(*FILE_SYSTEMS)
def test_other_programs_read_the_data_and_the_changed_blocks(site):
    disk, data = site.disk(), random.Random(1).randbytes
    disk.write(0, data(2 * MIB))
    site.run("snapshot", "create", "disk", "mon")
    disk.write(BLOCK - 512, data(1024))
    site.run("snapshot", "create", "disk", "tue")
    disk.unmap(MIB, MIB)
    disk.write(disk.size - MIB, data(MIB))
    model = site.directory / "model"
    model.write_bytes(disk.read())
    site.run("snapshot", "create", "disk", "wed")
    disk.write(8 * BLOCK, data(512))

    export = site.run("snapshot", "export", "disk", "wed")
    (info,) = json.loads(tool("nbdinfo", "--json", export["uri"]))["exports"]
    assert sorted(info["contexts"]) == export["contexts"] == ["base:allocation", DIRTY + "mon", DIRTY + "tue"]
    assert info["is_read_only"]
    since_tue = [(MIB, MIB), (disk.size - MIB, MIB)]
    assert extents(export, DIRTY + "tue") == changes(site, "wed", "tue") == since_tue
    assert extents(export, DIRTY + "mon") == changes(site, "wed", "mon") == [(0, 2 * BLOCK), *since_tue]
    assert extents(export, "base:allocation", state=3) == [(MIB, disk.size - 2 * MIB)]
    assert tool("nbdcopy", export["uri"], "-") == model.read_bytes()
    tool("qemu-img", "compare", "-f", "raw", "-F", "raw", export["uri"], model)
    # QEMU asks for one extent at a time, and shows dirty blocks as holes.
    options = f"driver=nbd,server.type=unix,server.path={export['socket']},x-dirty-bitmap={DIRTY}tue"
    seen = json.loads(tool("qemu-img", "map", "--output=json", "--image-opts", options))
    assert [(one["start"], one["length"]) for one in seen if not one["data"]] == since_tue


def test_an_export_is_private_and_holds_its_snapshot_until_it_ends(site):
    disk = site.disk()
    site.run("snapshot", "create", "disk", "mon")
    disk.write(BLOCK, b"x" * BLOCK)
    site.run("snapshot", "create", "disk", "tue")
    export = site.run("snapshot", "export", "disk", "tue")
    socket = Path(export["socket"])
    assert socket.parent.stat().st_mode & 0o777 == 0o700
    assert site.cli.table("snapshot", "export", "disk", "tue").strip() == export["uri"]
    assert site.refused("snapshot", "export", "disk", "tue", "--since", "0" * 32).code == "already-exists"
    assert site.refused("snapshot", "delete", "disk", "tue").code == "in-use"

    with closing(nbd_client.Client(socket)) as client:
        client.greet()
        client.option(8)
        client.structured = True
        queries = b"".join(struct.pack(">I", len(name)) + name.encode() for name in export["contexts"])
        (_, allocation), (_, dirty), _ = client.option(10, struct.pack(">II", 0, 2) + queries)
        client.option(7, bytes(6))
        client.send(nbd_client.BLOCK_STATUS, 512, BLOCK)
        assert client.chunk() == (5, 0, allocation[:4] + struct.pack(">4I", BLOCK - 512, 3, 512, 0))
        assert client.chunk() == (5, 1, dirty[:4] + struct.pack(">4I", BLOCK - 512, 0, 512, 1))
        assert client.ask(nbd_client.WRITE, 0, 512, bytes(512)) == 1
        assert site.run("snapshot", "exports") == [{**export, "connections": 1}]
        site.run("snapshot", "unexport", "disk", "tue")
        assert client.closed()
    site.run("snapshot", "delete", "disk", "tue")
    assert list(socket.parent.iterdir()) == []
    assert "is not exported" in site.refused("snapshot", "unexport", "disk", "tue").text

    for crash in (True, False):
        with closing(nbd_client.Client(site.run("snapshot", "export", "disk", "mon")["socket"])) as client:
            client.go(b"mon")
            site.restart(crash)
        assert site.run("snapshot", "exports") == []


def test_a_checkpoint_outlives_its_snapshot(site):
    disk = site.disk(size=9 << 30)
    (first,) = site.run("snapshot", "create", "disk", "mon")
    disk.write(5 << 30, b"x" * 512)
    site.run("snapshot", "create", "disk", "tue")
    assert "older than mon" in site.refused("snapshot", "export", "disk", "mon", "--since", "tue").text
    site.run("snapshot", "delete", "disk", "mon")
    assert "checkpoint ID" in site.refused("snapshot", "changes", "disk", "tue", "--since", "mon").text
    site.cli.grow("disk", 10 << 30)
    site.restart()
    known, unknown = first["checkpoint"], "0" * 32
    export = site.run("snapshot", "export", "disk", "tue", "--since", known, "--since", unknown)
    assert extents(export, DIRTY + known) == changes(site, "tue", known) == [(5 << 30, BLOCK)]
    assert extents(export, DIRTY + unknown) == changes(site, "tue", unknown) == [(0, disk.size)]


def test_a_snapshot_can_be_named_after_its_base_checkpoint(site):
    disk = site.disk()
    base = site.run("snapshot", "create", "disk", "mon")[0]["checkpoint"]
    disk.write(BLOCK, b"x" * 512)
    site.run("snapshot", "create", "disk", base)
    assert changes(site, base, "mon") == [(BLOCK, BLOCK)]


def test_an_encrypted_device_with_large_blocks_is_exported_as_plaintext(site):
    disk = site.disk(size=4 * MIB, block_size=4096, more={"encrypt": None})
    with disk.session() as session:
        session.run(scsi.write16(1, 1), out=b"a" * 512 + b"b" * 3584).good()
        model = session.run(scsi.read16(0, 256), expect_in=MIB).good().data
    site.run("snapshot", "create", "disk", "mon")
    uri = site.run("snapshot", "export", "disk", "mon")["uri"]
    assert tool("nbdcopy", uri, "-")[:MIB] == model
    tool("qemu-io", "-r", "-f", "raw", "-c", "read -P 0x62 4608 512", uri)


def test_long_many_extents_and_the_limits(site):
    wanted = [(2 * BLOCK * number, BLOCK) for number in range(4200)]
    disk = site.disk(size=1 << 30)
    site.run("snapshot", "create", "disk", "base")
    with disk.session() as session:
        for offset, _ in wanted:
            session.run(scsi.write16(offset // 512, 8), out=b"x" * 4096).good()
    for number in range(17):
        site.run("snapshot", "create", "disk", f"s{number}")
    exports = [site.run("snapshot", "export", "disk", f"s{number}") for number in range(1, 17)]
    assert extents(exports[0], DIRTY + "base") == changes(site, "s1", "base") == wanted
    assert [offset for offset, _ in extents(exports[0], "base:allocation", state=0)] == [offset for offset, _ in wanted]
    assert exports[-1]["contexts"][1:] == [f"{DIRTY}s{number}" for number in range(16)]
    assert "limit of 16 exports" in site.refused("snapshot", "export", "disk", "s0").text
    since = [f"--since={number:032x}" for number in range(17)]
    assert "at most 16" in site.refused("snapshot", "export", "disk", "s0", *since).text
