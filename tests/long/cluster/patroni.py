"""A Patroni cluster of three nodes with one etcd, on 127.0.0.1 and in a temporary folder."""

from __future__ import annotations

import json
import os
import pwd
import shutil
import signal
import socket
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest
import yaml

from example_project.devserver.postgres import DEFAULT_OPTIONS
from tests.long.processes.stage import is_running, until
from tests.support.docs_pages import DOCS, blocks

LOOPBACK = "127.0.0.1"
_NODES = 3
# A fail-over begins when the leader's key expires. Patroni 3.1 and later raise this ttl to 20 seconds.
_TIMING = {"ttl": 13, "loop_wait": 1, "retry_timeout": 5}


def documented_settings():
    """Return the cluster settings that the how-to recommends."""
    (block,) = (block for block in blocks(DOCS / "running/postgresql.md") if block.language == "yaml")
    return yaml.safe_load(block.text)


@dataclass
class Node:
    name: str
    port: int
    data: Path
    patroni: subprocess.Popen

    def ask(self, sql, database="postgres"):
        """Return the first value that `sql` selects, or None while the node takes no connection."""
        url = f"postgresql://postgres@{LOOPBACK}:{self.port}/{database}?connect_timeout=5"
        with suppress(psycopg.OperationalError), psycopg.connect(url) as connection:
            return connection.execute(sql).fetchone()[0]
        return None

    def kill(self):
        """SIGKILL Patroni and its postmaster, and wait until both are gone."""
        self.patroni.kill()
        self.patroni.wait()
        pid_file = self.data / "postmaster.pid"
        lines = pid_file.read_text().splitlines() if pid_file.exists() else []
        pid_file.unlink(missing_ok=True)
        if not lines or not is_running(postmaster := int(lines[0])):
            return
        os.kill(postmaster, signal.SIGKILL)
        until(lambda: not is_running(postmaster), f"the postmaster of {self.name} ends")
        # A killed postmaster leaves its System V segment behind.
        for segment in "".join(lines[6:7]).split()[1:]:
            subprocess.run(["ipcrm", "--shmem-id", segment], check=False)


