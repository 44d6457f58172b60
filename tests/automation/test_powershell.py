"""The PowerShell module, in conda-forge's PowerShell."""

import contextlib
import json
import os
import re
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from cluster.clustered import ask, sanctum, token
from cluster.guests import form_for_machines
from cluster.site import MACHINE_PORT, PUBLIC, site
from harness import ports, programs, wait
from harness.sanctum import SanctumServer
from manual import pages
from vms.site import add_pool, pool_disks

MODULE = pages.ROOT / "integrations/powershell/Sanctum"
INITIATOR = "iqn.1991-05.com.microsoft:sql1"

#: `Note` reports a value to the test, and `Fails` the errors of a block. `Read-Host` enters the token.
PRELUDE = """
function Note($Name, $Value) { [Console]::WriteLine('NOTE ' + (ConvertTo-Json @($Name, $Value) -Depth 4 -Compress)) }
function Fails($Name, $Block) {
    $ErrorActionPreference = 'Continue'
    $errors = @(. $Block 2>&1 | Where-Object { $_ -is [Management.Automation.ErrorRecord] })
    Note $Name (($errors | ForEach-Object { "$($_.FullyQualifiedErrorId): $_" }) -join "`n")
}
function Read-Host { ConvertTo-SecureString $env:TOKEN -AsPlainText }
$ErrorActionPreference = 'Stop'
"""


@pytest.fixture
def pwsh(context):
    """Runs a script, which must succeed. Returns its notes, and its whole output as `output`."""
    program = programs.target_dir() / "powershell/bin/pwsh"
    if not program.exists():
        pytest.skip(f"{program} is not installed: it needs micromamba")

    def run(script, prefix=(), **variables):
        file = context.directory / "script.ps1"
        file.write_text(PRELUDE + script)
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(context.directory),
            "LANG": "C.UTF-8",
            "NO_COLOR": "1",
            "POWERSHELL_TELEMETRY_OPTOUT": "1",
            "POWERSHELL_UPDATECHECK": "Off",
            "DOTNET_EnableDiagnostics": "0",
            "PSModulePath": str(MODULE.parent),
            **variables,
        }
        words = [*prefix, program, "-NoProfile", "-NonInteractive", "-File", file]
        done = subprocess.run(words, env=environment, input="", capture_output=True, text=True, timeout=240)
        output = done.stdout + done.stderr
        assert (done.returncode, done.stderr) == (0, ""), output
        assert "TOKEN" not in variables or variables["TOKEN"] not in output
        print(output)
        return dict(json.loads(line) for line in re.findall("^NOTE (.*)", output, re.MULTILINE)) | {"output": output}

    return run


@pytest.fixture
def san(context):
    """A SAN with its API on loopback."""
    made = SanctumServer(context.directory / "san", programs.directory())
    context.cleanup.callback(made.stop)
    made.start()
    made.api_port = ports.free_port()
    made.cli.run("host", "set", "--console", f"127.0.0.1:{made.api_port}")
    wait.listening("127.0.0.1", made.api_port)
    made.login = {
        "SERVER": f"localhost:{made.api_port}",
        "KEY": made.cli.run("host", "show")["fingerprint"],
        "TOKEN": made.cli.run("token", "create", "scripts", "--role=administrator")["token"],
    }
    return made


CONNECT = "Connect-Sanctum $env:SERVER -Token (Read-Host) -Fingerprint $env:KEY\n"


def certificate(directory):
    """A self-signed RSA certificate for localhost, and its key."""
    files = directory / "certificate.pem", directory / "key.pem"
    words = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost".split()
    subprocess.run([*words, "-out", files[0], "-keyout", files[1]], check=True, capture_output=True, timeout=60)
    return files


def names(objects):
    return sorted(one["name"] for one in objects)


