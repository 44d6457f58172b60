"""Fixtures of the storage tests."""

import pytest

from harness.runner import Skip
from storage import office as offices


@pytest.fixture
def office(tmp_path_factory, request):
    """An indirect parameter chooses Ceph 16 or 18."""
    failures = request.session.testsfailed
    try:
        with offices.office(tmp_path_factory.mktemp("sto"), getattr(request, "param", 16) == 18) as made:
            yield made
            if request.session.testsfailed > failures:
                made.save_state()
    except Skip as reason:
        pytest.skip(str(reason))
