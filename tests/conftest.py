"""Loads the plugins of the Python suites."""

pytest_plugins = ["harness.adapter", "harness.schedule", "harness.shards"]
