"""The API with the tools that administrators point at it."""

import base64
import json
import subprocess
import sys
from pathlib import Path

from console.site import AT, site
from harness.runner import case
from manual import pages

DOCUMENT = Path(__file__).resolve().parents[2] / "docs/openapi.json"
PROGRAMS = Path(sys.executable).parent

#: Calls every GET that needs no argument, and prints the status of each.
CALLS = """
import importlib, inspect, json, pkgutil, sys
import generated.api
client, found = generated.AuthenticatedClient(sys.argv[1], sys.argv[2], verify_ssl=False, timeout=30), {}
for entry in pkgutil.walk_packages(generated.api.__path__, "generated.api."):
    if entry.ispkg:
        continue
    module = importlib.import_module(entry.name)
    if all(one.default is not one.empty for one in inspect.signature(module._get_kwargs).parameters.values()):
        request = module._get_kwargs()
        if request["method"] == "get" and not request["url"].endswith(("/stream", "/next")):
            found[request["url"]] = module.sync_detailed(client=client).status_code
print(json.dumps(found))
"""


def token(there):
    return json.loads(there.here("--output", "json", "token", "add", "tool", "--role", "administrator"))["token"]


@case(seconds=120)
def test_promtool_accepts_the_metrics(context):
    with site(context) as there:
        headers = ["-H", f"Authorization: Bearer {token(there)}", "-H", "Accept: text/plain"]
        metrics = there.desk.run(["curl", "-sfk", *headers, f"{AT}/api/v1/metrics"]).stdout
        assert "# TYPE sanctum_" in metrics
        there.desk.run(["promtool", "check", "metrics"], stdin=metrics)


@case(seconds=400)
def test_a_generated_client_reads_every_answer(context):
    words = ["generate", "--path", DOCUMENT, "--meta", "none", "--output-path", context.directory / "generated"]
    generator = [PROGRAMS / "openapi-python-client", *words, "--fail-on-warning"]
    done = subprocess.run(generator, capture_output=True, text=True, timeout=300, env={"PATH": str(PROGRAMS)})
    assert done.returncode == 0, done.stdout + done.stderr
    with site(context) as there:
        words = [sys.executable, "-c", CALLS, AT, token(there)]
        found = json.loads(there.desk.run(words, seconds=90, environment={"PYTHONPATH": str(context.directory)}).stdout)
    for path in ("status", "devices", "targets", "portals", "settings", "events"):
        assert found[f"/api/v1/{path}"] == 200
    context.note(f"{len(found)} operations")


@case(seconds=120)
def test_the_examples_of_the_api_reference_run(context):
    script = pages.file("reference/api", "examples.sh")
    with site(context) as there:
        key = base64.b64encode(bytes.fromhex(there.fingerprint())).decode()
        variables = {"KEY": key, "TOKEN": token(there), "URL": AT}
        there.desk.run(["bash", "-c", script], environment=variables)
        assert "before-update" in there.here("snapshot", "list") and "2 GiB" in there.here("device", "show", "data")
        snapshot_again = script.split("api /health")[0] + script.splitlines()[-1]
        assert there.desk.run(["bash", "-c", snapshot_again], environment=variables, check=False).returncode != 0
