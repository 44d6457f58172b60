"""Backup and restore, checked with stock restic."""
