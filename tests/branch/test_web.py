"""The content server and the proxy beside nginx, an ordinary web application and an upstream proxy."""

import contextlib
import json
import os
import socket
import subprocess
import threading
import unicodedata
from urllib.parse import quote

from branch.client import Connection, get
from branch.host import Host
from branch.peer import Peer
from branch.peerdist import describe, sample
from branch.scene import Cache, Client, Server, same
from branch.serving import Delivery, Service
from branch.test_hosted import listed
from harness import wait
from harness.ports import free_port
from harness.runner import case

SIZE = 1 << 20
LONG_AGO = (1_600_000_000, 1_600_000_000)


def nginx(context, directives):
    """Runs nginx; `{listen}` in the directives of its http block is its address. Returns its URL."""
    port, place = free_port(), context.directory
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temporary = "".join(f"{kind}_temp_path {place}/temp;" for kind in kinds)
    http = directives.replace("{listen}", f"listen 127.0.0.1:{port};")
    main = f"daemon off; master_process off; pid {place}/nginx.pid; events {{}}"
    (place / "nginx.conf").write_text(f"{main} http {{ access_log off; {temporary} {http} }}")
    process = subprocess.Popen(["/usr/sbin/nginx", "-e", place / "nginx.log", "-c", place / "nginx.conf"])
    context.cleanup.callback(process.wait)
    context.cleanup.callback(process.kill)
    wait.listening("127.0.0.1", port)
    return f"http://127.0.0.1:{port}"


def front(context, origin, path="/", **settings):
    """A content server in front of a web server, and its address."""
    at = f"127.0.0.1:{free_port()}"
    content = [{"path": path, "origin": origin}]
    host = Host(context.directory / "front", mode="disabled", publish={"listen": [at]}, content=content, **settings)
    context.cleanup.callback(host.stop)
    return host, at


def put(path, data):
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_suffix(".new")
    new.write_bytes(data)
    os.utime(new, LONG_AGO)
    new.rename(path)


def shared(client, path, data):
    """Fetches a file until it has come by its hashes."""

    def has_hashes():
        before = client.figures()["hashes"]
        same(client.fetch(path), data, path)
        return client.figures()["hashes"] > before

    wait.until(f"hashes of {path}", has_hashes, 20, step=0.2)


@case()
def test_index_pages_are_served_as_by_nginx(context):
    server = Server(context)
    put(server.place / "index.html", b"<p>home")
    put(server.place / "simple/demo/index.html", b"<a href=x>demo</a>")
    reference = nginx(context, f"server {{ {{listen}} root {server.place}; }}")
    for path in ("/", "/simple/demo/", "/simple/demo/?x=1", "/simple/demo", "/simple/demo/index.html/", "/none/"):
        ours, theirs = get(server.url + path), get(reference + path)
        assert ours.status == theirs.status, path
        assert ours.status != 200 or (ours.body, ours.headers["content-type"]) == (theirs.body, "text/html"), path
    listing = get(f"{server.url}/simple/demo/", {"Accept": "application/json"})
    assert [entry["name"] for entry in json.loads(listing.body)] == ["index.html"]


@case()
def test_untidy_paths_and_absolute_links_are_served_as_by_nginx(context):
    server = Server(context)
    put(server.place / "repo/Packages", b"list")
    (server.place / "latest").symlink_to(server.place / "repo")
    reference = nginx(context, f"server {{ {{listen}} root {server.place}; }}")
    for path in ("/repo/./Packages", "//repo//Packages", "/./repo/Packages?a=//b", "/latest/Packages"):
        assert get(server.url + path).body == get(reference + path).body == b"list", path
    assert get(f"{server.url}//repo").headers["location"] == "/repo/"


@case()
def test_letter_case_and_normal_form_can_be_ignored(context):
    exact, lenient = Server(context, "exact"), Server(context, "lenient", path="/Share", ignore_case=True)
    for server in (exact, lenient):
        put(server.place / unicodedata.normalize("NFD", "Büro/Setup.EXE"), b"program")
        put(server.place / "twin", b"lower")
        put(server.place / "Twin", b"upper")
    path = quote("/BÜRO/setup.exe")
    assert get(exact.url + path).status == 404
    assert get(f"{lenient.url}/share{path}").body == b"program"
    assert [get(f"{lenient.url}/Share/{name}").body for name in ("twin", "Twin")] == [b"lower", b"upper"]
    assert get(f"{lenient.url}/share/other").status == 404


