"""The apt repository, as docs/install.md uses it, on a fresh Debian 13."""

import functools
import http.server
import os

from harness import ports
from harness.model import MIB
from harness.runner import case
from manual import pages
from packages.build import build
from packages.test_packages import Service
from packages.tree import fresh, needs_root
from qemu_tools.test_programs import run
from unattended.test_alert_services import serve

SOURCES = "/etc/apt/sources.list.d/sanctum.sources"


@case(seconds=900)
def test_debian_13_installs_from_the_repository_and_serves_a_lun(context):
    needs_root()
    repository = build(context, "0.1.0")[0].parent
    assert not [file for file in repository.iterdir() if b"PRIVATE KEY" in file.read_bytes()[:100]]
    url = "http://" + serve(context, functools.partial(http.server.SimpleHTTPRequestHandler, directory=repository))
    port = ports.free_port("127.0.0.1")
    with fresh(context, "trixie") as tree:
        assert tree.run("cat", "/etc/debian_version").startswith("13")
        tree.place("/etc/apt/apt.conf.d/91test").write_text(
            'Acquire::http::Proxy::127.0.0.1 "DIRECT"; APT::Get::Assume-Yes "true"; APT::Install-Recommends "false";'
            'DPkg::Options { "--force-unsafe-io"; };'
        )
        tree.place(SOURCES).write_text(pages.file("install", SOURCES).replace("http://files.example.com/sanctum", url))
        assert "is not signed" in tree.run("apt-get", "update", check=False)
        tree.take([repository / "sanctum.asc"])
        for command in pages.commands("install", "An apt repository"):
            tree.run("sh", "-c", f"cd /root && {command.line}", seconds=600)

        tree.run("sanctum", "setup", "--non-interactive", "--address", f"127.0.0.1:{port}", "--size", "16M")
        service, source = Service(tree, port), context.directory / "source.raw"
        service.start()
        source.write_bytes(os.urandom(16 * MIB))
        run("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", source, service.lun())
        assert "identical" in run("qemu-img", "compare", "-f", "raw", "-F", "raw", source, service.lun())
        service.stop()
