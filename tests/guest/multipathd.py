"""Debian's multipathd and udev in a guest. The package is unpacked, not installed, so it claims no disk of the host."""

from __future__ import annotations

from pathlib import Path

from guest import image, kernel, setting
from guest.machine import HOST, Guest
from guest.newc import Archive
from harness import ports
from manual import pages

#: The first multipath map.
DEVICE = "/dev/dm-0"
_RULES = ("55-dm", "60-persistent-storage", "95-dm-notify")


def initramfs(directory: Path) -> Path:
    """An initramfs with the manual's multipath.conf."""
    package = kernel.unpack(setting.CACHE / "multipath-tools", lambda: "multipath-tools")
    files = {str(path.relative_to(package)): path for path in (package / "sbin/multipathd", *package.rglob("*.so*"))}
    udev = ["/lib/systemd/systemd-udevd", "/lib/udev/scsi_id", *(f"/lib/udev/rules.d/{name}.rules" for name in _RULES)]
    # The C library loads libgcc_s to cancel a thread.
    files |= {name: Path(name) for name in (*udev, "/lib/x86_64-linux-gnu/libgcc_s.so.1")}
    archive = Archive()
    for name, path in files.items():
        archive.copy(path, name)
        for library in image.libraries(path):
            archive.copy(library)
    archive.file("etc/multipath.conf", pages.file("initiators", "/etc/multipath.conf").encode())
    built = image.build(setting.debian_kernel(), directory, ports.iqn("guest"), ["dm_service_time"], ["dmsetup"])
    with built.open("ab") as joined:
        joined.write(archive.bytes())
    return built


def start(guest: Guest) -> None:
    """Starts udev, multipathd and iscsid, with a route to the networks of the host."""
    guest.run(f"busybox route add default gw {HOST}").good()
    guest.run("/lib/systemd/systemd-udevd --daemon").good()
    guest.run("multipathd -d >/dev/ttyS0 2>&1 &").good()
    guest.until("multipathd show daemon | grep -q idle", 60)
    guest.start_initiator()


def priorities(guest: Guest) -> dict[str, int]:
    """The priority of each usable path of the map, by its block device."""
    rows = map(str.split, guest.run("multipathd show paths raw format '%d %p %t %T'").output.splitlines())
    return {row[0]: int(row[1]) for row in rows if row[2:] == ["active", "ready"]}
