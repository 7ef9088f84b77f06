"""Sets an installed product up as the guide's project, `shop`, follows the guide, and runs its flows."""

import os
import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

import redis

from example_project.devserver.postgres import PrivateServer, find_binaries
from tests.long.celery.products import cost
from tests.support import celery_guide
from tests.support.docs_pages import ROOT
from tests.support.redis_server import private_redis

HERE = Path(__file__).parent
CACHE = ROOT / ".cache/products"


class Site:
    """A product in a temporary folder, with its own PostgreSQL and Redis."""

    def __init__(self, product, folder, server, redis_port):
        self.home, self.folder, self.server = CACHE / product, folder, server
        self.package = f"{__package__}.{product}"
        # Only PATH is inherited, so no variable can name another server.
        self.environment = {
            "PATH": f"{self.home / 'bin'}{os.pathsep}{os.environ['PATH']}",
            "HOME": str(folder),
            "LANG": "C.UTF-8",
            "PYTHONUNBUFFERED": "1",
            "DJANGO_SETTINGS_MODULE": "shop.settings",
            "PGHOST": str(server.socket_dir),
            "PGUSER": "postgres",
            "REDIS_PORT": str(redis_port),
        }
        # With the checkout on the path, tenantfair would not come from the installed package.
        (folder / "tests").symlink_to(ROOT / "tests")
        (folder / "shop").mkdir()
        self.add("manage.py", "from django.core import management\nmanagement.execute_from_command_line()")
        self.add("shop/__init__.py", f"from {__package__} import network\nnetwork.restrict()")
        for module in ("settings", "celery"):
            self.add(f"shop/{module}.py", f"from {self.package}.{module} import *")

    def add(self, path, text):
        with (self.folder / path).open("a") as file:
            print(text, file=file)

    def start(self, command, **options):
        print(f"{self.home.name}$ {command}", flush=True)
        return subprocess.Popen(shlex.split(command), cwd=self.folder, env=self.environment, **options)

    def run(self, command):
        process = self.start(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        output, _ = process.communicate()
        assert process.returncode == 0, output
        return output

    def create_tables(self):
        """Run the product's own migrations, which take minutes, or restore what they made the last time."""
        dump, database = self.home / "tables.dump", f"--dbname={self.server.dsn}"
        if dump.exists():
            subprocess.run([find_binaries() / "pg_restore", database, dump], check=True)
        else:
            self.run("python manage.py migrate")
            dump.write_bytes(subprocess.check_output([find_binaries() / "pg_dump", "--format=c", database]))

    def switch_and_use(self):
        self.add("shop/settings.py", celery_guide.snippet("Switch"))
        _, *steps, start_worker = celery_guide.commands()
        for step in steps:
            for warning in re.findall(r"\(tenantfair\.W.*", self.run(step)):
                print(warning)
                assert "W203" in warning, "the guide's settings must leave only what has no effect"
        log = self.home / "worker.log"
        with log.open("w") as file, self.start(start_worker, stdout=file, stderr=file) as worker:
            try:
                flows = self.start(f"python -m {__package__}.using {self.home.name}")
                assert flows.wait() == 0, f"see also {log}"
            finally:
                worker.terminate()
        assert worker.returncode == 0, f"see {log}"
        assert "Traceback" not in log.read_text(), f"see {log}"


def main(product, *flags):
    with PrivateServer() as server, private_redis() as port, tempfile.TemporaryDirectory() as folder:
        site = Site(product, Path(folder), server, port)
        site.create_tables()
        if product == "pretalx":  # its worker reads a manifest of static files when it starts
            site.run("python manage.py collectstatic --no-input")
        old_broker = redis.Redis("127.0.0.1", port, db=1)
        old_broker.flushall()
        if "--cost" in flags:
            cost.compare(site)
            return
        site.switch_and_use()
        assert not old_broker.keys(), "the old broker is still in use"
        refused = Path(folder, "refused.log")
        assert not refused.exists(), refused.read_text()


if __name__ == "__main__":
    main(*sys.argv[1:])