@case(seconds=60)
def test_a_reload_or_a_flush_ends_stale_content(context):
    file = context.directory / "www/file"
    versions = [sample(SIZE, salt) for salt in (b"one", b"two", b"three")]
    put(file, versions[0])
    host, at = front(context, nginx(context, f"server {{ {{listen}} root {file.parent}; }}"))
    client = Client(context, f"http://{at}")
    shared(client, "/file", versions[0])
    put(file, versions[1])
    same(client.fetch("/file", {"Cache-Control": "no-cache"}), versions[1], "after a reload")
    shared(client, "/file", versions[1])
    put(file, versions[2])
    host.ask("flush")
    same(client.fetch("/file"), versions[2], "after a flush")


@case(seconds=60)
def test_two_servers_behind_one_name_fill_the_cache(context):
    data, servers = sample(SIZE), [Server(context, "one"), Server(context, "two")]
    for server in servers:
        server.ask("key one passphrase for both")
        server.put("file", data)
    members = "".join(f"server {server.url.removeprefix('http://')};" for server in servers)
    location = "location / { proxy_pass http://both; proxy_http_version 1.1; proxy_buffering off; }"
    client = Client(context, nginx(context, f"upstream both {{ {members} }} server {{ {{listen}} {location} }}"))
    shared(client, "/file", data)
    wait.until("the blocks are cached", lambda: client.ask("status")["cache"]["bytes"] >= SIZE)
    for _ in servers:
        before = client.figures()["from_cache"]
        same(client.fetch("/file"), data, "from the cache")
        assert client.figures()["from_cache"] - before == SIZE


@case()
def test_webdav_and_cookies_work_under_a_path(context):
    root = context.directory / "www"
    put(root / "one", b"1")
    login = "location = /login { add_header Set-Cookie 's=ok; Path=/inner'; return 302 /inner/page; }"
    _, at = front(context, nginx(context, f"server {{ {{listen}} root {root}; dav_methods MOVE; {login} }}"), "/app")
    with contextlib.closing(Connection(at)) as connection:
        assert connection.exchange("MOVE", "/app/one", headers={"Destination": "/elsewhere"}).status == 502
        assert connection.exchange("MOVE", "/app/one", headers={"Destination": f"http://{at}/app/two"}).status == 204
    assert os.listdir(root) == ["two"]
    headers = get(f"http://{at}/app/login").headers
    assert (headers["location"], headers["set-cookie"]) == ("/app/inner/page", "s=ok; Path=/app/inner")


def head_of(stream):
    return b"".join(iter(stream.readline, b"\r\n")).lower()


@case()
def test_a_websocket_passes_the_proxy_and_the_content_server(context):
    listener = context.cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
    listener.settimeout(10)
    _, at = front(context, f"http://127.0.0.1:{listener.getsockname()[1]}", "/app")
    host, port = Client(context, f"http://{at}").at.split(":")
    upgrade = b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    with socket.create_connection((host, int(port)), 10) as client, client.makefile("rb") as from_server:
        client.sendall(b"GET /app/socket HTTP/1.1\r\nHost: a\r\n" + upgrade)
        with listener.accept()[0] as server, server.makefile("rb") as from_client:
            request = head_of(from_client)
            assert request.startswith(b"get /socket ") and b"upgrade: websocket" in request
            server.sendall(b"HTTP/1.1 101 Switching Protocols\r\n" + upgrade + b"first")
            assert head_of(from_server).startswith(b"http/1.1 101")
            client.sendall(b"reply")
            assert (from_server.read(5), from_client.read(5)) == (b"first", b"reply")


class Slow(Service):
    def answer(self, call):
        if call.path == "/late":
            self.stopped.wait(30)
        call.respond(200, b"ab", delivery=Delivery(stall=1, until=threading.Event()))


