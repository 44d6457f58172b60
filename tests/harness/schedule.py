"""The pytest plugin that marks cases as `long` or `alone`, by patterns for their ids."""

from __future__ import annotations

from fnmatch import fnmatchcase

import pytest

#: Fault matrices, scale, packaging and the slower browser and guest cases: for `cargo xtask test --long` and `--all`.
LONG = (
    "attach/test_network.py::test_twenty_seconds_cut*",
    "branch/test_abuse.py::test_t14_*",
    "branch/test_changes.py::*",
    "branch/test_demo.py::*",
    "branch/test_discovery.py::test_suppression_n10",
    "branch/test_files.py::test_a_mounted_file_has_many_readers",
    "branch/test_hosted.py::test_pulls_that_are_lied_to",
    "branch/test_site.py::test_many_at_once_*",
    "branch/test_trouble.py::*",
    "branch/*::test_long_*",
    "cluster/test_changes.py::*",
    "cluster/test_demo.py::*",
    "cluster/test_failover.py::*",
    "cluster/test_faults.py::test_networks_are_cut",
    "cluster/test_faults.py::test_services_are_killed",
    "cluster/*::test_long_*",
    "storage/*::test_long_*",
    "manual/test_replicated.py::*",
    "hostile/test_gateways.py::test_long_*",
    "cluster/test_machines.py::test_a_paused_machine_moves",
    "cluster/test_moving.py::test_every_fault_*",
    "cluster/test_moving.py::test_faults_*",
    "cluster/test_outages.py::test_a_power_cut_*",
    "cluster/test_outages.py::test_a_role_fails_after_*",
    "cluster/test_outages.py::test_a_role_waits_for_a_frozen_*",
    "cluster/test_outages.py::test_postgresql_*",
    "cluster/test_proofs.py::*",
    "cluster/test_refusals.py::*",
    "cluster/test_validation.py::test_broken_*",
    "console/test_branch.py::test_a_package_begins_a_branch",
    "console/test_branch.py::test_content_is_published",
    "console/test_branch.py::test_every_page_is_whole",
    "console/test_branch.py::test_key_certificate_and_hosted_cache",
    "console/test_disks.py::*",
    "console/test_host.py::*",
    "console/test_machines.py::test_a_machine_is_made_shown_and_moved",
    "console/test_manual.py::*",
    "console/test_pages.py::test_a_viewer_is_offered_nothing",
    "console/test_pages.py::test_every_page_is_whole",
    "console/test_pages.py::test_the_service_dies_and_comes_back",
    "console/test_pages.py::test_two_people_change_one_thing",
    "console/test_pages.py::test_wrong_input_is_told_at_its_field",
    "console/test_paths.py::*",
    "console/test_proofs.py::*",
    "console/test_san.py::*",
    "console/test_schema.py::*",
    "console/test_tools.py::test_a_generated_*",
    "doctor/test_firewalls.py::*",
    "doctor/test_mending.py::a_firewall_lets_our_port_in",
    "guest/test_copy.py::*",
    "guest/test_encryption.py::*",
    "guest/test_filesystem.py::test_iso_mounts_from_sr0",
    "guest/test_filesystem.py::test_wrong_secret_is_refused",
    "guest/test_host_nbd.py::*",
    "guest/test_outages.py::*",
    "guest/test_programs.py::*",
    "guest/test_ublk.py::*",
    "hostile/test_doubts.py::test_sessions_that_cannot_be_used",
    "libiscsi/test_conformance.py::*CompareAndWrite.Simple*",
    "limits/test_crowds.py::test_thousands_*",
    "limits/test_garbage.py::*",
    "machines/test_demo.py::*",
    "machines/test_devices.py::*",
    "machines/test_hops.py::test_six_hops_heard_from_outside",
    "machines/test_moves.py::test_a_key_at_one_end",
    "machines/test_moves.py::test_a_network_that_dies",
    "machines/test_moves.py::test_a_paused_guest_moves_on",
    "machines/test_moves.py::test_another_key",
    "machines/test_moves.py::test_called_off_at_the_last_moment",
    "machines/test_moves.py::test_differences",
    "machines/test_moves.py::test_post_copy_that_breaks",
    "machines/test_moves.py::test_several_connections",
    "machines/test_moves.py::test_taken_back",
    "machines/test_post_copy.py::*",
    "manual/test_storage.py::test_install",
    "packages/test_packages.py::*",
    "soak/test_kills.py::test_kill_9_amid_atomic",
    "soak/test_kills.py::test_kill_9_in_mode_write_*",
    "soak/test_soak.py::*",
    "unattended/*::test_long_*",
    "shares/*::test_long_*",
    "snapshots/*::test_long_*",
    "snapshots/test_power.py::*False*",
    "snapshots/test_power.py::*-none-*",
    "backup/*::test_long_*",
    "automation/*::test_long_*",
    "vms/*::test_long_*",
    "ceph/*::test_long_*",
    "ceph/test_faults.py::test_commands_queued_*owner*",
    "ceph/test_paths.py::test_abort_*",
    "ceph/test_paths.py::test_copy_*",
    "ceph/test_paths.py::test_every_gateway_*",
    "ceph/test_paths.py::test_single_*",
    "ceph/test_takeover.py::*drain*",
    "backup/test_jobs.py::*ext4*",
    "backup/test_job_failures.py::*xfs*",
    "console/*::test_long_*",
    "manual/*::test_long_*",
    "wire/test_stuck.py::*",
    "wire/test_told.py::test_thousands_of_luns",
)

