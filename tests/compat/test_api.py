"""The running service describes and serves a superset of the released API."""

import pytest

from compat import compare, openapi, release, routes, scenes


@pytest.fixture(scope="module")
def san(shared_network):
    return scenes.empty(shared_network, "san")


@pytest.mark.parametrize("version", release.FORMATS)
def test_document_has_no_breaking_changes(san, version):
    assert openapi.breaking_changes(release.load("openapi", version), san.get("/openapi.json")) == []


def test_every_route_is_served_to_the_same_roles(shared_network, san):
    branch = scenes.empty(shared_network, "branch")
    outcomes = routes.survey(san, branch, release.recordings("openapi")[-1])
    for released in release.recordings("routes"):
        assert compare.differences(released, outcomes) == []


def test_missing_route_is_distinguished_from_missing_object(san):
    assert routes.outcome(san.request, "GET", "/api/v1/targets/absent") == "404 not-found"
    assert routes.outcome(san.request, "GET", "/api/v1/targets/absent/removed") == routes.NOT_SERVED
    assert routes.outcome(san.request, "PUT", "/api/v1/status") == routes.NOT_SERVED
