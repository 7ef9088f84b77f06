"""Runs the features' actors beside the workers, and gives them what they share."""

import math
import random
import threading
import time
import traceback
import uuid
from contextlib import contextmanager

from django.db import Error, connections

from tenantfair import policy, runs
from tenantfair.db import sqlstates
from tenantfair.exceptions import DatabasesUnavailable, RunBusy, TenantMoved
from tenantfair.models import Run
from tests.long.soak import features, record
from tests.long.soak.fleet import PATIENCE_SECONDS, Fleet
from tests.long.soak.history import History
from tests.long.soak.tenants import ALIASES

# The actors rest while more runs are unfinished, so that a slow machine gets a slower soak.
LONGEST_BACKLOG = 150


class Soak:
    def __init__(self, stage, servers, seed, seconds):
        self._ledger = stage.ledger
        self.servers = servers
        self.fleet = Fleet(stage)
        # Held while a server is down, and by an actor that needs both.
        self.outage = threading.Lock()
        self._seed = seed
        self._seconds = seconds
        self._ends_at = 0.0
        self._backlog = 0

    def run(self):
        policy.synchronize()
        for prepare in features.find("prepare").values():
            prepare(self)
        try:
            self.fleet.keep()
            self.fleet.serving("lone")
            self._act()
            self._settle()
            with self._reporting("the workers' stop"):
                self.fleet.stop()
        finally:
            self.fleet.close()
        for name, inspect in features.find("inspect").items():
            with self._reporting(name):
                inspect(self)

    def _act(self):
        def act(name, actor):
            with self._reporting(name):
                actor(self, random.Random(f"{self._seed} {name}"))
            connections.close_all()

        self._ends_at = time.monotonic() + self._seconds
        threads = [
            threading.Thread(target=act, args=item, name=item[0], daemon=True)
            for item in features.find("act_").items()
        ]
        for thread in threads:
            thread.start()
        self._keep_until({f"{one.name} ends": lambda one=one: not one.is_alive() for one in threads})

    def _settle(self):
        record.write("calm")
        connections.close_all()
        checks = features.find("is_settled")
        self._keep_until(
            {name: lambda check=check: self.persist(check, self) for name, check in checks.items()}
        )

    def _keep_until(self, conditions):
        """Keep the workers running until all conditions hold in one round, or the backlog stops shrinking."""
        least, progress_at = math.inf, time.monotonic()
        while unmet := [name for name, holds in conditions.items() if not holds()]:
            if time.monotonic() > max(self._ends_at, progress_at) + PATIENCE_SECONDS:
                record.write("error", actor="the driver", text=f"gave up waiting until: {', '.join(unmet)}")
                return
            self.fleet.keep()
            self.fleet.forget_ended()
            with self.trying():
                self._backlog = self.count_unfinished()
            if self._backlog < least:
                least, progress_at = self._backlog, time.monotonic()
            time.sleep(0.5)

    @contextmanager
    def _reporting(self, actor):
        try:
            yield
        except Exception:
            record.write("error", actor=actor, text=traceback.format_exc())

    def count_unfinished(self):
        unfinished = Run.objects.filter(finished_at=None, poisoned_at=None)
        return sum(unfinished.using(alias).count() for alias in ALIASES)

    def history(self):
        """Return what has been written so far."""
        return History(self._ledger.lines())

    def rounds(self, rng, choices, *, pause):
        """Yield the choices in random orders until the time is up, and each at least once.

        `pause` is the mean of the seconds before each.
        """
        is_first = True
        while True:
            for choice in rng.sample(list(choices), len(choices)):
                time.sleep(max(0, min(rng.uniform(0, 2 * pause), self._ends_at - time.monotonic())))
                while self._backlog > LONGEST_BACKLOG and time.monotonic() < self._ends_at:
                    time.sleep(0.1)
                if not is_first and time.monotonic() > self._ends_at:
                    return
                yield choice
            is_first = False

    @contextmanager
    def trying(self):
        """Leave the block at an error that a caller has to expect. What it wrote may have been committed."""
        try:
            yield
        except (DatabasesUnavailable, RunBusy, TenantMoved):
            connections.close_all()
        except Error as error:
            if not sqlstates.is_unavailable(error):
                raise
            connections.close_all()

    def persist(self, call, *args, **kwargs):
        """Repeat a call until it returns."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            with self.trying():
                return call(*args, **kwargs)
            time.sleep(0.2)
        return call(*args, **kwargs)

    def set(self, option, subject, value, call, *args, **kwargs):
        """Edit an option with `call`, for `History.values()`. Only one actor may edit it."""
        with record.during("set", option=option, subject=subject, value=value):
            self.persist(call, *args, **kwargs)

    def enqueue(self, task, tenant, *args, run_id=None, ends=None):
        """Enqueue a run once, and return whether that was acknowledged.

        `ends` is the state and the error's name, for a run that is not meant to complete.
        """
        if ends:  # first, because an enqueue that fails may have created the run
            run_id = run_id or uuid.uuid4()
            record.write("doomed", run=str(run_id), state=ends[0], error=ends[1])
        with self.trying():
            run = runs.enqueue(task, args=args, tenant_id=tenant, run_id=run_id)
            record.write("enqueued", run=str(run), tenant=tenant, task=task.name)
            return True
        return False

    def enqueue_many(self, new_runs):
        """Enqueue runs in one call, and return their ids if that was acknowledged."""
        with self.trying():
            ids = [str(run) for run in runs.enqueue_many(new_runs)]
            for run, new in zip(ids, new_runs, strict=True):
                record.write("enqueued", run=run, tenant=new.tenant_id, task=new.task.name)
            return ids
        return []