def test_the_manuals_examples_run_as_printed(context, pwsh):
    with site(context, bridge="br0") as place:
        node = place.nodes[0]
        place.san.run(["hostname", "san1"])
        place.start_san()
        place.start_nodes()
        form_for_machines(place)
        add_pool(place, "main")
        sanctum(node, "site", "create", "site", "--host", token(place.san, "site"))
        address = place.address(node, PUBLIC)
        sanctum(node, "host", "set", "--console", f"{address}:{MACHINE_PORT}")
        # The volume descriptor is all that marks an ISO image.
        (node.srv / "debian.iso").write_bytes((bytes(32768) + b"\1CD001\1").ljust(1 << 20, b"\0"))
        sanctum(node, "vm", "iso", "upload", "/srv/debian.iso")
        wait.until("the nodes report QEMU", lambda: all("machines" in it for it in ask(node, "cluster", "status")["nodes"]), 60)
        hosts = context.directory / "hosts"
        hosts.write_text(f"{address} node1\n")

        examples = "".join(pages.powershell("powershell")).replace("FINGERPRINT", ask(node, "host", "show")["fingerprint"])
        seen = pwsh(
            examples
            + """
            Note secret $secret.Length
            Note health $health.Status
            Note vms (Get-SanctumVM)
            Fails clustered { Get-SanctumLun | Where-Object Clustered | Remove-SanctumLun -Confirm:$false }
            $vm = New-SanctumVM spare -DiskSize 64MB -Memory 64MB -ProcessorCount 1 | Start-SanctumVM
            Note moved @($vm.Node, ($vm | Move-SanctumVM).Node)
            Fails running { $vm | Remove-SanctumVM -Confirm:$false }
            Fails nowhere { $vm | Move-SanctumVM -Node node9 }
            $vm | Stop-SanctumVM -WhatIf
            $vm | Move-SanctumVM -WhatIf
            Start-SanctumVM web -WhatIf
            New-SanctumVM never -DiskSize 64MB -WhatIf
            Note unchanged @(Get-SanctumVM | ForEach-Object { "$($_.Name) $($_.State)" })
            $vm | Stop-SanctumVM -TurnOff -Confirm:$false | Stop-SanctumVM -Confirm:$false | Remove-SanctumVM -Confirm:$false
            Get-SanctumSnapshot before-rollback-* -VM web | Remove-SanctumSnapshot -Confirm:$false -Verbose
            $huge = New-SanctumVM huge -DiskSize 64MB -Memory 1TB -OS Linux -Pool main
            Connect-Sanctum node1 -Token $token -Fingerprint $env:KEY -TimeoutSec 2
            Fails othersan { $lun | Resize-SanctumLun -Size 30GB }
            Fails nosan { Get-SanctumLun }
            Fails huge { $huge | Start-SanctumVM }
            """,
            place.client.words([], {"/etc/hosts": hosts}),
            KEY=ask(node, "host", "show")["fingerprint"],
            TOKEN=ask(node, "token", "create", "scripts", "--role=administrator")["token"],
        )

        assert seen["secret"] >= 12 and "sql-data" in [it["user"] for it in ask(place.san, "chap", "list")]
        data, logs = (place.san.cli.device(name) for name in ("sql-data", "sql-logs"))
        assert (data["size"], data["lun"]["number"], logs["size"], logs.get("lun")) == (20 << 30, 0, 1 << 30, None)
        assert [rule["initiator"] for rule in place.san.cli.rules("sql-data")] == [INITIATOR]
        snapshots = [it for it in ask(place.san, "snapshot", "list") if it["device"].startswith("sql-")]
        assert [name[:15] for name in names(snapshots)] == ["before-rollback", "before-upgrade", "before-upgrade"]
        assert all(len(it["group"]) == 2 for it in snapshots if it["name"] == "before-upgrade")
        assert seen["health"] in ("ok", "warning", "critical")
        assert "WARNING: device missing does not exist" in seen["output"] and "What if: " in seen["output"]

        web = ask(node, "vm", "show", "web")
        assert (web["state"], web["machine"]["memory"], len(web["machine"]["cards"])) == ("offline", 512, 1)
        assert (seen["vms"]["Name"], seen["vms"]["Memory"]) == ("web", 512 << 20)
        assert names(ask(node, "vm", "snapshots", "web")) == ["before-upgrade"]
        assert "Delete snapshot before-rollback" in seen["output"]
        assert sorted(it["role"] for it in ask(node, "vm", "list")) == ["huge", "web"]
        assert sorted(pool_disks(node)) == ["debian.iso", "huge-disk0", "spare-disk0", "web-disk0"]
        assert "a failover cluster uses it" in seen["clustered"]
        assert sorted(seen["moved"]) == ["node1", "node2"]
        assert "it is running" in seen["running"] and "node9 does not exist" in seen["nowhere"]
        assert "-San" in seen["nosan"] and re.match("failed,.*not enough memory", seen["huge"])
        assert "another connection" in seen["othersan"]
        assert seen["unchanged"] == ["spare online", "web offline"]


