"""Every released settings key and value is accepted and has an effect."""

import pytest

from compat import release, settings_keys, transcript


@pytest.mark.parametrize("role", settings_keys.ROLES)
def test_released_keys_are_applied(network, role):
    assert transcript.replay(network, f"settings-{role}") == []
    recorded = release.load("settings-keys")[role]
    assert settings_keys.regressions(network.hosts[role], settings_keys.document(role), recorded) == []
