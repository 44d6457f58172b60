"""Documentation of the connection options that all modules share."""


class ModuleDocFragment:
    DOCUMENTATION = """
author: The Sanctum authors
options:
  api_url:
    description: Address of the API, such as C(https://10.0.1.100:7260). Without it, the module uses the local socket.
    type: str
  api_token:
    description: Token from C(sanctum token create). Required with I(api_url).
    type: str
  api_fingerprints:
    description:
      - Accept only these public keys, as C(sanctum host show) prints them. For a site's address, list all nodes.
      - Needs the Python package C(cryptography).
    type: list
    elements: str
  api_ca_path:
    description: PEM file with the CA of the server's certificate. By default, the system's CAs are trusted.
    type: path
  api_socket:
    description: Local socket. The default is C(/run/sanctum/ROLE/api.sock).
    type: path
  site_host:
    description:
      - Send the request through a node to this host of its site, like C(sanctum --on).
      - Ignored for objects of the whole site, such as VMs and pools.
    type: str
  timeout:
    description: Seconds to wait for a response, or for a task or VM that makes no progress.
    type: int
    default: 300
notes:
  - Supports check mode and diff mode.
"""
