"""Install pretalx from its package, and let it send mail and export schedules for two events on tenantfair.

It also tries django-celery-beat. The environment stays in .cache/pretalx; the database and all files go.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

import psycopg

from example_project.devserver.postgres import PrivateServer

HERE = Path(__file__).parent
ROOT = HERE.parents[3]
VENV = ROOT / ".cache/pretalx"
PYTHON = VENV / "bin/python"


def install():
    if sys.version_info < (3, 12):
        sys.exit("pretalx needs Python 3.12 or newer.")
    if not PYTHON.exists():
        subprocess.run([sys.executable, "-m", "venv", "--clear", VENV], check=True)
    packages = ["--requirement", HERE / "requirements.txt", "--editable", f"{ROOT}[celery]"]
    subprocess.run([PYTHON, "-m", "pip", "install", "-qq", *packages], check=True)


def main():
    install()
    with PrivateServer() as server, tempfile.TemporaryDirectory() as folder:
        with psycopg.connect(server.dsn, autocommit=True) as connection:
            connection.execute("CREATE DATABASE pretalx")
        configuration = Path(folder, "pretalx.cfg")
        configuration.write_text(
            f"[filesystem]\nbase = {folder}\n"
            "[database]\nbackend = postgresql\nname = pretalx\nuser = postgres\n"
            f"host = {server.socket_dir}\nport = {server.port}\n"
        )
        # Nothing is inherited, so no variable can name another server.
        environment = {
            "DJANGO_SETTINGS_MODULE": f"{__package__}.settings",
            "PRETALX_CONFIG_FILE": str(configuration),
            "PRETALX_NO_INITIAL_LOG": "1",
            "PYTHONPATH": str(ROOT),
        }
        command = [PYTHON, "-m", f"{__package__}.trial"]
        return subprocess.run(command, cwd=folder, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