#: Cases that run one at a time, with only simulations at idle priority beside them.
ALONE = (
    # They bound a latency by two seconds or less.
    "attach/test_owned.py::test_dropped_while_the_san_is_frozen",
    "limits/test_floods.py::test_floods_*",
    "wire/test_history.py::test_flood_before_login",
    "wire/test_same.py::test_a_long_write_same_can_be_aborted_and_lets_others_pass",
    # They compare the pauses of a guest, or follow its migration in a browser: two processors are not enough beside other cases.
    "console/test_machines.py::test_a_machine_is_made_shown_and_moved",
    "machines/test_hops.py::test_six_hops_heard_from_outside",
    # Their clusters give a node up after one second of silence.
    "cluster/test_demo.py::*",
    "cluster/test_failover.py::*",
    "cluster/test_faults.py::*",
    "cluster/test_moving.py::*",
    "cluster/test_proofs.py::*",
    "cluster/test_refusals.py::*",
    "console/test_wizards.py::test_a_cluster_is_validated_made_and_used",
    # Beside other cases they miss a time limit or a minimum speed.
    "branch/test_files.py::test_a_mounted_file_has_many_readers",
    "cluster/test_gateways.py::test_long_validation_*",
    "cluster/test_validation.py::test_a_good_site_is_green",
    "guest/test_host_disks.py::test_the_kernel_way",
    "guest/test_host_ublk.py::test_the_ublk_way",
    "manual/test_vms.py::test_long_file_restore",
    "shares/test_branch_unhashed.py::test_long_readers_share_*",
    "vms/test_console.py::test_long_devices_templates_and_clones",
    # It emulates a VM inside an emulated node, which needs a whole processor.
    "vms/test_vlans.py::*",
    # They bound the pauses of the replicated storage.
    "storage/test_pauses.py::*",
    "manual/test_replicated.py::test_long_reboots*",
    # Three servers with Ceph and a VM need both processors, or their nodes lose quorum.
    "storage/test_changes.py::test_long_one_server_grows*",
    "storage/test_main.py::test_long_three_servers*",
    # It compares the blackouts of two builds.
    "vms/test_blackout.py::*",
    # They bound the time of a failover, or stall a node for nearly its heartbeat timeout.
    "cluster/test_leases.py::*",
    # The emulated array must hand over the disk witness within 1.5 seconds.
    "cluster/test_disk_witness.py::test_the_holder_loses_*",
    "cluster/test_disk_witness.py::test_long_either_node_*",
    "vms/test_array_pool.py::test_the_pool_moves_*",
    "vms/test_array_pool.py::test_long_the_pool_outlasts_*",
    # They fail if an overloaded machine delays a gateway for a second or two.
    "ceph/test_conformance.py::test_long_*",
    "ceph/test_outages.py::test_long_frozen_osd_*",
    # Branch clients stop waiting for each other when the machine is overloaded.
    "branch/test_demo.py::*",
    "branch/test_site.py::test_many_at_once_*",
    "shares/test_branch_link.py::test_long_simultaneous_*",
    # They expect dirty pages, which the kernel writes out early while builds or other cases write much.
    "wire/test_changes.py::test_what_is_said_to_be_stable_is",
    "wire/test_changes.py::test_*_left_in_memory*",
    "wire/test_told.py::test_write_cache_off",
    # They sync or drop the page cache of the whole machine, which other cases observe.
    "cluster/test_hosts.py::test_a_frozen_host_with_a_disk_loses_its_power",
    "export/test_fuse.py::test_errors_and_pauses_arrive_as_such",
    "export/test_fuse.py::test_file_systems_keep_what_they_are_given",
    "export/test_fuse.py::test_killed_under_a_writer",
)

_MARKS = {"long": LONG, "alone": ALONE}


def pytest_configure(config: pytest.Config) -> None:
    for mark in _MARKS:
        config.addinivalue_line("markers", f"{mark}: see harness/schedule.py")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        for mark, patterns in _MARKS.items():
            if any(fnmatchcase(item.nodeid, pattern) for pattern in patterns):
                item.add_marker(mark)


def pytest_sessionfinish(session: pytest.Session) -> None:
    """A suite need not have a case with the mark that is asked for."""
    if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and session.config.option.markexpr:
        session.exitstatus = pytest.ExitCode.OK