def test_whatif_confirmation_and_errors(context, pwsh, san):
    san.cli.run("lun", "create", "data", "--size=8M", f"--initiator={INITIATOR}")
    san.cli.run("snapshot", "create", "data", "one", "--yes")
    odd = "Büro 日本 #1?a=b&c%2F"
    san.cli.run("device", "create", "image", odd, "--size=8M")
    san.cli.run("schedule", "create", "yearly", "data", "--every=year", "--paused=true", "--yes")
    before = san.cli.settings()["generation"]
    seen = pwsh(
        CONNECT
        + """
        function Edit-All {
            [CmdletBinding(SupportsShouldProcess)] param()
            New-SanctumLun never -Size 8MB -Network 127.0.0.0/8
            Get-SanctumLun data | Resize-SanctumLun -Size 16MB
            Get-SanctumLun | New-SanctumSnapshot
            Get-SanctumSnapshot -Lun data | Restore-SanctumSnapshot -Confirm:$false
            Get-SanctumSnapshot -Lun data | Remove-SanctumSnapshot -Confirm:$false
            Remove-SanctumLun data -Confirm:$false
        }
        Edit-All -WhatIf
        Remove-SanctumLun data -WhatIf
        Fails unconfirmed { Remove-SanctumLun data; Remove-SanctumSnapshot one -Lun data; Restore-SanctumSnapshot one -Lun data }
        $ConfirmPreference, $ErrorActionPreference = 'None', 'Continue'
        Fails snapshots { Remove-SanctumLun data -DeleteData }
        Fails type { Get-SanctumSnapshot -Lun data | Remove-SanctumLun }
        Fails dots { Remove-SanctumSnapshot .. -Lun data }
        Fails slash { Remove-SanctumLun 'x/../data' }
        Fails shrink { Resize-SanctumLun data -Size 4MB }
        Fails missing { Get-SanctumLun nothing; Get-SanctumLun nothing*; Get-SanctumSnapshot -Lun nothing }
        Fails exact { Get-SanctumLun DATA; Get-SanctumLun 'dat[a]' }
        Fails target { New-SanctumLun never -Size 8MB -Target nothing }
        Fails vms { Get-SanctumVM }
        Resize-SanctumLun nothing -Size 1MB -ErrorAction SilentlyContinue
        Note status $?
        try { & { $ErrorActionPreference = 'Stop'; Get-SanctumLun | Resize-SanctumLun -Size 4MB } } catch { Note stopped $true }
        & { $ConfirmPreference = 'Medium'; Fails asked { Resize-SanctumLun data -Size 16MB } }

        Fails continues { Get-SanctumLun | Sort-Object Name -Descending | New-SanctumSnapshot one }
        Note snapshot (New-SanctumSnapshot 'two words' -Lun $env:ODD).Name
        Note odd @(Get-SanctumSnapshot -Lun $env:ODD | ForEach-Object { $_.Source })
        Get-SanctumSnapshot -Lun $env:ODD | Remove-SanctumSnapshot
        Remove-SanctumLun $env:ODD -DeleteData
        $new = New-SanctumLun 'Größe 1' -Size 8MB -Network 127.0.0.0/8
        Note new $new
        $new | Remove-SanctumLun -DeleteData

        Remove-SanctumSnapshot one -Lun data
        Fails scheduled { Remove-SanctumLun data -DeleteData }
        $old = (Get-SanctumLun data), (New-SanctumSnapshot one -Lun data)
        Connect-Sanctum $env:SERVER.Replace('localhost', '127.0.0.1') -Token (Read-Host) -Fingerprint $env:KEY
        Fails foreign { $old[0] | Remove-SanctumLun; $old[1] | Remove-SanctumSnapshot }
        """,
        ODD=odd,
        **san.login,
    )
    assert seen["output"].count("What if: ") == 8
    assert seen["unconfirmed"].count("NonInteractive") == 3 and "NonInteractive" in seen["asked"]
    assert seen["snapshots"].startswith("in-use,Remove-SanctumLun")
    assert seen["type"].startswith("InputObjectNotBound")
    assert seen["dots"].startswith("invalid-request") and "x/../data" in seen["slash"]
    assert "shrink" in seen["shrink"] and "\nNext step: " in seen["shrink"]
    assert seen["missing"].count("not-found,") == 2 and seen["vms"]
    assert seen["exact"].count("not-found,") == 2 and "target nothing does not exist" in seen["target"]
    assert "schedule yearly uses it" in seen["scheduled"] and seen["foreign"].count("another connection") == 2
    assert (seen["status"], seen["stopped"]) == (False, True)
    assert seen["continues"].count("already-exists,") == 1
    assert (seen["snapshot"], seen["odd"]) == ("two-words", [odd, odd])
    assert (seen["new"]["Name"], seen["new"]["Size"]) == ("Größe 1", 8 << 20) and not Path(seen["new"]["Path"]).exists()
    # One revision for deleting the odd device, and three for the new LUN.
    assert san.cli.settings()["generation"] == before + 4
    assert [(it["name"], it["size"], it["lun"]["number"]) for it in san.cli.run("device", "list")] == [("data", 8 << 20, 0)]
    assert names(san.cli.run("snapshot", "list")) == ["one"]


