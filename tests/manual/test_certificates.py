"""The examples of docs/certificates.md, with OpenSSL as a company's authority and Pebble as the ACME server."""

import base64
import contextlib
import json
import re
import shlex
import shutil
import subprocess

from cluster.clustered import ask, form, role, sanctum
from cluster.scene import told
from cluster.site import CLUSTER, NETS, PUBLIC, site
from console.site import PASSWORD, SAN
from console.site import site as single_host
from console.window import desk
from harness import wait
from harness.runner import case
from manual import pages
from unattended.domain import issue_certificate, require
from vms.browser import enable_console, select_files, submit

NAME = "site.example.com"
PEBBLE = f"{NETS[PUBLIC]}.202"
#: Seconds. The renewal is due after two thirds.
LIFETIME = 60
EAB_KEY = base64.urlsafe_b64encode(bytes(range(200, 232))).decode()
IMPORT_PFX, SHOW, REQUEST, IMPORT, ACME, RENEW = (shlex.split(it.line)[1:] for it in pages.commands("certificates"))


def served(client, address, ca, name=NAME):
    """The serial number that curl gets and trusts, or None."""
    target = ["--cacert", str(ca), "--resolve", f"{name}:7260:{address}", f"https://{name}:7260/"]
    done = client.run(["curl", "-s", "--noproxy", "*", "-m3", "-o/dev/null", "-w%{certs}", *target], check=False)
    return None if done.returncode else number(re.search(r"Serial Number:\s*(\S+)", done.stdout)[1])


def number(serial):
    return int(serial.replace(":", ""), 16)


def company(place):
    """Makes a root and an issuing authority. Returns a function that runs OpenSSL there."""

    def openssl(line):
        subprocess.run(["openssl", *line.split()], cwd=place, check=True, capture_output=True, timeout=60)

    new = "req -x509 -newkey rsa:2048 -nodes -days 900"
    openssl(f"{new} -subj /CN=Root -keyout root.key -out root.pem")
    openssl(f"{new} -subj /CN=Issuing -keyout ca.key -out ca.pem -CA root.pem -CAkey root.key")
    openssl("x509 -in ca.pem -outform der -out issuing-ca.cer")
    return openssl


@case(seconds=180)
def test_uploads_and_a_signing_request(context):
    place = context.directory
    openssl = company(place)
    with single_host(context) as host:

        def run(*words, stdin=""):
            return host.here(*(str(place / it) if (place / it).is_file() else it for it in words), stdin=stdin)

        def refusal(*words):
            done = host.san.run(
                ["env", "-C", str(place), *host.command("certificate", "import", *words)], stdin="wrong\n", check=False
            )
            assert done.returncode != 0
            return done.stderr

        def serial():
            return served(host.desk, SAN, place / "root.pem")

        def issue(name, *options):
            names = f"-subj /CN={name} -addext subjectAltName=DNS:{name} -addext basicConstraints=CA:FALSE"
            files = "-CA ca.pem -CAkey ca.key -keyout new.key -out new.pem"
            openssl(f"req -x509 -newkey rsa:2048 -nodes -days 400 {names} {files} {' '.join(options)}")

        assert "updated" in run("outgoing", "set", "--ca-file", "issuing-ca.cer")
        own, serials = host.fingerprint(), {None}
        assert serial() is None
        for cipher in ("-keypbe PBE-SHA1-3DES -legacy -passout pass:sésame", "-passout pass:sésame", "-passout pass:"):
            issue(NAME)
            openssl(f"pkcs12 -export -in new.pem -inkey new.key -certfile ca.pem -out site.pfx {cipher}")
            if cipher.endswith(":"):
                run(*IMPORT_PFX)
            else:
                assert "password" in refusal("site.pfx", "--password-file=-") and "password" in refusal("site.pfx")
                run(*IMPORT_PFX, "--password-file=-", stdin="sésame\n")
            assert serial() not in serials
            serials.add(serial())
        assert all(text in run(*SHOW) for text in (NAME, "CN=Issuing", "2 certificates"))

        working = serial()
        (place / "site.csr").write_text(run(*REQUEST[:-2]))
        run(*REQUEST[:-2], "other.example.com")
        openssl("crl2pkcs7 -nocrl -certfile new.pem -outform der -out chain.p7b")
        openssl("pkey -in new.key -aes256 -passout pass:x -out locked.key")
        assert "PKCS #7" in refusal("chain.p7b") and "encrypted" in refusal("new.pem", "locked.key")
        assert "no certificate" in refusal("site.csr") and "key of the certificate is missing" in refusal("ca.pem")
        issue("other.example.com")
        assert f"not for {NAME}" in refusal("new.pem", "new.key")
        issue(NAME, "-sha1")
        assert "SHA-1" in refusal("new.pem", "new.key")
        backup = (str(place / "host.backup"), "--passphrase-stdin")
        host.here("host", "backup", *backup, stdin=PASSWORD)
        run("certificate", "delete", "--yes")
        assert serial() is None
        host.service.kill()
        host.here("host", "restore", *backup, "--data-dir", str(host.data), "--yes", stdin=PASSWORD)
        host.serve()
        wait.until("the certificate is served after a restore", lambda: serial() == working, 20)

        sign = "x509 -req -CA ca.pem -CAkey ca.key -copy_extensions copy"
        openssl(f"{sign} -in site.csr -days 10 -set_serial 77 -outform der -out site.cer")
        run(*IMPORT)
        assert serial() == 77
        wait.until("health warns", lambda: "certificate-expiry" in host.here("health", check=False), 30)
        host.add("anna", "administrator")
        pinned = ("host", "add", "san1", SAN, "--fingerprint", own, "--user", "anna", "--password-file=-")
        assert host.there(*pinned, stdin=f"{PASSWORD}\n")[0] == 0

        with desk(host) as browser:
            window = browser.window("anna")
            window.open("/settings")
            window.page.get_by_role("tab", name="Certificate").click()
            window.press("Signing request")
            with window.page.expect_download() as download:
                submit(window, "Download")
            download.value.save_as(place / "site.csr")
            openssl(f"{sign} -in site.csr -days 400 -set_serial 78 -out site.cer")
            window.press("Upload certificate")
            assert not window.barriers()
            select_files(window, place / "issuing-ca.cer", place / "site.cer")
            submit(window, "Install")
            assert serial() == 78
            window.press("Delete certificate")
            submit(window, "Delete")
        assert serial() is None


