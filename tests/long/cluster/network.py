"""Hosts in network namespaces, joined by a bridge in the database server's namespace.

No interface is in the machine's own namespace and none has a default route, so no packet can leave.
"""

from __future__ import annotations

import secrets
import shutil
import subprocess
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

import pytest

# Reserved for documentation (RFC 5737).
SUBNET = "192.0.2.0/24"
_BRIDGE = "bridge0"
# Without an address of its own, a bridge takes that of a port, and changes it when that port leaves.
_BRIDGE_MAC = "02:00:00:00:00:01"


@dataclass(frozen=True)
class Host:
    namespace: str
    number: int

    @property
    def address(self):
        return f"192.0.2.{self.number}"

    @property
    def port(self):
        """The name of its link's other end, at the bridge."""
        return f"port{self.number}"

    @property
    def launcher(self):
        """The prefix that runs a command on this host, under the same process id."""
        return ["ip", "netns", "exec", self.namespace]

    def ip(self, arguments):
        _ip(f"-netns {self.namespace} {arguments}")


@dataclass(frozen=True)
class Network:
    server: Host
    hosts: list[Host]

    def cut_off(self, host):
        """Drop the host's packets silently: its link stays up, and no connection is reset."""
        self.server.ip(f"link set {host.port} nomaster")

    def connect(self, host):
        self.server.ip(f"link set {host.port} master {_BRIDGE} up")


@contextmanager
def private_network(hosts):
    """Yield a network with a server and `hosts` hosts; skip the test if namespaces cannot be made."""
    if shutil.which("ip") is None:
        pytest.skip("ip is not installed (Debian: iproute2)")
    prefix = f"tenantfair-{secrets.token_hex(4)}"
    server, *others = (Host(f"{prefix}-{number}", number) for number in range(1, hosts + 2))
    network = Network(server, others)
    with ExitStack() as cleanup:
        for host in (server, *others):
            try:
                _ip(f"netns add {host.namespace}")
            except PermissionError as error:
                pytest.skip(f"network namespaces need CAP_SYS_ADMIN and CAP_NET_ADMIN: {error}")
            cleanup.callback(_ip, f"netns delete {host.namespace}")
        server.ip(f"link add {_BRIDGE} address {_BRIDGE_MAC} up type bridge")
        server.ip(f"address add {server.address}/24 dev {_BRIDGE}")
        for host in others:
            server.ip(f"link add {host.port} type veth peer name eth0 netns {host.namespace}")
            host.ip(f"address add {host.address}/24 dev eth0")
            host.ip("link set eth0 up")
            network.connect(host)
        yield network


def _ip(arguments):
    done = subprocess.run(["ip", *arguments.split()], check=False, capture_output=True, text=True)
    if done.returncode:
        denied = "Permission denied" in done.stderr or "Operation not permitted" in done.stderr
        raise (PermissionError if denied else OSError)(f"ip {arguments}: {done.stderr.strip()}")