def test_the_server_is_verified_and_the_token_stays_secret(context, pwsh, san):
    chain, key = certificate(context.directory)
    settings = f'[service]\ncertificate = "{chain}"\ncertificate_key = "{key}"'
    seen = pwsh(
        """
        $VerbosePreference = $DebugPreference = 'Continue'
        Connect-Sanctum "https://$env:SERVER/" -Token (Read-Host) -Fingerprint ('0' * 64), $env:KEY.ToUpper() -Verbose -Debug
        Fails wrong { Connect-Sanctum $env:SERVER -Token (Read-Host) -Fingerprint ('0' * 64) }
        Fails after { Get-SanctumLun }
        Fails invalid {
            foreach ($bad in @{ Token = $null }, @{ Token = 'text' }, @{ Token = Read-Host; Fingerprint = 'x' }) {
                Connect-Sanctum $env:SERVER -Token (Read-Host) -Fingerprint $env:KEY
                Connect-Sanctum $env:SERVER @bad
                Get-SanctumLun
            }
        }
        Fails untrusted { Connect-Sanctum $env:SERVER -Token (Read-Host) }
        Fails http { Connect-Sanctum "http://$env:SERVER" -Token (Read-Host) }
        foreach ($case in @{ unknown = 'x'; broken = "`nx" }.GetEnumerator()) {
            $secret = ConvertTo-SecureString ($env:TOKEN + $case.Value) -AsPlainText
            Fails $case.Key { Connect-Sanctum $env:SERVER -Token $secret -Fingerprint $env:KEY -Verbose }
        }
        $Error | ForEach-Object { "$($_.Exception) $($_.TargetObject) $($_.InvocationInfo.BoundParameters.Values)" }
        Note callback ([Net.ServicePointManager]::ServerCertificateValidationCallback)
        """,
        **san.login,
    )
    assert "VERBOSE: GET https://" in seen["output"] and seen["callback"] is None
    assert seen["wrong"].startswith("untrusted,") and san.login["KEY"] in seen["wrong"]
    assert seen["after"].startswith("not-connected,") and "does not trust" in seen["untrusted"]
    assert seen["http"].startswith("invalid-request,") and seen["unknown"].startswith("unauthorized,")
    assert re.findall("^([a-z-]+),", seen["invalid"], re.MULTILINE) == ["invalid-request", "not-connected"] * 3
    assert "invalid characters" in seen["broken"]

    san.cli.apply(san.cli.settings()["text"].replace("[service]", settings))
    custom = wait.until("the certificate is loaded", lambda: san.cli.run("host", "show").get("console_fingerprint"))
    seen = pwsh(
        """
        Connect-Sanctum $env:SERVER -Token (Read-Host)
        Note health (Get-SanctumHealth)
        Fails name { Connect-Sanctum $env:SERVER.Replace('localhost', '127.0.0.1') -Token (Read-Host) }
        Fails pinned { Connect-Sanctum $env:SERVER -Token (Read-Host) -Fingerprint ('0' * 64) }
        """
        + CONNECT
        + "Disconnect-Sanctum; Fails after { Get-SanctumLun }",
        SSL_CERT_FILE=str(chain),
        **san.login | {"KEY": custom},
    )
    assert "NameMismatch" in seen["name"] and "another fingerprint" in seen["pinned"]
    assert seen["after"].startswith("not-connected,")
    assert seen["health"]["Status"] == "ok" or all(check["Remedy"] for check in seen["health"]["Checks"])


