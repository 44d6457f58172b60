"""`sanctum support-bundle` on hosts with a planted secret of every kind."""

import base64
import json
import re
import stat
import tarfile

from cluster.clustered import add_disk, ask, form, sanctum, token
from cluster.site import site
from harness import wait
from harness.runner import case

ALERT = """
# The old one was PLANTED-comment
[[alert]]
name = "chat"
[alert.webhook]
url = "http://127.0.0.1:9/hooks/PLANTED-path?key=PLANTED-query"
"""


def bundle(host):
    """The text of each file in a new bundle."""
    sanctum(host, "support-bundle", "/srv/bundle.tar.gz", seconds=120)
    path = host.srv / "bundle.tar.gz"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    with tarfile.open(path) as archive:
        files = {one.name.partition("/")[2]: archive.extractfile(one).read().decode() for one in archive}
    path.unlink()
    return files


def leaks(files, secrets):
    lines = ((name, line) for name, text in files.items() for line in text.splitlines())
    return [(name, line) for name, line in lines if any(secret in line for secret in secrets)]


def plant_on_host(host):
    """Returns the generated secrets. All others contain `PLANTED`."""
    host.cli.run("user", "create", "anna", "--role=administrator", "--password-stdin", stdin="PLANTED-password")
    (host.srv / "settings.toml").write_text(sanctum(host, "settings", "show") + ALERT)
    made = [ask(host, "token", "create", "monitoring", "--role=viewer")["token"], token(host, "validate")]
    sanctum(host, "settings", "apply", "/srv/settings.toml", f"--reason=with {' and '.join(made)}, password: PLANTED")
    host.cli.run("alert", "create", "slack", "--type=slack", "--url-file=-", stdin="http://127.0.0.1:9/PLANTED-slack")
    sanctum(host, "alert", "test", "slack", check=False)
    return [*made, (host.data / "trust/host.key").read_text().splitlines()[2]]


def plant_in_cluster(node):
    key = base64.b64encode(b"a planted key for DNS updates...").decode()
    (node.srv / "key").write_text(f'key "updates" {{ algorithm hmac-sha256; secret "{key}"; }};\n')
    sanctum(node, "cluster", "key", "set", "updates", "--secret-file=/srv/key")
    create = ("cluster", "role", "create")
    sanctum(node, *create, "agent", "--agent=heartbeat:Dummy", "--param=fake=PLANTED-parameter", "--offline")
    (node.srv / "fails").write_text('#!/bin/sh\necho "cannot log in with $PIN $* PLANTED-output"\nexit 1\n')
    (node.srv / "fails").chmod(0o755)
    arguments = ("PIN=PLANTED-environment", "/srv/fails", "-pPLANTED-option", 'a"PLANTED-argument')
    sanctum(node, *create, "program", "--program=/usr/bin/env", "--", *arguments, check=False)
    wait.until("the output is in an event", lambda: "with PLANTED" in str(ask(node, "cluster", "events")), 60, step=0.5)
    return key


@case(seconds=300)
def test_a_bundle_is_useful_and_has_no_secrets(context):
    with site(context, nodes=1) as place:
        place.start_san()
        place.start_nodes()
        form(place)
        san, node = place.machines
        add_disk(place, "data")
        sanctum(san, "device", "create", "image", "vault", "--size=8M", "--encrypt")
        san.cli.run("chap", "create", "server1", "--secret-stdin", stdin="PLANTED-chap-one")
        stored = re.findall(r'= "(.+)"', (san.data / "secrets/secrets.toml").read_text())
        assert len(stored) == 6
        secrets = ["PLANTED", "$argon2", *stored, *plant_on_host(san), *plant_on_host(node), plant_in_cluster(node)]

        for host in place.machines:
            files = bundle(host)
            assert not leaks(files, secrets)
            assert json.loads(files["health.json"])["status"]
            assert {"capacity.json", "status.json", "doctor.txt", "system/kernel.txt"} <= files.keys()
            assert 'name = "chat"' in files["settings.toml"]
            assert "settings-changed" in files["events.json"]
            assert "ready" in files["service.log"]
        assert "not running: [redacted]" in files["cluster-events.json"]
        assert {member["name"] for member in json.loads(files["cluster-logs.json"])["nodes"]} == {"node1", "san"}

        # Without the service, the log is read from the default runtime directory.
        node.kill_service()
        node.run(["sh", "-c", f"mkdir -p /run/sanctum && cp {node.run_dir}/service.log /run/sanctum"])
        with (node.data / "settings/current.toml").open("a") as settings:
            settings.write('url = "PLANTED-in-a-damaged-file\n')
        files = bundle(node)
        assert not leaks(files, secrets)
        assert "status.json: not collected" in files["summary.txt"]
        assert "[alert.webhook]" in files["stored/settings.toml"]
        assert "service-started" in files["stored/events.json"]
        assert "not running" in files["stored/service.log"]
