"""Shifts the system clock of one service with libfaketime."""

from __future__ import annotations

import time
from datetime import datetime
from pathlib import Path

import pytest

from snapshots.site import Site


class Clock:
    """The clock of a site's service, in UTC."""

    def __init__(self, site: Site, now: str) -> None:
        library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
        if library is None:
            pytest.skip("libfaketime is not installed")
        self._site = site
        self._file = site.directory / "clock"
        site.server.variables.update(
            LD_PRELOAD=str(library),
            FAKETIME_TIMESTAMP_FILE=str(self._file),
            FAKETIME_NO_CACHE="1",
            FAKETIME_DONT_FAKE_MONOTONIC="1",
            NO_FAKE_STAT="1",
            TZ="UTC",
        )
        self.restart_at(now)

    def jump_to(self, now: str) -> None:
        """Steps the clock under the running service."""
        offset = datetime.fromisoformat(f"{now}+00:00").timestamp() - time.time()
        new = self._file.with_suffix(".new")
        new.write_text(f"{offset:+.0f}\n")
        new.replace(self._file)

    def restart_at(self, now: str) -> None:
        """Lets time pass while the service is stopped."""
        self._site.server.stop()
        self.jump_to(now)
        self._site.server.start()
