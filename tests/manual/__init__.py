"""Runs the command examples of the manual's task pages as they are printed, on hosts with the packaged systemd units."""