@contextlib.contextmanager
def pebble(place):
    """Every name resolves to the cluster's address. Yields the file with the root of the issued certificates."""
    require("pebble", "pebble-challtestsrv")
    directory, observer = place.directory / "pebble", place.observer
    ca = issue_certificate(directory, PEBBLE)
    settings = {
        "listenAddress": f"{PEBBLE}:14000",
        "managementListenAddress": f"{PEBBLE}:15000",
        "certificate": str(directory / "server.pem"),
        "privateKey": str(directory / "server.key"),
        "httpPort": 80,
        "certificateValidityPeriod": LIFETIME,
        "externalAccountBindingRequired": True,
        "externalAccountMACKeys": {"site": EAB_KEY.rstrip("=")},
    }
    (directory / "pebble.json").write_text(json.dumps({"pebble": settings}))
    unused = ["-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01=", "-management=127.0.0.1:8055"]
    # Pebble would otherwise delay, reject nonces and skip challenges at random.
    variables = ["PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0"]
    with (
        observer.running(["pebble-challtestsrv", f"-defaultIPv4={CLUSTER}", "-dns01=127.0.0.1:8053", *unused]),
        observer.running(["env", *variables, "pebble", f"-config={directory}/pebble.json", "-dnsserver=127.0.0.1:8053"]),
    ):
        get = ["curl", "-sf", "--noproxy", "*", "--cacert", str(ca), f"https://{PEBBLE}:15000/roots/0"]
        (directory / "root.pem").write_text(wait.until("Pebble runs", lambda: observer.run(get, check=False).stdout, 30))
        yield directory / "root.pem"


@case(seconds=400)
def test_pebble_issues_and_renews_a_certificate_that_survives_a_failover(context):
    with site(context) as place, told(context, place), pebble(place) as root:
        place.start_san()
        place.start_nodes()
        form(place, "relaxed")
        node = place.nodes[0]
        enable_console(node, place.address(node, PUBLIC))
        (node.srv / "eab").write_text(EAB_KEY + "\r\n")
        order = [*ACME, f"--directory=https://{PEBBLE}:14000/dir"]
        binding = ["--eab-id=site", "--eab-key-file=/srv/eab"]

        def refusal(*words):
            done = node.run([str(node.programs / "sanctum"), *words], seconds=120, check=False)
            assert done.returncode != 0
            return done.stderr

        def serial():
            return served(place.client, CLUSTER, root)

        def checks():
            return json.loads(sanctum(node, "health", "--json", check=False))["checks"]

        assert "terms of service" in refusal(*ACME[:-1])
        assert "not signed by a trusted CA" in refusal(*order)
        for host in place.nodes:
            shutil.copy(root.with_name("ca.pem"), host.srv)
            sanctum(host, "outgoing", "set", "--ca-file=/srv/ca.pem")
        assert "external account binding" in refusal(*order)
        assert "connection refused" in refusal(*order, *binding, "--http-port=8080")
        assert ask(node, *SHOW)["acme"] is None
        sanctum(node, *order, *binding, seconds=120)
        assert "unauthorized" in refusal(*order, *binding, "--http-port=8080"), "port 80 serves only the old account"
        assert f"not for {NAME}" in refusal(*(it.replace(NAME, "typo.example.com") for it in order), *binding)
        issued = ask(node, *SHOW)["installed"]
        wait.until("the certificate is served", lambda: serial() == number(issued["serial"]), 10)

        lost = next(host for host in place.nodes if host.label == role(node, "cluster")["node"])
        (node,) = set(place.nodes) - {lost}
        place.power_off(lost)
        first = wait.until("the certificate is served after the failover", serial, 60)
        wait.until("the survivor renews it", lambda: serial() not in (None, first), LIFETIME * 2, 0.5)
        renewed = ask(node, *SHOW)["installed"]
        assert renewed["fingerprint"] == issued["fingerprint"] and renewed["not_after"] > issued["not_after"]
        assert "certificate-" not in str(checks())

        place.observer.block_port(14000, refuse=True)
        wait.until("health warns", lambda: "certificate-renewal" in str(checks()), LIFETIME, 0.5)
        assert serial() == number(renewed["serial"]), "the warning comes while the certificate is valid"
        place.observer.nft("flush ruleset")
        wait.until("it is renewed again", lambda: serial() not in (None, number(renewed["serial"])), 30, 0.5)
        wait.until("the warning ends", lambda: "certificate-" not in str(checks()), 30, 0.5)
        assert "valid until" in sanctum(node, *RENEW)
