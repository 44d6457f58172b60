"""A mock cluster with its own keys, which sends single pool requests to a SAN."""

from __future__ import annotations

import base64
import contextlib
import datetime
import hashlib
import http.client
import itertools
import json
import os
import socket
import ssl
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from cluster.caller import HOST
from harness import ports, wait
from harness.model import MIB
from harness.sanctum import SanctumServer
from initiator.chap import Credentials
from initiator.login import Options
from initiator.session import Session
from wire.clusters import TAG
from wire.support import calm

_NUMBERS = itertools.count(1)
_PEM, _DER = serialization.Encoding.PEM, serialization.Encoding.DER


class Refused(Exception):
    """The SAN refused a request. The text is `CODE: MESSAGE`."""


def volume(size: int = 4 * MIB, source: Any = "blank", **fields: Any) -> dict[str, Any]:
    """A volume to create."""
    return {"id": os.urandom(16).hex(), "label": "web-disk0", "size": size, "source": source, **fields}


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


class PoolClient:
    """A cluster with one node. Call `grant` first."""

    def __init__(self, directory: Path, pool: str = "main") -> None:
        self.id, self.pool = os.urandom(16).hex(), pool
        self.initiator = f"iqn.2026-11.local.sanctum:cluster.{self.id}.node1"
        self.signer = ed25519.Ed25519PrivateKey.generate()
        self._authority, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
        self._root = self._certify(self._authority.public_key(), self.id)
        file = directory / f"{self.id}.pem"
        private = key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        file.write_bytes(private + self._certify(key.public_key(), "node1").public_bytes(_PEM))
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname, self._tls.verify_mode = False, ssl.CERT_NONE
        self._tls.load_cert_chain(file)

    def _certify(self, key: Any, subject: str) -> x509.Certificate:
        issuer, name = (x509.Name.from_rfc4514_string(f"CN={text}") for text in (self.id, subject))
        start, end = (datetime.datetime(year, 1, 1, tzinfo=datetime.UTC) for year in (1970, 9999))
        builder = x509.CertificateBuilder(issuer, name, key, x509.random_serial_number(), start, end)
        builder = builder.add_extension(x509.BasicConstraints(subject == self.id, None), critical=True)
        return builder.sign(self._authority, hashes.SHA256())

    def _post(self, path: str, body: Any, token: str = "") -> Any:
        name = HOST if token else f"{hashlib.sha256(self.id.encode()).hexdigest()[:32]}.sanctum.internal"
        with contextlib.closing(http.client.HTTPConnection(name)) as connection:
            with socket.create_connection((self.san.host, self._port), 70) as raw:
                connection.sock = self._tls.wrap_socket(raw, server_hostname=name)
            headers = {"x-sanctum-token": token, "x-sanctum-message": str(next(_NUMBERS))}
            connection.request("POST", f"/api/v1/machine/{path}", json.dumps(body), headers)
            response = connection.getresponse()
            answer = json.loads(response.read())
        if problem := (answer or {}).get("Err") if response.status == 200 else answer:
            raise Refused(f"{problem['code']}: {problem['what']} {problem.get('details', '')}")
        return answer

    def wait_for_san(self) -> None:
        def listens() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex((self.san.host, self._port)) == 0

        wait.until("the SAN listens for clusters", listens)

    def grant(self, san: SanctumServer, purpose: str = "pool") -> PoolClient:
        """Gets the pool with a new token. Later requests go to this SAN."""
        if not san.cli.run("host", "show").get("listen"):
            san.cli.run("host", "set", "--listen", f"{san.host}:{ports.free_port()}")
        self.san, self._port = san, int(san.cli.run("host", "show")["listen"][0].rpartition(":")[2])
        self.wait_for_san()
        token = san.cli.run("host", "token", "--for", purpose)["token"].split("-", 2)[2]
        secret = base64.urlsafe_b64encode(base64.urlsafe_b64decode(token + "==")[32:48]).decode().rstrip("=")
        key = serialization.load_der_public_key(base64.b64decode(self._post("hello", None, secret)["public_key"]))
        root, certificate = (_text(one.public_bytes(_DER)) for one in (self._root, self._certify(key, "san")))
        membership = {"cluster": self.id, "authority": root, "certificate": certificate}
        signer = _text(self.signer.public_key().public_bytes_raw())
        self._post(
            "pool", {"name": "mock", "membership": membership, "tag": TAG, "key": signer, "pool": self.pool}, secret
        )
        return self

    def call(self, verb: str, *, pool: str = "", cluster: str = "", route: str = "pool", **fields: Any) -> Any:
        request, pool, cluster = json.dumps({verb: fields} if fields else verb), pool or self.pool, cluster or self.id
        signature = self.signer.sign(f"sanctum pool call\n{cluster}\n{route}\n{pool}\n{request}".encode()).hex()
        return self._post(f"clusters/{cluster}/{route}", {"pool": pool, "request": request, "signature": signature})[
            "Ok"
        ]

    def create(self, new: dict[str, Any], group: str = "") -> dict[str, Any]:
        """Creates a volume, and returns its ID and how to reach it."""
        for _ in range(90):
            if done := self.call("create", group=group or new["id"], volumes=[new]).get("done"):
                return {"id": new["id"], **done[0]}
        raise AssertionError("the creation does not end")

    def ids(self) -> set[str]:
        return {one["id"] for one in self.call("status")["volumes"]}

    def own(self, disk: dict[str, Any], epoch: int = 1) -> None:
        """Lets the node write to a disk."""
        lun = disk["disk"]["identity"]
        signature = self.signer.sign(f"sanctum epoch {epoch} of {lun} {self.initiator}".encode()).hex()
        call = {"lun": lun, "epoch": epoch, "writers": [self.initiator]}
        self._post(f"clusters/{self.id}/advance", {"call": call, "signature": signature})

    def log_in(self, disk: dict[str, Any], **changes: Any) -> Session:
        granted = disk["disk"]
        account = Credentials(granted["chap_user"], base64.b64decode(granted["chap_secret"]).decode())
        options = {"initiator": self.initiator, "target": granted["target"], "credentials": account, **changes}
        session = Session(
            self.san.host, self.san.port, Options(isid=b"\x80" + next(_NUMBERS).to_bytes(5, "big"), **options)
        )
        session.lun = disk["lun"]
        calm(session)
        return session
