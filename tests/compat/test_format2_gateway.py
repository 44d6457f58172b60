"""A Ceph gateway of release 2 starts from its data directory and the group's records in Ceph."""

import pytest

from ceph import cluster
from compat import gateways, stored, transcript
from initiator import reservations, scsi


def assert_serves_the_reserved_lun(gateway):
    with stored.log_in(gateway, stored.OUTSIDER, stored.RESERVED) as session:
        assert stored.read(session) == stored.pattern("gateway")
        holder = reservations.Holder(stored.KEYS[stored.HOLDER], stored.RESERVATION, 0)
        assert reservations.read_reservation(session) == holder
        assert stored.write(session, stored.pattern("outsider")).status == scsi.RESERVATION_CONFLICT


def test_stored_gateway_and_a_new_gateway_serve_the_lun_and_its_reservation(network):
    if reason := cluster.unavailable():
        pytest.skip(reason)
    gateway = gateways.stored_gateway(network)
    assert_serves_the_reserved_lun(gateway)
    with stored.log_in(gateway, stored.HOLDER, stored.RESERVED) as session:
        assert stored.write(session, stored.pattern("gateway")).status == scsi.GOOD
    assert transcript.replay(network, "read-gateway-2") == []
    assert_serves_the_reserved_lun(network.hosts["gw2"])
