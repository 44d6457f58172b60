"""An HTTP/1.1 connection after a request that is refused before its body is read."""

import contextlib
import http.client
import json
import ssl

import pytest

from branch.serving import inside
from console.site import SAN, site


def test_a_refused_request_leaves_its_connection_usable(context):
    with site(context) as there:
        token = json.loads(there.here("--output", "json", "token", "add", "test", "--role", "operator"))["token"]
        connection = http.client.HTTPSConnection(SAN, 7260, timeout=30, context=ssl._create_unverified_context())
        connection.auto_open = False
        inside(there.desk.namespace, connection.connect)

        def status(method, path, body=None):
            connection.request(method, f"/api/v1{path}", body, {"Authorization": f"Bearer {token}"})
            response = connection.getresponse()
            response.read()
            return response.status

        with contextlib.closing(connection):
            export = "/cluster/machines/vm1/export"
            # A list is sent with chunked encoding.
            for body in (*[b" " * 5000] * 20, b" " * 60_000, b" " * (8 << 20), [b" " * 5000] * 10):
                assert status("POST", export, body) == 403
                assert status("GET", "/status") == 200
            with pytest.raises((ssl.SSLError, ConnectionError)):
                status("POST", export, [b" " * (1 << 20)] * 200)
