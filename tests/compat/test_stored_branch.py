"""A branch host's data directory that the release wrote opens with all of its contents."""

import contextlib

from branch import client, peerdist
from compat import release, scenes, stored, transcript
from compat.hosts import TIMEOUT
from harness import wait

RELEASED = {
    int(version): bytes.fromhex(text)
    for version, text in release.load("generated-values")["content_information"].items()
}


def cached_content(branch):
    """Retrieves the file from the hosted cache, and decrypts it with the segment secrets that the release gave out."""

    def retrieve():
        with contextlib.closing(client.Retriever(stored.HOSTED_CACHE, TIMEOUT)) as cache:
            return b"".join(cache.fetch(*block) or b"" for block in peerdist.parse(RELEASED[2]).blocks())

    return branch.inside(retrieve)


def serves_released_hashes(branch):
    return all(
        wait.until(
            "the file is hashed", lambda version=version: stored.content_information(branch, version), TIMEOUT, 0.1
        )
        == released
        for version, released in RELEASED.items()
    )


def test_settings_certificate_and_cached_blocks(network):
    branch = scenes.stored_branch(network)
    assert transcript.replay(network, "read-branch") == []
    assert cached_content(branch) == stored.CONTENT


def test_package_can_be_imported(network):
    branch = scenes.stored_branch(network)
    branch.sanctum("branch flush")
    assert cached_content(branch) == b""
    branch.sanctum("branch package import /srv/numbers.package")
    assert cached_content(branch) == stored.CONTENT


def test_server_key_and_its_export_give_the_released_segment_secrets(network):
    branch = scenes.stored_branch(network)
    assert serves_released_hashes(branch)
    branch.sanctum("branch key random")
    assert not serves_released_hashes(branch)
    branch.sanctum("branch key import branch.key --passphrase-file -", "test-only-passphrase\n")
    assert serves_released_hashes(branch)
