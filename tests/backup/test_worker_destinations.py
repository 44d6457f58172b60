"""The backup worker with REST and S3 servers, and with destinations that are full, slow or down."""

import contextlib
import itertools
import os
import re
import socket
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from backup.servers import SECRET, USER, faulty, rest_server, s3_server
from backup.worker import PIECE, Failed, Lun, Repository, flip_bit
from harness import ports


def rest(url, secret=SECRET, ca=None):
    return {"Rest": {"url": url, "login": [USER, secret], "ca": ca}}


def s3(url, secret=SECRET):
    return {"S3": {"url": url, "region": "us-east-1", "access_key": USER, "secret_key": secret}}


def filled(size, seed=1):
    lun = Lun(size, identity=f"naa.{seed}")
    lun.change(0, seed, size)
    return lun


def life_cycle(repository):
    lun = filled(64 << 10)
    first = repository.backup(lun)["backup"]
    lun.change(0, seed=2)
    second = repository.backup(lun)["backup"]
    assert repository.prune(first) > 0
    assert repository.run("List") == [second]
    assert repository.verify() == 1
    assert repository.restore(second) == lun.data()
    assert "no errors were found" in repository.restic("check", "--read-data")


def test_rest_server_with_tls(tmp_path):
    request = (
        "req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(["openssl", *request.split()], cwd=tmp_path, check=True)
    path, ca = Repository.empty(tmp_path / "repository").path, (tmp_path / "cert").read_text()
    with rest_server(path, "--cert", f"{tmp_path}/cert", "--key", f"{tmp_path}/key") as url:
        life_cycle(Repository(path, destination=rest(url, ca=ca)))
        with pytest.raises(Failed, match="Denied: .* HTTP 401"):
            Repository(path, destination=rest(url, "wrong", ca)).run("Create")
        with pytest.raises(Failed, match="Invalid: .* certificate"):
            Repository(path, destination=rest(url)).run("Create")


def test_s3_server(tmp_path):
    path = Repository.empty(tmp_path / "bucket/site a/san").path
    with s3_server(tmp_path) as url:
        life_cycle(Repository(path, destination=s3(f"{url}/site%20a/san/")))
        with pytest.raises(Failed, match="Denied: .* SignatureDoesNotMatch"):
            Repository(path, destination=s3(url, "wrong")).run("Create")
        with pytest.raises(Failed, match="Invalid: .* NoSuchBucket"):
            Repository(path, destination=s3(f"{url}2")).run("Create")


@pytest.mark.parametrize(("serve", "destination", "folder"), [(rest_server, rest, "."), (s3_server, s3, "bucket")])
def test_long_create_on_a_server(tmp_path, serve, destination, folder):
    with serve(tmp_path) as url:
        repository = Repository(tmp_path / folder, destination=destination(url))
        assert repository.run("Create")["created"]
        life_cycle(repository)


def test_long_s3_listings_have_pages(tmp_path):
    path = Repository.empty(tmp_path / "bucket").path
    (path / "data/00").mkdir(parents=True)
    for number in range(1100):
        (path / f"data/00/{number:064}").write_text("x")
    with s3_server(tmp_path) as url:
        assert Repository(path, destination=s3(url), known={"is_empty": True}).prune() == 1100


def test_long_an_append_only_server_refuses_prune(tmp_path):
    path = Repository.empty(tmp_path / "repository").path
    with rest_server(path, "--append-only") as url:
        repository = Repository(path, destination=rest(url))
        backup = repository.backup(filled(512))["backup"]
        with pytest.raises(Failed, match="Denied: .* cannot delete snapshots/.* append-only"):
            repository.prune(backup)
        assert repository.verify() == 1


def fail_once(pattern, status, skipped=0):
    """A fault for one of the requests that match `pattern`, and the counter of those requests."""
    seen = itertools.count()
    return lambda request: status if re.fullmatch(pattern, request) and next(seen) == skipped else None, seen


@pytest.mark.parametrize(("folder", "skipped"), [("snapshots", 0), ("index", 2)])
def test_a_failed_listing_does_not_make_prune_delete_data(tmp_path, folder, skipped):
    direct, lun = Repository.empty(tmp_path / "repository"), filled(512)
    backup = direct.backup(lun)["backup"]
    fault, seen = fail_once(f"GET /{folder}/", 404, skipped)
    with rest_server(direct.path) as url, faulty(url, fault) as proxy:
        assert Repository(direct.path, destination=rest(proxy)).prune() == 0
    assert next(seen) > skipped
    assert direct.restore(backup) == lun.data()


def test_an_upload_to_an_append_only_server_survives_a_lost_response(tmp_path):
    direct, lun = Repository.empty(tmp_path / "repository"), filled(512)
    fault, seen = fail_once("POST /snapshots/.+", 502)
    with rest_server(direct.path, "--append-only") as url, faulty(url, fault) as proxy:
        backup = Repository(direct.path, destination=rest(proxy)).backup(lun)["backup"]
    assert next(seen) == 2
    assert direct.restore(backup) == lun.data()


def test_the_first_request_is_retried_until_the_time_is_up(tmp_path):
    path = Repository.empty(tmp_path / "repository").path
    with rest_server(path) as url:
        with faulty(url, fail_once("GET /config", 503)[0]) as proxy:
            assert Repository(path, destination=rest(proxy)).run("List") == []
        with faulty(url, lambda _: 503) as proxy, pytest.raises(Failed, match="HTTP 503 .*retried for"):
            Repository(path, destination=rest(proxy), retry_seconds=1).run("List")


def test_long_a_backup_outlasts_a_stuck_upload_and_an_outage(tmp_path):
    direct, lun = Repository.empty(tmp_path / "repository"), filled(512)
    attempts, ended = itertools.count(), threading.Event()

    def fault(request):
        if not request.startswith("POST /index/"):
            return None
        if (attempt := next(attempts)) == 0:
            ended.wait(300)
        return 503 if attempt < 5 else None

    with rest_server(direct.path) as url, faulty(url, fault) as proxy:
        backup = Repository(direct.path, destination=rest(proxy), retry_seconds=900).backup(lun)["backup"]
        ended.set()
    assert direct.restore(backup) == lun.data()


def test_damaged_data_is_stored_again_on_an_append_only_server(tmp_path):
    direct, lun = Repository.empty(tmp_path / "repository"), filled(64 << 10)
    first = direct.backup(lun)["backup"]
    flip_bit(direct.files("data")[-1])
    with rest_server(direct.path, "--append-only") as url:
        known = {"damage": "a corrupt pack", "needs_scan": True}
        second = Repository(direct.path, destination=rest(url), known=known).backup(lun)["backup"]
    assert direct.restore(first) == direct.restore(second) == lun.data()


def test_long_https_to_a_server_without_tls(tmp_path):
    with rest_server(tmp_path) as url, pytest.raises(Failed, match="Invalid: .* does not use TLS"):
        Repository(tmp_path, destination=rest(url.replace("http", "https"))).run("Create")


def test_unreachable_destinations(tmp_path):
    url = f"http://127.0.0.1:{ports.free_port()}/bucket"
    for destination in (rest(url), s3(url)):
        with pytest.raises(Failed, match="Unreachable: .* Connection refused") as failure:
            Repository(tmp_path, destination=destination, retry_seconds=0).run("Create")
        assert "Signature" not in str(failure.value)
    with pytest.raises(Failed, match="Unreachable: .* No such file"):
        Repository(tmp_path / "gone").backup(filled(512))
    with pytest.raises(Failed, match="NotFound: .* mounted"):
        Repository(tmp_path).backup(filled(512))
    assert not list(tmp_path.iterdir())


def test_long_a_silent_server(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(Failed, match="no response for 20 s"):
        Repository(tmp_path, destination=rest(f"http://127.0.0.1:{silent.getsockname()[1]}")).run("List")


def test_long_a_backup_survives_a_server_restart_but_not_its_loss(tmp_path):
    path, port, lun = Repository.empty(tmp_path / "repository").path, ports.free_port(), filled(512)
    with contextlib.ExitStack() as running:
        repository = Repository(path, destination=rest(running.enter_context(rest_server(path, port=port))))
        restart = threading.Timer(1, lambda: running.enter_context(rest_server(path, port=port)))
        lun.before_read = lambda _: (running.close(), restart.start())
        backup = repository.backup(lun)["backup"]
        restart.join()
        lun.change(0, seed=2)
        lun.before_read = lambda _: running.close()
        with pytest.raises(Failed, match="Unreachable: "):
            repository.backup(lun)
    assert Repository(path).run("List") == [backup]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_full_or_read_only_destination(tmp_path):
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256k", "none", tmp_path], check=True)
    try:
        repository, old, new = Repository.empty(tmp_path / "repository"), filled(128 << 10), filled(128 << 10, seed=2)
        backup = repository.backup(old)["backup"]
        with pytest.raises(Failed, match="Full: the destination .* is full"):
            repository.backup(new)
        assert repository.run("List") == [backup]
        repository.prune(backup)
        backup = repository.backup(new)["backup"]
        subprocess.run(["mount", "-o", "remount,ro", tmp_path], check=True)
        assert repository.restore(backup) == new.data()
        with pytest.raises(Failed, match="Denied: .* Read-only"):
            repository.backup(new)
    finally:
        subprocess.run(["umount", tmp_path], check=True)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_long_a_finished_backup_survives_a_power_failure(tmp_path):
    def shell(script):
        subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)

    shell("truncate -s 320M disk; mkfs.xfs -q disk; mkdir mount; mount -o loop disk mount")
    try:
        repository, lun = Repository(tmp_path / "mount/new/repository"), filled(64 << 10)
        repository.run("Create")
        backup = repository.backup(lun)["backup"]
        shell("xfs_io -x -c shutdown mount; umount mount; mount -o loop disk mount")
        assert repository.restore(backup) == lun.data()
    finally:
        shell("umount mount")


@pytest.mark.parametrize("limit", ["device_rate", "transfer_rate"])
def test_rate_limits(tmp_path, limit):
    repository, lun = Repository.empty(tmp_path / "repository"), filled(PIECE // 64)
    repository.job[limit] = lun.size
    start = time.monotonic()
    repository.backup(lun)
    assert time.monotonic() - start > 0.8


@pytest.mark.parametrize(
    ("status", "body", "message"),
    [
        (400, "<Error><Code>Wrong</Code><Message>Bad.</Message><Region>eu-1</Region></Error>", r"Wrong: Bad \(region eu-1"),
        (403, "<Error><Code>AccessDenied</Code><Message>Request has expired</Message></Error>", "Denied: .* has expired"),
        (500, "write: no space left on device", "Full: .* is full"),
        (
            200,
            '<ListBucketResult xmlns="http://doc.s3.amazonaws.com/2006-03-01"><IsTruncated>false</IsTruncated>'
            "<Contents><Key>keys/a</Key></Contents></ListBucketResult>",
            "has no sizes",
        ),
    ],
    ids=["region", "clock", "full", "google"],
)
def test_the_reply_of_an_s3_server_is_understood(tmp_path, status, body, message):
    """The last case is a listing in Google's namespace, which is read as far as its missing size."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(status if status != 200 or "list-type" in self.path else 404)
            self.end_headers()
            self.wfile.write(body.encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/bucket"
        s3 = {"S3": {"url": url, "region": "us-east-1", "access_key": USER, "secret_key": SECRET, "ca": None}}
        try:
            with pytest.raises(Failed, match=message):
                Repository(tmp_path, destination=s3).run("Create")
        finally:
            server.shutdown()
