"""What Linux's own initiator makes of a SAN that loses power or opens a device slowly."""

import time

from cluster.judge import image_of
from cluster.site import ISCSI_PORT, site
from guest import setting
from guest.machine import booted
from harness import ports, wait
from harness.model import MIB, Device, Lun, Target
from harness.runner import case
from wire.storage import FaultyFile
from wire.support import own


def write(node):
    return f"dd if=/dev/urandom of={node} bs=4096 count=4 oflag=direct"


def fsync(node):
    return f"dd if=/dev/null of={node} conv=fsync,notrunc"


@case(seconds=240)
def test_fsync_fails_after_a_power_cut_that_lost_cached_writes(context):
    with site(context, nodes=1) as place:
        place.start_san()
        target = place.add_disk("data")
        place.san.cli.cache("data", "write-back")
        image, within = image_of(place, "data"), place.nodes[0].node.words
        with booted(setting.debian_kernel(), setting.initramfs(context), context.directory, within=within) as (guest,):
            guest.run("busybox route add default gw 10.0.2.2").good()
            guest.start_initiator()
            guest.log_in(target, ISCSI_PORT, host=place.address(place.san)).good()
            node = guest.node_of(0)
            guest.run(write(node)).good()
            place.power_off(place.san)
            # The page cache of the test machine outlives the simulated host.
            with image.open("r+b") as file:
                file.write(bytes(4 * 4096))
            place.power_on(place.san)
            place.san.serve()
            assert "Remote I/O error" in guest.run(fsync(node), 120).output
            guest.run(f"{write(node)} && {fsync(node)}").good()


@case(seconds=240, needs=("sanctum",))
def test_a_slow_device_open_is_no_io_error(context):
    file, context = FaultyFile(context, 16 * MIB), own(context)
    server, name = context.server, ports.iqn("slow")
    server.add_target(Target(name, (Lun(1, Device("slow", 16 * MIB, path=file.path)),)))
    with booted(setting.debian_kernel(), setting.initramfs(context), context.directory) as (guest,):
        guest.start_initiator()
        guest.log_in(name, server.port).good()
        node = guest.node_of(1)
        server.kill()
        file.tell("hold")
        command = guest.send(write(node))
        server.start(60)
        wait.until("the guest is logged in again", server.cli.sessions, 60)
        end = time.monotonic() + 5

        def is_over():
            assert server.cli.device("slow")["live"]["state"] != "ready"
            return time.monotonic() > end

        wait.until("the guest has retried for a while", is_over, 30, step=0.5)
        file.tell("heal")
        guest.finish(command, 120).good()
        assert guest.kernel_complaints() == []
