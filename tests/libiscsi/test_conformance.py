"""One pytest test for each test of `iscsi-test-cu`. The selected ones run together, once, in the fixture `runs`."""

import contextlib

import pytest

from harness.runner import Context
from libiscsi import conformance, program, table
from libiscsi.configurations import CONFIGURATIONS, IMPOSSIBLE, planned

TESTS = program.all_tests()
pytestmark = pytest.mark.timeout(600)


@pytest.fixture(scope="module")
def runs(request, server, work_directory):
    items = [item for item in request.session.items if item.path == request.path]
    whole = any(item.name == "test_manual_has_the_table_of_this_run" for item in items)
    chosen = TESTS if whole else [item.callspec.params["name"] for item in items]
    # Another target is measured on the first configuration only.
    ours = server.kind == "sanctum"
    configurations = CONFIGURATIONS if ours else CONFIGURATIONS[:1]
    plan = planned(chosen) if ours else {configurations[0].name: chosen}
    place = work_directory / "conformance"
    place.mkdir()
    with contextlib.ExitStack() as cleanup:
        return conformance.run(conformance.Bench(server, Context(server, place, cleanup)), plan, configurations)


@pytest.mark.parametrize("name", TESTS)
def test_iscsi_test_cu(runs, name):
    """A test that no target can pass has to fail for its documented reason."""
    outcomes = {run.configuration.name: outcome for run in runs for outcome in run.outcomes if outcome.test == name}
    assert outcomes, "it ran on no LUN"
    wanted = "impossible" if name in IMPOSSIBLE else "passed"
    assert not {lun: it.reason for lun, it in outcomes.items() if it.verdict not in (wanted, "skipped")}
    if skipped := [f"{lun}: {it.reason}" for lun, it in outcomes.items() if it.verdict == "skipped"]:
        pytest.skip("; ".join(skipped))


def test_manual_has_the_table_of_this_run(request, server, runs):
    if server.kind != "sanctum":
        pytest.skip("the table describes Sanctum")
    passed = {run.configuration.name: [it.test for it in run.outcomes if it.verdict == "passed"] for run in runs}
    assert table.keep(TESTS, passed, request.config.option.update) == 0