@contextlib.contextmanager
def scripted_server(files, respond):
    """An HTTPS server. `respond` gets the path below /api/v1/, and returns a status and a body, or None to hang up."""

    class Handler(BaseHTTPRequestHandler):
        def answer(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if response := respond(self.path.removeprefix("/api/v1/")):
                status, body = response
                data = (body if isinstance(body, str) else json.dumps(body)).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(data)))
                self.send_header("Location", "/api/v1/status")
                self.end_headers()
                self.wfile.write(data)

        do_GET = do_POST = answer

        def log_message(self, *_):
            pass

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*files)
    tls.maximum_version = ssl.TLSVersion.TLSv1_2
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"localhost:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def test_work_that_does_not_complete_is_an_error(context, pwsh):
    problem = {"code": "no-space", "what": "the disk is full", "details": ["errno 28"], "next_step": "free some space"}
    ends = {
        "failed": {"state": "failed", "problem": problem},
        "cancelled": {"state": "cancelled"},
        "stalled": {"state": "running"},
        "other": {"state": "done", "uuid": "other"},
    }
    pause = threading.Event()

    def respond(path):
        if match := re.fullmatch(r"devices/(\w+)/snapshots/s/rollback|tasks/(\w+)\?after=(\d+)", path):
            name = match[1] or match[2]
            task = {"id": name, "uuid": "u", "what": "roll back", "state": "running", "version": 0, "done": 1, "total": 2}
            if match[1]:
                return {"proxy": (502, "<html>"), "page": (200, "<html>"), "moved": (302, "")}.get(name, (200, task))
            if name == "slow":
                # Twice the client's timeout in all, with progress after each long poll.
                pause.wait(0.2)
                return 200, task | {"version": int(match[3]) + 1, "state": "done" if match[3] == "9" else "running"}
            return (200, task | ends[name]) if name in ends else None
        if path == "cluster/machines/vm":
            return 200, {"role": "vm", "state": "starting", "why": "waiting for its disk"}
        if path == "cluster/machines/busy":
            return 200, {"role": "busy", "state": "online", "node": "node1"}
        if path == "cluster":
            return 200, {"roles": [{"name": "busy", "stayed": "the migration did not converge"}]}
        return 200, {}

    files = certificate(context.directory)
    with scripted_server(files, respond) as address:
        seen = pwsh(
            """
            Connect-Sanctum $env:SERVER -Token (Read-Host) -TimeoutSec 1
            foreach ($name in -split 'slow failed cancelled stalled other lost proxy page moved') {
                Fails $name { Restore-SanctumSnapshot s -Lun $name -Confirm:$false }
            }
            Fails vm { Start-SanctumVM vm }
            Fails busy { Move-SanctumVM busy }
            """,
            SERVER=address,
            TOKEN="test-token",
            SSL_CERT_FILE=str(files[0]),
        )
    assert seen["slow"] == ""
    assert seen["failed"] == "no-space,Restore-SanctumSnapshot: the disk is full\nerrno 28\nNext step: free some space"
    assert seen["cancelled"].startswith("cancelled,") and "the task continues" in seen["stalled"]
    assert "the result is unknown" in seen["lost"] and "sanctum task show lost" in seen["lost"]
    assert "the response came from another node" in seen["other"]
    assert all(seen[name].startswith("invalid-response,") for name in ("proxy", "page", "moved"))
    assert seen["vm"].startswith("timed-out,") and "waiting for its disk" in seen["vm"]
    assert seen["busy"].startswith("failed,") and "did not converge" in seen["busy"]


