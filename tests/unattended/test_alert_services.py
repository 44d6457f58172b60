"""Alerts to a mock of Microsoft 365, and to a chat service that limits its rate."""

import base64
import http.server
import json
import socketserver
import ssl
import subprocess
import threading
from urllib.parse import parse_qsl

from harness.runner import case
from snapshots.site import Site

SECRET, MAILBOX = "a~b+c=d&e", "alerts@contoso.test"
GRANT = {
    "grant_type": "client_credentials",
    "client_id": "app",
    "client_secret": SECRET,
    "scope": "https://outlook.office365.com/.default",
}


def serve(context, handler, tls=None):
    server = context.cleanup.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler))
    server.daemon_threads = True
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    context.cleanup.callback(server.shutdown)
    return f"127.0.0.1:{server.server_address[1]}"


class Microsoft:
    """The token endpoint and the SMTP server, as Microsoft describes them for the client credentials grant."""

    def __init__(self, context):
        request = (
            "req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=m -addext subjectAltName=IP:127.0.0.1"
        )
        subprocess.run(["openssl", *request.split()], cwd=context.directory, check=True, capture_output=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(context.directory / "cert", context.directory / "key")
        self.valid, self.mails, mock = set(), [], self

        class Tokens(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
                token = f"{len(mock.mails)}.{'t' * 1800}"
                reply = {"error": "invalid_client", "error_description": "AADSTS7000215: Invalid client secret"}
                if form == GRANT:
                    mock.valid.add(token)
                    reply = {"token_type": "Bearer", "expires_in": 3599, "access_token": token}
                body = json.dumps(reply).encode()
                self.send_response_only(200 if form == GRANT else 401)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        class Smtp(socketserver.BaseRequestHandler):
            def handle(self):
                self.request.sendall(b"220 ready\r\n")
                if not isinstance(self.request, ssl.SSLSocket):
                    assert self.request.recv(999).startswith(b"EHLO")
                    self.request.sendall(b"250-hello\r\n250 STARTTLS\r\n")
                    assert self.request.recv(999) == b"STARTTLS\r\n"
                    # The second line stands for text that an attacker adds before the encryption starts.
                    self.request.sendall(b"220 2.0.0 ready\r\n554 injected\r\n")
                    self.request = tls.wrap_socket(self.request, server_side=True)
                mock.session(self.request)

        self.token_url = f"https://{serve(context, Tokens, tls)}/contoso.test/oauth2/v2.0/token"
        self.starttls, self.always = serve(context, Smtp), serve(context, Smtp, tls)

    def session(self, connection):
        lines, is_signed_in = connection.makefile("rb"), False
        for line in lines:
            reply = b"250 ok" if is_signed_in else b"530 5.7.57 Client not authenticated"
            if line.startswith(b"EHLO"):
                reply = b"250-hello\r\n250 AUTH LOGIN XOAUTH2"
            elif line.startswith(b"AUTH XOAUTH2 "):
                logins = {f"user={MAILBOX}\1auth=Bearer {token}\1\1".encode() for token in self.valid}
                is_signed_in = base64.b64decode(line.split()[2]) in logins
                reply = (
                    b"235 2.7.0 Authentication successful" if is_signed_in else b"535 5.7.3 Authentication unsuccessful"
                )
            elif line.startswith(b"DATA") and is_signed_in:
                connection.sendall(b"354 continue\r\n")
                self.mails.append(b"".join(iter(lines.readline, b".\r\n")))
            connection.sendall(reply + b"\r\n")


@case(seconds=120)
def test_mail_signs_in_with_oauth_also_after_its_token_expires(context):
    site, microsoft = Site(context, "ext4"), Microsoft(context)
    mail = (
        "--type=mail",
        f"--server={microsoft.starttls}",
        f"--from={MAILBOX}",
        "--to=it@contoso.test",
        "--codes=none",
    )
    oauth = (f"--user={MAILBOX}", f"--oauth-tenant={microsoft.token_url}", "--oauth-client-id=app", "--password-file=-")
    assert (
        "TLS"
        in site.refused("alert", "create", "m365", *mail, *oauth[:3], "--tls=never", f"--password-file={__file__}").text
    )
    site.run("alert", "create", "m365", *mail, *oauth, stdin="wrong")

    def failure():
        return site.refused("alert", "test", "m365").text

    assert "not signed by a trusted CA" in failure()
    site.run("outgoing", "set", "--ca-file", context.directory / "cert")
    assert "AADSTS7000215" in failure()
    site.run("alert", "set", "m365", "--password-file=-", stdin=SECRET)
    site.run("alert", "test", "m365")
    microsoft.valid.clear()
    site.run("alert", "set", "m365", f"--server={microsoft.always}", "--tls=always")
    site.run("alert", "test", "m365")
    assert [b"Test of alert" in text for text in microsoft.mails] == [True, True]
    assert "new password" in site.refused("alert", "set", "m365", "--oauth-tenant=").text
    site.run("alert", "set", "m365", "--user=other@contoso.test", "--password-file=-", stdin=SECRET)
    assert "5.7.3" in failure()
    assert SECRET not in str([site.run("alert", "list"), site.run("settings", "show"), site.server.log.read_text()])


@case(seconds=120)
def test_the_reply_to_too_many_requests_is_shown_without_the_secret(context):
    class Chat(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response_only(429)
            self.send_header("Retry-After", "600")
            self.end_headers()
            self.wfile.write(f"rate_limited for {self.path}".encode())

    site = Site(context, "ext4")
    site.run("alert", "create", "chat", "--type=slack", f"--url=http://{serve(context, Chat)}/hook/hush-hush")
    failure = site.refused("alert", "test", "chat").text
    assert "429 Too Many Requests: rate_limited" in failure and "hush" not in failure
