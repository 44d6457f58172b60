"""The shards of `cargo xtask test --shard`."""

import sys
from pathlib import Path

from harness import shards
from qemu_tools.test_programs import run


def collect(*options):
    text = run(sys.executable, "-m", "pytest", "--collect-only", "-q", Path(__file__).parents[1] / "machines", *options)
    return sorted(line for line in text.splitlines() if "::" in line)


def test_each_long_case_is_in_one_shard_and_the_other_cases_are_in_all():
    first = collect("--shard=1/3", "-m", "long")
    second = collect("--shard=2/3", "-m", "long and alone") + collect("--shard=2/3", "-m", "long and not alone")
    assert second
    assert sorted(first + second + collect("--shard=3/3")) == collect()


def test_shards_have_similar_durations():
    seconds = {f"case{number}": number for number in range(100)}
    loads = [sum(map(seconds.get, names)) for names in shards.divide(seconds, 5)]
    assert sum(loads) == sum(seconds.values())
    assert loads[0] < min(loads[1:])
    assert max(loads[1:]) - min(loads[1:]) < 10
