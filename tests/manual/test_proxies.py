"""The examples of docs/proxies.md, with Squid, MinIO and nginx."""

import http.server
import os
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from backup.jobs import Repository
from backup.servers import SECRET, USER, debian
from cluster.clustered import ask, sanctum
from cluster.site import PUBLIC
from console.site import site as single_host
from console.window import browsers, desk
from guest import iso
from harness import ports, programs, wait
from harness.cli import Cli
from harness.model import MIB
from harness.runner import case
from manual import pages
from snapshots.site import Site
from unattended.domain import HOST, Daemon, issue_certificate
from unattended.test_alert_services import serve
from vms.browser import enable_console, select_files, submit
from vms.site import disk_file, pooled

PASSWORD = "p@ss:/%wörd"


def started(context, words, port):
    daemon = Daemon(words, context.directory / f"{port}.log", [port], [])
    context.cleanup.callback(daemon.stop)
    daemon.start()
    return port


def squid(context):
    """It requires a password, and nothing else can resolve `HOST`. Returns its address."""
    # Squid runs as its own user, which cannot enter the test's directory.
    place, port = Path(context.cleanup.enter_context(tempfile.TemporaryDirectory())), ports.free_port()
    place.chmod(0o755)
    context.cleanup.callback(lambda: [file.unlink() for file in Path("/dev/shm").glob(f"test{port}-*.shm")])
    digest = subprocess.check_output(["openssl", "passwd", "-apr1", PASSWORD], text=True)
    (place / "users").write_text(f"sanctum:{digest}")
    (place / "hosts").write_text(f"127.0.0.1 {HOST}\n")
    (place / "squid.conf").write_text(
        f"http_port 127.0.0.1:{port}\nhosts_file {place}/hosts\ndns_nameservers 127.0.0.1\npid_filename none\n"
        "cache deny all\ncache_log /dev/null\naccess_log none\npinger_enable off\n"
        f"auth_param basic program /usr/lib/squid/basic_ncsa_auth {place}/users\n"
        "acl users proxy_auth REQUIRED\nhttp_access allow users\nhttp_access deny all\n"
    )
    return (
        f"127.0.0.1:{started(context, [debian('squid'), '-N', '-n', f'test{port}', '-f', place / 'squid.conf'], port)}"
    )


def minio(context, port):
    """Returns the URL of a bucket. The server's CA is in `company-ca.pem`."""
    program, place = programs.target_dir() / "minio/bin/minio", context.directory / "minio"
    if not program.exists():
        pytest.skip(f"{program} is not installed: it needs micromamba")
    shutil.copy(issue_certificate(place, "127.0.0.1"), context.directory / "company-ca.pem")
    (place / "server.pem").rename(place / "public.crt")
    (place / "server.key").rename(place / "private.key")
    (place / "data/bucket").mkdir(parents=True)
    variables = [f"MINIO_ROOT_USER={USER}", f"MINIO_ROOT_PASSWORD={SECRET}", "MINIO_BROWSER=off", "MINIO_UPDATE=off"]
    options = ["--certs-dir", place, "--address", f"127.0.0.1:{port}"]
    started(context, ["env", f"HOME={place}", *variables, program, "server", *options, place / "data"], port)
    return f"https://{HOST}:{port}/bucket/san1"


@case(seconds=300)
def test_a_backup_and_its_restore_pass_squid_and_a_private_ca(context):
    site, proxy, bucket = Site(context, "ext4"), squid(context), minio(context, ports.free_port())
    secret, password = context.directory / "secret.txt", context.directory / "proxy-password.txt"
    secret.write_text(SECRET)
    options = ("--s3", bucket, "--access-key", USER, "--secret-file", secret)
    set_proxy, set_ca, show = (
        [context.directory / word if word.endswith((".txt", ".pem")) else word for word in shlex.split(line)[1:]]
        for line in (it.line.replace("proxy.example.com:3128", proxy) for it in pages.commands("proxies"))
    )

    def refusal():
        return site.refused("backup", "repository", "create", "nas", "--password-file", secret, *options).text

    password.write_text("wrong")
    site.run(*set_proxy)
    assert "proxy authentication failed" in refusal()
    password.write_text(PASSWORD + "\r\n", encoding="utf-8-sig")
    site.run(*set_proxy)
    assert "not signed by a trusted CA" in refusal()
    site.run(*set_ca)
    before = site.run(*show)
    for words, reason in (
        (["--proxy", "http://a:b@proxy"], "must not contain a user"),
        (["--no-proxy", "10.*"], "not a domain"),
        (["--ca-file", secret], "no certificate"),
        (["--ca-file", context.directory / "minio/private.key"], "private key"),
    ):
        assert reason in site.refused("outgoing", "set", *words).text
    site.restart()
    assert site.run(*show) == before

    disk, repository = site.disk("data"), Repository(site, *options)
    disk.write(0, os.urandom(3 * MIB))
    assert repository.restored(repository.back_up("data")) == disk.read()
    assert "p@ss" not in str([site.run("settings", "show"), site.run("event", "list"), site.server.log.read_text()])

    site.run(
        "alert", "create", "ping", "--type=heartbeat", f"--url={bucket.removesuffix('/bucket/san1')}/minio/health/live"
    )
    site.run("alert", "test", "ping")
    site.run("outgoing", "set", "--no-proxy", "*.corp.test; 10.0.0.0/8")
    assert "dns error" in site.refused("alert", "test", "ping").text
    assert site.run("outgoing", "set", "--proxy", "", "--system-ca") == dict.fromkeys(before) | {"no_proxy": []}


