"""Snapshots, clones and changed-block tracking on real file systems."""
