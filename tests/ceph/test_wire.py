"""Cases of the wire suite on RBD images, with each initiator on another of three gateways."""

import contextlib
import itertools
from collections import defaultdict
from dataclasses import replace

import pytest

from ceph.group import Group, on_ceph
from harness import ports, programs
from harness.runner import Case
from harness.sanctum import SanctumServer
from wire import test_commands, test_copy, test_epoch, test_functions, test_guests, test_reservations, test_windows
from wire import test_reservation_matrix as matrix


@pytest.fixture(scope="module")
def group(ceph, work_directory):
    with contextlib.ExitStack() as cleanup:
        yield Group(ceph, work_directory / ports.unique("group"), cleanup, 3)


class Spread(SanctumServer):
    """The group as one server. Its LUNs belong to the gateway with the index `owner`."""

    def __init__(self, group, owner):
        super().__init__(group.gateways[0].directory, programs.directory())
        self.group, self.owner, self.cli = group, group.gateways[owner], group.gateways[owner].cli
        self.gateway_of = defaultdict(itertools.cycle(group.gateways).__next__)

    def endpoint(self, initiator):
        return self.gateway_of[initiator].endpoint(initiator)

    def add_target(self, target):
        luns = tuple(replace(lun, device=replace(on_ceph(lun.device), name=lun.device.name)) for lun in target.luns)
        self.group.move(self.group.serve(replace(target, luns=luns)), self.owner)

    def remove_target(self, name):
        self.group.gateways[0].remove_target(name)


QUICK = [
    test_windows.test_validation_sequence,
    matrix.test_5_13_1_every_command_of_a_disk,
    test_reservations.test_preempt_and_abort,
]
EXCLUDED = [
    # They need another kind of device.
    matrix.test_5_13_1_every_command_of_an_optical_drive,
    test_functions.test_complete_means_that_the_disk_is_done,
    test_functions.test_reinstatement_waits_for_the_disk,
    test_commands.test_unmapped_blocks_read_as_zero,
    # RBD reports allocation for whole objects of 4 MiB.
    test_copy.test_holes_stay_holes,
    # One of its opcodes is RETIRE SESSION on an rbd device.
    test_commands.test_unknown_command_is_refused,
    # It expects exactly two target ports; test_paths.py covers the ports of other gateways.
    matrix.test_5_13_7_through_other_target_ports,
    # It adds a target without LUNs, which is not shared.
    test_epoch.test_owners_outlive_the_service_and_the_target,
    # It expects a restart to drop reservations without APTPL, which gateways keep.
    test_windows.test_aptpl_survives_kill,
]
ONE_GATEWAY = [
    # They expect all initiators on one target port.
    matrix.test_7_6_4_6_transport_ids_of_both_formats,
    test_reservations.test_full_status_names_the_nexus,
    test_reservations.test_register_and_move,
    test_reservations.test_specify_initiator_ports,
    # They restart the server.
    matrix.test_reservations_by_initiator,
    test_guests.test_guests_are_a_cluster_wherever_they_are,
    test_windows.test_aptpl_status_is_durable_at_once,
]


def cases(*modules):
    found = (each for module in modules for each in vars(module).values() if isinstance(each, Case))
    return [case for case in found if case not in EXCLUDED + ONE_GATEWAY]


def name(case):
    return case.function.__name__.removeprefix("test_")


@pytest.mark.parametrize("case", QUICK, ids=name)
def test_reservation_basics(group, context, case):
    case.function(replace(context, server=Spread(group, owner=0)))


@pytest.mark.parametrize(
    "case",
    cases(test_commands, test_copy, test_epoch, test_functions, test_guests, test_reservations, test_windows, matrix),
    ids=name,
)
def test_long_forwarded(group, context, case):
    """The first two initiators use gateways that do not own the LUN."""
    case.function(replace(context, server=Spread(group, owner=2)))


class Forwarder(Spread):
    """All initiators use the first gateway, and the second owns the LUNs. A restart restarts the whole group."""

    def endpoint(self, initiator):
        return self.group.gateways[0].endpoint(initiator)

    def kill(self):
        for gateway in self.group.running():
            gateway.kill()

    def stop(self):
        for gateway in self.group.running():
            gateway.stop()

    def start(self):
        for gateway in self.group.gateways:
            gateway.start()
        self.group.settle()


@pytest.mark.parametrize("case", ONE_GATEWAY, ids=name)
def test_long_through_one_forwarder(group, context, case):
    case.function(replace(context, server=Forwarder(group, owner=1)))
