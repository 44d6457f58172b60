"""The API against its own description: schemathesis asks whatever the OpenAPI document allows, and forbids."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

from console.site import AT, site
from harness.runner import Context, case, expect

DOCUMENT = Path(__file__).resolve().parents[2] / "docs/openapi.json"
#: Requests for each operation; with more of them also each bound of each value.
EXAMPLES = int(os.environ.get("SANCTUM_EXAMPLES", "12"))
PHASES = "examples,coverage,fuzzing" if EXAMPLES > 50 else "fuzzing"  # noqa: PLR2004
#: What waits for news by design, or ends the session that asks.
LEFT_OUT = ("/events/stream", "/events/next", "/session$", "/session/", "/setup")
#: Long enough for that.
SECONDS = 400 if EXAMPLES <= 50 else 30 * EXAMPLES  # noqa: PLR2004
CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance,ignored_auth"


def _asks(context: Context, role: str, *which: str) -> None:
    """Has a program of that role ask for some operations; nothing may be wrong."""
    with site(context) as there:
        there.here("snapshot", "create", "disk0", "first")
        there.here("schedule", "create", "yearly", "disk0", "--every=year")
        token = there.here("--output", "json", "token", "add", "schema", "--role", role)
        token = re.search(r'"token": "([^"]+)"', token).group(1)  # type: ignore[union-attr]
        words = [
            # It keeps notes where it runs.
            "env", "--chdir", str(there.directory),
            str(Path(sys.executable).with_name("schemathesis")), "run", str(DOCUMENT), "--url", AT, "--tls-verify", "false",
            "--header", f"Authorization: Bearer {token}", "--checks", CHECKS, "--max-examples", str(EXAMPLES), "--no-color",
            "--phases", PHASES, "--workers", "2", "--continue-on-failure", "--seed", "1", *which,
        ]  # fmt: skip
        done = there.desk.run(words, seconds=SECONDS - 10, check=False, environment={"HOME": str(there.directory)})
        (there.directory / "schemathesis.txt").write_text(done.stdout + done.stderr)
        expect(done.returncode == 0, done.stdout[-6000:] + done.stderr[-2000:])
        context.note(done.stdout.strip().splitlines()[-1].strip("= "))


@case(seconds=SECONDS)
def test_the_service_does_what_its_document_says(context: Context) -> None:
    """No server error, no answer of another shape than the document has. As an operator, who reaches no file or disk of
    the machine that the tests run on."""
    _asks(context, "operator", "--exclude-path-regex", "|".join(LEFT_OUT))


@case(seconds=SECONDS)
def test_what_only_administrators_ask_for(context: Context) -> None:
    """The same as an administrator, where no file or disk can be named."""
    # A rollback would take the address away that it is asked at.
    only = ("--include-path-regex", "/(settings|users|tokens|schedules|lock$)", "--exclude-path-regex", "rollback")
    _asks(context, "administrator", *only)