def test_the_module_suits_windows_powershell_and_has_help(context, pwsh):
    for file in MODULE.iterdir():
        assert file.read_bytes().isascii(), file
    newer = [
        "$a ? 1 : 2",
        "$a ?? 1",
        "$a ??= 1",
        "${a}?.b",
        "${a}?[0]",
        "Write-Verbose a && Write-Verbose b",
        "Write-Verbose a &",
        '"`u{41}"',
        "1u",
        "0b1",
        "$IsWindows",
        "ConvertFrom-Json -AsHashtable",
        "1 | ForEach-Object -Parallel { }",
        "Join-String",
        "[Convert]::ToHexString($a)",
        "$a.ExportSubjectPublicKeyInfo()",
        "function f { clean { } }",
        "1\n| Write-Verbose",
    ]
    (context.directory / "newer.ps1").write_text("\n".join(newer))
    (context.directory / "manual.ps1").write_text("".join(pages.powershell("powershell")))
    seen = pwsh(
        """
        Note ours @(& $env:CHECK "$env:MODULE/Sanctum.psm1", "$env:MODULE/Sanctum.psd1", "$HOME/manual.ps1")
        Note newer @(& $env:CHECK "$HOME/newer.ps1")
        Add-Type -Path "$env:MODULE/Client.cs" -CompilerOptions '-langversion:5'
        $null = Test-ModuleManifest "$env:MODULE/Sanctum.psd1"
        Import-Module Sanctum -WarningAction Stop
        Note commands @(Get-Command -Module Sanctum | ForEach-Object {
            $help = $_.ScriptBlock.Ast.GetHelpContent()
            $binding = $_.ScriptBlock.Attributes | Where-Object { $_ -is [CmdletBinding] }
            @{
                verb = $_.Verb; help = [bool] ($help.Synopsis -and $help.Examples)
                whatif = $binding.SupportsShouldProcess; high = $binding.ConfirmImpact -eq 'High'
            }
        })
        """,
        CHECK=str(Path(__file__).with_name("windows_powershell.ps1")),
        MODULE=str(MODULE),
    )
    assert seen["ours"] == []
    assert {int(line.split(":")[1]) for line in seen["newer"]} == {*range(1, len(newer)), len(newer) + 1}
    assert len(seen["commands"]) == (MODULE / "Sanctum.psm1").read_text().count(".SYNOPSIS")
    for command in seen["commands"]:
        assert command["help"], command
        assert command["whatif"] == (command["verb"] not in ("Get", "Connect", "Disconnect")), command
        assert command["high"] == (command["verb"] in ("Remove", "Restore", "Stop")), command
