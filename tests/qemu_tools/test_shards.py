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
    first, *middle, last = loads
    assert max(first, last) < min(middle)
    assert max(middle) - min(middle) < 10


def test_only_a_slow_file_is_split():
    seconds = {f"{file}::{number}": each for file, each in (("quick", 1), ("slow", 100)) for number in range(20)}
    files = [{name.partition("::")[0] for name in names} for names in shards.divide(seconds, 4)]
    assert sum("quick" in each for each in files) == 1
    assert all("slow" in each for each in files)