class Headers(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(f"reached with {self.headers}".encode())


@case(seconds=120)
def test_the_branch_cache_uses_the_proxy_and_keeps_its_password(context):
    # The branch cache tunnels only to port 443.
    proxy, bucket, data = squid(context), minio(context, 443), context.directory / "branch"
    sanctumd, origin = programs.directory() / "sanctumd", serve(context, Headers).replace("127.0.0.1", HOST)
    port = ports.free_port()
    init = [sanctumd, "init", "--role=branch", f"--console=127.0.0.1:{port}", "--data-dir", data]
    subprocess.run(init, check=True, timeout=60, capture_output=True)
    cli = Cli(programs.directory(), data / "api.sock")
    started(context, [sanctumd, "run", "--data-dir", data], port)
    wait.until("the socket exists", cli.socket.exists, 30)
    cli.run("branch", "set", "--mode=local")

    def get(url, *options):
        words = ["curl", "-sS", "--noproxy", "", "-x", "127.0.0.1:7281", *options, url]
        return subprocess.run(words, capture_output=True, text=True, timeout=60, check=False).stdout

    assert "no response from" in get(f"http://{origin}/")
    cli.run("outgoing", "set", f"--proxy={proxy}", "--proxy-user=sanctum", "--password-file=-", stdin=PASSWORD)
    replies = [
        get(f"http://{origin}/"),
        get(f"http://{HOST}:1/"),
        get(f"http://{origin}/", "-XTRACE", "-HMax-Forwards: 0"),
    ]
    assert "reached with" in replies[0] and "did not reach" in replies[1], replies
    assert "c2FuY3R1b" not in str(replies), "the start of the credentials in Base64"
    assert "AccessDenied" in get(bucket, "--cacert", context.directory / "company-ca.pem")


@case(seconds=120)
def test_the_console_sets_the_proxy(context):
    with single_host(context) as host, desk(host) as browser:
        host.add("anna", "administrator")
        window = browser.window("anna")
        window.open("/settings")
        window.press("Outgoing connections")
        fields = {
            "HTTP proxy": "proxy.test:3128",
            "Proxy user": "anna",
            "Proxy password": "x",
            "No proxy for": "a.test, b.test",
        }
        submit(window, "Save", fields)
        shown = host.here("outgoing", "show")
        assert all(text in shown for text in ("http://proxy.test:3128", "anna", "a.test, b.test")), shown


@case(seconds=400)
def test_sign_in_an_upload_and_a_screen_work_behind_nginx(context):
    disc = context.directory / "tools.iso"
    iso.write(disc, "TOOLS", {"SETUP.EXE": os.urandom(5 * MIB)})
    with pooled(context) as place:
        node = place.nodes[0]
        enable_console(node, "127.0.0.1")
        sanctum(node, "vm", "create", "mail", "--disk=8M", "--cpus=1", "--memory=64M")
        issue_certificate(node.srv, "127.0.0.1")
        # A port other than 443 shows whether `Host` keeps it.
        recipe = pages.file("proxies", "/etc/nginx/conf.d/sanctum.conf").replace("/etc/nginx/", "/srv/")
        servers = recipe.replace(" 443 ", " 8443 ") + recipe.replace(" 443 ", " 8444 ").replace("$http_host", "$host")
        paths = "".join(f"{kind}_temp_path /srv/temp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        main = "daemon off; master_process off; pid /srv/nginx.pid; events {}"
        (node.srv / "nginx.conf").write_text(f"{main} http {{ access_log off; {paths}\n{servers} }}")
        node.start(["/usr/sbin/nginx", "-e", "/srv/nginx.log", "-c", "/srv/nginx.conf"])
        wait.until("nginx listens", lambda: ":8444 " in node.run(["ss", "-Hltn"]).stdout, 30, 0.2)
        with browsers(place.client, context.directory, f"https://{place.address(node, PUBLIC)}:8443") as browser:
            window = browser.window("anna")
            window.open("/isos")
            window.press("Upload ISO image")
            select_files(window, disc)
            submit(window, "Upload")
            assert disk_file(place, "tools.iso").read_bytes().startswith(disc.read_bytes())
            window.open("/machines/mail/screen")
            shows = "document.querySelector('.screen canvas')?.width > 300"
            wait.until("the screen appears", lambda: window.page.evaluate(shows), 60, 0.2)

            window.at = window.at.replace(":8443", ":8444")
            window.context.clear_cookies()
            window.sign_in("anna")
            window.open("/machines/mail/screen")
            wait.until("the reason is logged", lambda: ask(node, "event", "list", "--code=vm-console-refused"), 30, 0.5)
