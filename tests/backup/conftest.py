"""The fixtures of this suite."""

from snapshots.site import new_site, site

__all__ = ["new_site", "site"]
