"""ceph.conf as editors save it. librados aborts on some of these files."""

import pytest

from ceph.cluster import POOL
from harness import programs
from harness.cli import CommandFailed
from harness.sanctum import SanctumServer


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "cp1252"])
def test_an_edited_configuration_works_or_is_refused_with_its_reason(context, ceph, encoding):
    host = SanctumServer(context.directory / "host", programs.directory())
    context.cleanup.callback(host.kill)
    host.start()
    conf, keyring = context.directory / "edited.conf", context.directory / "edited.keyring"
    keyring.write_text("# Büro\n" + ceph.keyring.read_text(), encoding=encoding)

    def create(text, *more):
        conf.write_text(text, encoding=encoding, newline="\r\n")
        host.cli.run(
            "device", "create", "rbd", encoding, "--pool", POOL, "--size", "1M", "--ceph-conf", str(conf), *more
        )

    with pytest.raises(CommandFailed, match="line 2 has a character that is not ASCII"):
        create("[global]\nmon höst = 127.0.0.1:1\n")
    with pytest.raises(CommandFailed, match="keyring is not ASCII text"):
        create(f"[global]\nmon host = 127.0.0.1:1\nkeyring = {keyring}\n")
    create("# Büro\n" + ceph.conf.read_text().rstrip(), "--keyring", str(ceph.keyring))
    assert encoding in ceph.rbd("ls")
