"""Compares the guide's worker with Celery's prefork pool on one product. It needs an idle machine.

The CPU time is that of the whole machine, because a process that has ended tells nothing of its own.
"""

import subprocess
from statistics import median

import psutil

from tests.long.processes.stage import until
from tests.support import celery_guide

PROBE = """
@app.task(name="probe")
def probe():
    from django.contrib.contenttypes.models import ContentType

    with open("probes", "a") as file:
        file.write(str(ContentType.objects.exists())[0])
"""
TASKS = 60
TARGETS = {
    "memory (PSS), MiB": 1,
    "CPU seconds until the first task": 2,
    "CPU seconds to replace a process": 1,
}


def _cpu():
    times = psutil.cpu_times()
    return times.user + times.system


def _work(site, command):
    """Return the memory after all tasks, the CPU time until the first, and that for each later one."""
    (probes := site.folder / "probes").write_text("")
    site.run(
        f"python manage.py shell -c 'from shop.celery import probe; [probe.delay() for _ in range({TASKS})]'"
    )
    began, marks = _cpu(), []
    with site.start(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as worker:
        try:
            for wanted in (1, 10, TASKS):
                until(lambda wanted=wanted: probes.stat().st_size >= wanted, "the tasks run", 300)
                marks.append((_cpu(), probes.stat().st_size))
            root = psutil.Process(worker.pid)
            sizes = [each.info["memory_full_info"] for each in _family(root)]
        finally:
            worker.terminate()
    (first, _), (warm, done), (last, _) = marks
    return (
        sum(size.pss for size in sizes if size) / 2**20,
        first - began,
        (last - warm) / max(TASKS - done, 1),
    )


def _family(root):
    pids = {each.pid for each in (root, *root.children(recursive=True))}
    return [each for each in psutil.process_iter(["memory_full_info"]) if each.pid in pids]


def _measure(site, command, limit):
    rounds = [(*_work(site, command)[:2], _work(site, f"{command} {limit}=1")[2]) for _ in range(3)]
    return list(map(median, zip(*rounds, strict=True)))


def compare(site):
    site.add("shop/celery.py", PROBE)
    theirs = _measure(site, "celery --app=shop.celery worker --concurrency=4", "--max-tasks-per-child")
    site.add("shop/settings.py", celery_guide.snippet("Switch"))
    site.run("python manage.py migrate tenantfair")
    ours = _measure(site, f"{celery_guide.commands()[-1]} --concurrency=4", "--max-tasks")
    for (what, target), own, other in zip(TARGETS.items(), ours, theirs, strict=True):
        print(f"{what}: {own:.3g}, Celery {other:.3g}, ratio {own / other:.2f} (target: at most {target})")
