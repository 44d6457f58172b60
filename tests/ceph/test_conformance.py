"""`iscsi-test-cu` on RBD images, with its two URLs on different gateways."""

import contextlib
from collections import Counter
from dataclasses import replace

import pytest

from ceph.group import on_ceph
from harness import ports
from harness.model import Authentication, Lun, Target
from libiscsi import conformance, program
from libiscsi.configurations import CONFIGURATIONS, IMPOSSIBLE, planned


class Bench(conformance.Bench):
    def __init__(self, group, context, owner):
        super().__init__(context.server, context)
        self.group, self.owner = group, owner

    @contextlib.contextmanager
    def serving(self, configuration):
        account = configuration.account
        lun = Lun(1, on_ceph(configuration.device), configuration.lun_read_only)
        target = Target(ports.iqn(configuration.name), (lun,), Authentication((account,) if account else ()))
        self.group.move(self.group.serve(target), self.owner)
        credentials = f"{account.user}%{account.secret}@" if account else ""
        yield [gateway.url(target.name, 1, credentials) for gateway in self.group.gateways]


def expected(test):
    return "impossible" if test in IMPOSSIBLE else "passed"


@pytest.fixture
def check(group, context, record_property):
    def run(names, first_url="forwarder", suites=("",)):
        plan = planned([test for test in program.all_tests() if test.startswith(suites)])
        configurations = tuple(replace(each, lanes=min(each.lanes, 2)) for each in CONFIGURATIONS if each.name in names)
        bench = Bench(group, context, group.gateways[0 if first_url == "owner" else 1])
        runs = conformance.run(bench, plan, configurations)
        outcomes = [(run.configuration.name, outcome) for run in runs for outcome in run.outcomes]
        assert len(outcomes) == sum(len(plan[name]) for name in names) > 0
        wrong = [f"{name}: {outcome}" for name, outcome in outcomes if outcome.verdict != expected(outcome.test)]
        assert not wrong, "\n".join(wrong)
        record_property("note", str(dict(Counter(outcome.verdict for _, outcome in outcomes))))

    return run


def test_two_paths(check):
    check(["paths"], suites=("MultipathIO.Simple", "MultipathIO.Reset", "Prout", "Reserve6"))


@pytest.mark.timeout(900)
@pytest.mark.parametrize("first_url", ["forwarder", "owner"])
def test_long_all_tests_of_a_thin_image(check, first_url):
    check(["thin", "paths"], first_url)


@pytest.mark.timeout(900)
def test_long_other_configurations(check):
    check(["removable", "blocks-4096", "spc-3", "read-only", "chap"])
