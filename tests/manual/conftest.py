"""Fixtures of the manual's tests."""

import pytest

from harness.runner import Skip
from manual import site as sites


@pytest.fixture
def site(tmp_path_factory):
    """The directory has a short name because socket paths are limited."""
    try:
        with sites.site(tmp_path_factory.mktemp("doc")) as made:
            yield made
    except Skip as reason:
        pytest.skip(str(reason))