class Cluster:
    """A context manager. It skips the test if a program is missing."""

    def __init__(self, settings):
        self._settings = settings
        self._bin_dir = _require_programs()
        self._account = pwd.getpwnam("nobody") if os.geteuid() == 0 else None
        self._cleanup = ExitStack()
        self.nodes = []

    def __enter__(self):
        with self._cleanup:
            # Not pytest's folder, which only its owner may enter.
            self._folder = Path(tempfile.mkdtemp(prefix="tenantfair-patroni-", dir="/tmp"))
            self._cleanup.callback(shutil.rmtree, self._folder, ignore_errors=True)
            self._cleanup.callback(self._print_logs)
            if self._account:
                os.chown(self._folder, self._account.pw_uid, self._account.pw_gid)
            client, peer, *ports = _free_ports(2 + 2 * _NODES)
            self._start_etcd(client, peer)
            for number in range(_NODES):
                self._start_node(f"node{number}", client, *ports[2 * number : 2 * number + 2])
            until(self._is_replicating, "the leader has its standbys")
            self._cleanup = self._cleanup.pop_all()
        return self

    def __exit__(self, *_):
        self._cleanup.close()

    def url(self, database="postgres"):
        """Return a URL that names every node and leads to the one that takes writes."""
        hosts = ",".join(f"{LOOPBACK}:{node.port}" for node in self.nodes)
        return f"postgresql://postgres@{hosts}/{database}?target_session_attrs=read-write&connect_timeout=3"

    def leader(self):
        """Return the node that takes writes, or None."""
        return next((node for node in self.nodes if node.ask("SELECT NOT pg_is_in_recovery()")), None)

    def _is_replicating(self):
        assert all(node.patroni.poll() is None for node in self.nodes), "a Patroni has ended"
        if (leader := self.leader()) is None:
            return False
        streaming = leader.ask("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'")
        # Until Patroni has chosen a synchronous standby, strict mode names all and would promote none.
        return streaming == _NODES - 1 and leader.ask("SHOW synchronous_standby_names") not in (None, "*")

    def _start_etcd(self, client_port, peer_port):
        client, peer = (f"http://{LOOPBACK}:{port}" for port in (client_port, peer_port))
        etcd = self._start(
            "etcd",
            "etcd",
            "--name=etcd",
            f"--data-dir={self._folder / 'etcd'}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=etcd={peer}",
            "--unsafe-no-fsync",
        )
        self._cleanup.callback(etcd.wait)
        self._cleanup.callback(etcd.kill)
        until(lambda: "ready to serve client" in (self._folder / "etcd.log").read_text(), "etcd serves")

    def _start_node(self, name, etcd_port, port, api_port):
        address, api, data = f"{LOOPBACK}:{port}", f"{LOOPBACK}:{api_port}", self._folder / name
        configuration = {
            "scope": "tenantfair",
            "name": name,
            "etcd3": {"hosts": [f"{LOOPBACK}:{etcd_port}"]},
            "restapi": {"listen": api, "connect_address": api},
            # By default Patroni arms the machine's watchdog device.
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": self._settings | _TIMING,
                "initdb": ["no-sync", {"encoding": "UTF8"}, {"locale": "C"}],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": str(self._bin_dir),
                "data_dir": str(data),
                "pgpass": str(self._folder / f"{name}.pgpass"),
                "authentication": {role: {"username": "postgres"} for role in ("superuser", "replication")},
                "pg_hba": [f"host {database} all {LOOPBACK}/32 trust" for database in ("all", "replication")],
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "parameters": {
                    "fsync": DEFAULT_OPTIONS["fsync"],
                    "unix_socket_directories": "",
                    # In the data folder, so that a killed server leaves nothing in /dev/shm.
                    "dynamic_shared_memory_type": "mmap",
                },
            },
        }
        path = self._folder / f"{name}.yml"
        path.write_text(json.dumps(configuration))
        path.chmod(0o644)
        self.nodes.append(Node(name, port, data, self._start(name, "patroni", path)))
        self._cleanup.callback(self.nodes[-1].kill)

    def _start(self, name, *command):
        """Start a program that is stopped if this process dies. PostgreSQL refuses to run as root."""
        user = self._account
        switch = [f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"] if user else []
        with (self._folder / f"{name}.log").open("wb") as log:
            return subprocess.Popen(
                ["setpriv", *switch, "--pdeathsig=TERM", *command],
                cwd=self._folder,
                # Without the variables that would point etcd, Patroni or libpq at another address.
                env={"PATH": os.environ["PATH"], "HOME": str(self._folder)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def _print_logs(self):
        """Print the end of each log; pytest shows it if the test has failed."""
        for log in sorted(self._folder.glob("*.log")):
            print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-40:], sep="\n")


def _require_programs():
    """Return the folder of Debian's newest PostgreSQL, which its Patroni supports."""
    for program, package in (("patroni", "patroni"), ("etcd", "etcd-server"), ("setpriv", "util-linux")):
        if shutil.which(program) is None:
            pytest.skip(f"{program} is not installed (Debian: {package})")
    python = Path(shutil.which("patroni")).read_text().splitlines()[0].removeprefix("#!").split()
    if subprocess.run([*python, "-c", "import etcd"], check=False, capture_output=True).returncode:
        pytest.skip("Patroni's client for etcd is not installed (Debian: python3-etcd)")
    servers = sorted(Path("/usr/lib/postgresql").glob("[1-9][0-9]/bin/postgres"))
    if not servers:
        pytest.skip("there is no PostgreSQL in /usr/lib/postgresql (Debian: postgresql)")
    return servers[-1].parent


def _free_ports(count):
    with ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(count)]
        return [probe.getsockname()[1] for probe in probes]
