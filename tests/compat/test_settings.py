"""Every released settings key and value is accepted and has an effect."""

import pytest

from compat import release, settings_keys, transcript


@pytest.mark.parametrize("version", release.FORMATS)
@pytest.mark.parametrize("role", settings_keys.ROLES)
def test_released_keys_are_applied(network, role, version):
    name = settings_keys.document_name(role, version)
    assert transcript.replay(network, f"settings-{name}") == []
    recorded = release.load("settings-keys", version)[role]
    assert settings_keys.regressions(network.hosts[role], settings_keys.document(name), recorded) == []