@case()
def test_the_response_timeout_is_a_setting(context):
    _, at = front(context, context.cleanup.enter_context(Slow()).url, answer_seconds=1)
    late = get(f"http://{at}/late", seconds=20)
    assert late.status == 504 and b"response_timeout" in late.body
    assert get(f"http://{at}/pause", seconds=20).dropped


class Echo(Service):
    def answer(self, call):
        call.respond(200, call.path.encode())


def with_upstream(context, url):
    host = Host(context.directory / "client", upstream={"url": url, "direct": ["hq.invalid", "10.0.0.0/8"]})
    context.cleanup.callback(host.stop)
    return host


@case()
def test_requests_go_through_the_upstream_proxy(context):
    upstream = context.cleanup.enter_context(Echo())
    client = with_upstream(context, upstream.url)
    assert client.get("http://files.invalid/a?b")[2] == b"http://files.invalid/a?b"
    assert client.get("http://www.hq.invalid/")[0] == 502
    assert client.get(f"http://localhost:{upstream.port}/")[0] != 200
    assert len(upstream.requests) == 1


@case()
def test_https_is_tunnelled_through_the_upstream_proxy(context):
    listener = context.cleanup.enter_context(socket.create_server(("127.0.0.1", 0)))
    listener.settimeout(10)
    host, port = with_upstream(context, f"http://127.0.0.1:{listener.getsockname()[1]}").proxy.split(":")
    with socket.create_connection((host, int(port)), 10) as client, client.makefile("rb") as from_proxy:
        client.sendall(b"CONNECT files.invalid:443 HTTP/1.1\r\nHost: files.invalid:443\r\n\r\n")
        with listener.accept()[0] as upstream, upstream.makefile("rb") as from_client:
            assert head_of(from_client).startswith(b"connect files.invalid:443 ")
            upstream.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            assert head_of(from_proxy).startswith(b"http/1.1 200")
            client.sendall(b"hello")
            assert from_client.read(5) == b"hello"


#: The two functions of a browser's PAC environment that the file uses.
PAC_FUNCTIONS = """
const dnsDomainIs = (host, domain) => host.endsWith(domain);
const isInNet = (host, net, mask) => host.split(".").map((part, n) => part & mask.split(".")[n]).join(".") == net;
"""


@case()
def test_the_pac_file_sends_only_http_through_the_cache(context):
    client = with_upstream(context, "http://gateway:3128")
    routes = {
        "http://files.example/": f"PROXY {client.proxy}; PROXY gateway:3128",
        "http://hq.invalid/": f"PROXY {client.proxy}; DIRECT",
        "https://files.example/": "PROXY gateway:3128",
        "https://www.hq.invalid/": "DIRECT",
        "https://10.1.2.3/": "DIRECT",
        "http://127.0.0.1/": "DIRECT",
    }
    script = get(f"http://{client.proxy}/proxy.pac").body.decode() + PAC_FUNCTIONS
    script += f"for (const url of {json.dumps(list(routes))}) console.log(FindProxyForURL(url, new URL(url).hostname));"
    done = subprocess.run(["node"], input=script, capture_output=True, text=True, timeout=20, check=True)
    assert done.stdout.splitlines() == list(routes.values())


@case(seconds=60)
def test_a_client_offers_its_cache_to_an_empty_hosted_cache(context):
    server, data = Server(context), sample(SIZE)
    server.put("file", data)
    client = Client(context, server.url)
    shared(client, "/file", data)
    wait.until("the blocks are cached", lambda: client.ask("status")["cache"]["bytes"] >= SIZE)
    cache = Cache(context)
    client.stop()
    client.settings |= {"mode": "hosted", "server": [{"address": cache.at}]}
    client.start()
    same(client.fetch("/file"), data, "from the client's own cache")
    assert client.figures()["from_server"] == 0
    wait.until("the hosted cache has the file", lambda: cache.ask("status")["cache"]["bytes"] >= SIZE)


@case()
def test_a_hosted_cache_pulls_version_2_without_block_lists(context):
    data, cache = sample(SIZE), Cache(context)
    info = describe(data, b"secret", 2)
    with Peer() as peer:
        peer.hold(info, data)
        cache.take(peer, info)
        assert listed(peer) == []
