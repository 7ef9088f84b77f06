"""The databases of one worker: which of them are ready, and when to stop claiming on all (decision 0045)."""

from __future__ import annotations

import math
import threading
import time
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Final

from django.db import Error, InterfaceError, OperationalError

from tenantfair import policy, schema
from tenantfair.conf.values import Share
from tenantfair.db import Database, sqlstates
from tenantfair.exceptions import ConfigurationError, DatabasesUnavailable
from tenantfair.models import Policy
from tenantfair.policy.aside import Lane
from tenantfair.policy.boot import settings_digest
from tenantfair.runs.attempts.isolating import suspect_orphans
from tenantfair.runs.attempts.outages import spare_leases
from tenantfair.utils.jitter import jittered
from tenantfair.worker.config import WorkerConfig, worker_log
from tenantfair.worker.connections.own import WorkerConnections
from tenantfair.worker.fleet import Fleet
from tenantfair.worker.renewals import Renewals
from tenantfair.worker.settings_sync import Limits
from tenantfair.worker.startup import preflight
from tenantfair.worker.system.reserve_board import ReserveBoard, ReserveState
from tenantfair.worker.system.signals import StopRequests
from tenantfair.worker.thread_pool import ThreadPool, ThreadShare
from tenantfair.worker.waiting import Wakeup, backoff, is_logged

# A worker that ends by itself waits this long for one of several databases that it cannot use.
_AWAY_SECONDS: Final = 10.0
_LONGEST_BACKOFF: Final = 10.0
# A start that waits for a lock times out, logs that and tries again. The deadline leaves room for the wait.
_BOOT_OPTIONS: Final = "-c lock_timeout=5s"
_BOOT_DEADLINE_FACTOR: Final = 4


class DatabaseState:
    """What a worker knows about one database from its start on, before and after the services run."""

    def __init__(self, config: WorkerConfig, pool: ThreadPool) -> None:
        self.config = config
        self.connections = WorkerConnections(
            config.using, config.worker_id, is_one_of_several=config.has_several
        )
        self.dispatcher_wakeup = Wakeup()
        self.maintenance_wakeup = Wakeup()
        # Where claims have met a paused task. The dispatcher adds, and the maintenance thread takes.
        self.paused_lanes: set[Lane] = set()
        self.threads = ThreadShare(pool, self.dispatcher_wakeup)
        self._follow(config.settings.share)
        # Whether this is a lender, and one of its queues has a rate.
        self.shares_rate = False
        self.fleet = Fleet(config)
        self.renewals = Renewals()
        self.limits = Limits(config)
        # The length of the domain's leases, which other workers' settings may decide.
        self.lease_seconds = config.settings.lease_seconds
        # The migrations that were applied when the schema was last verified.
        self._migrations: set[str] | None = None
        # What `watch()` last read, if there is nothing to do while that stays the same.
        self._unchanged: tuple[object, ...] | None = None
        # Whether the boot has waited for the database, and until when it has spared other workers' leases.
        self.has_met_outage = False
        self._spared_until = -math.inf
        # Whether the boot has succeeded, and whether the services have been started since.
        self.is_ready = self.is_served = False
        # Why the database does not fit the settings or the code. Nothing is claimed while it is set.
        self.misfit: BaseException | None = None
        self.healthy_at = time.monotonic()
        # For `until_idle`: when the current poll began, when the last one that found nothing began, and
        # whether maintenance is under way.
        self.polling_since = self.idle_at = -math.inf
        self.is_maintaining = config.until_idle

    @property
    def is_away(self) -> bool:
        """Whether this is one of several databases, and does not fit or has been unhealthy for a while."""
        return self.config.has_several and (
            self.misfit is not None or time.monotonic() - self.healthy_at > _AWAY_SECONDS
        )

    @property
    def is_busy(self) -> bool:
        """Whether a worker that ends when idle has to wait for this database."""
        has_work = self.is_maintaining or self.threads.has_work or time.monotonic() < self._spared_until
        return self.is_served and has_work and not self.is_away

    def prepare(self, *, is_start: bool = False) -> None:
        """Verify the schema and synchronize the policy, on a new connection whose lock waits are bounded."""
        config = self.config
        with (
            self.connections.own(server_options=_BOOT_OPTIONS),
            self.connections.deadline("schema check", factor=_BOOT_DEADLINE_FACTOR),
        ):
            self._verify_schema()
            self.limits.write(may_go_back=is_start and not self.has_met_outage)
            self._read_policy()
            self._read_rates()
            if is_start:
                preflight.check_rights(config)
                check_maintenance_rights(config)
                preflight.check_server(config)
                self.note_renewal()
                # An outage ages the leases of live workers too.
                if config.supervisor_pid and config.pool == "threads" and not self.has_met_outage:
                    suspect_orphans(self.connections.database)
                seconds = spare_leases(self.connections.database, after_outage=self.has_met_outage)
                self._spared_until = time.monotonic() + seconds

    def note_renewal(self) -> float:
        """Note that the worker's leases are renewed, and return the length of the domain's leases."""
        now, seconds = self.connections.database.one("lease_clock")
        seconds = seconds or self.lease_seconds  # the policy's row may be missing
        self.renewals.note(datetime.fromtimestamp(now, UTC), seconds)
        return float(seconds)

    def watch(self) -> None:
        """Notice migrations and other workers' settings. Raises what `prepare()` does if they do not fit."""
        unchanged, self._unchanged = self._unchanged, None
        # Without recorded migrations, their table may be missing.
        values = self.connections.database.one("watched_values") if self._migrations else None
        if values is None or values != unchanged:
            if schema.applied_migrations(self.config.using) != self._migrations:
                self._verify_schema()
            self.limits.watch()
            self._read_policy()
        if values is not None and values[0] == settings_digest(self.config.settings):
            self._unchanged = values
        self._read_rates()

    def _read_policy(self) -> None:
        in_force = policy.get_default(using=self.config.using)
        self.lease_seconds = in_force.lease_seconds
        self._follow(in_force.share)

    def _follow(self, share: Share) -> None:
        config = self.config
        self.threads.kept = config.reserve_under(share)
        self.threads.board = config.board if config.part == "lender" and share == "slots" else None

    def _read_rates(self) -> None:
        if self.config.part != "lender":
            return
        limits = Policy.objects.using(self.config.using).values_list("queue_limits", flat=True).first() or {}
        self.shares_rate = any("rate" in limits.get(name, ()) for name in self.config.queues or limits)

    def _verify_schema(self) -> None:
        # Read first, so that a migration that commits meanwhile is noticed the next time.
        migrations = schema.applied_migrations(self.config.using)
        schema.verify_for_worker(self.config.using)
        self._migrations = migrations


class Databases:
    """Boots the worker's databases, and decides when it stops claiming. Any thread may call it.

    It wakes the main thread, which waits on `requests`, after each change that the thread has to act on.
    """

    def __init__(self, config: WorkerConfig, requests: StopRequests) -> None:
        shares_slots = config.has_several and config.settings.share == "slots"
        self.pool = ThreadPool(config.concurrency, config.max_tasks, shares_slots=shares_slots)
        self.states = {
            alias: DatabaseState(replace(config, using=alias), self.pool) for alias in config.aliases
        }
        self.requests = requests
        self.log = worker_log(config.worker_id)
        self.is_stopped = False
        # Whether a service's thread has died, so that the worker must exit.
        self.has_failed = False
        # Set once no database fits the settings or the code.
        self.fatal: BaseException | None = None
        # Set when the worker has ended for lack of work, without having served every database.
        self.incomplete: BaseException | None = None
        # Since when the process is meant to end, whatever its tasks do.
        self.retiring_since: float | None = None
        # Whether a task is stuck or was interrupted. The process is replaced after its other tasks.
        self.is_damaged = False
        self._config = config
        self._boots_abandoned = threading.Event()
        self._idle_lock = threading.Lock()
        self._maintained_at = -math.inf
        if config.board and config.part == "reserve":
            self.pool.last_stored = time.monotonic()  # its predecessor's runs may have been given back
            self.pool.on_change = partial(self._tell_lenders, config.board)

    def _tell_lenders(self, board: ReserveBoard) -> None:
        is_idle = all(state.threads.is_idle or state.is_away for state in self.states.values())
        if is_stopped := self.is_stopped:
            self.pool.on_change = lambda: None  # the board now belongs to its successor
        board.write(ReserveState(is_idle and not is_stopped, self.pool.last_stored))

    def boot(self) -> None:
        """Prepare each database in a thread, so that neither signals nor other databases wait for it."""
        for state in self.states.values():
            state.healthy_at = time.monotonic()
            threading.Thread(target=self._boot, args=[state], name="tenantfair-boot", daemon=True).start()

    def abandon_boots(self) -> None:
        """Stop retrying. It does not wait for the threads, which may be connecting or waiting for a lock."""
        self._boots_abandoned.set()

    def _boot(self, state: DatabaseState) -> None:
        """Prepare one database. One of several that does not fit is tried again until it does."""
        longest_pause = min(self._config.interval, _LONGEST_BACKOFF)
        with state.config.naming_database():
            while not (state.is_ready or self._boots_abandoned.is_set()):
                try:
                    is_ready = self._prepare_when_reachable(state, longest_pause)
                except BaseException as error:  # the main thread raises it again
                    if self._config.has_several and str(error) != str(state.misfit):
                        self.log.critical("domain_unfit", "Nothing is claimed: %s", error)
                    state.misfit = error
                    self.requests.poke()
                    if not self._config.has_several:
                        return
                    self._boots_abandoned.wait(jittered(longest_pause))
                else:
                    # In this order, or the new dispatcher could see the error of an earlier attempt.
                    state.misfit = None
                    state.is_ready = is_ready
                    self.requests.poke()

    def _prepare_when_reachable(self, state: DatabaseState, longest_pause: float) -> bool:
        """Retry while the database is unavailable. Return False if the boot is abandoned first."""
        failures = 0
        while not self._boots_abandoned.is_set():
            try:
                state.connections.probe()
                state.prepare(is_start=True)
                return True
            except Error as error:
                if not (
                    isinstance(error, OperationalError | InterfaceError) or sqlstates.is_unavailable(error)
                ):
                    raise
                state.has_met_outage |= sqlstates.sqlstate(error) != sqlstates.LOCK_NOT_AVAILABLE
                failures += 1
                if is_logged(failures):
                    self._log_boot_failure(error)
                self._boots_abandoned.wait(backoff(failures, longest=longest_pause))
        return False

    def _log_boot_failure(self, error: Error) -> None:
        reason, code = str(error).strip(), sqlstates.sqlstate(error)
        if code == sqlstates.LOCK_NOT_AVAILABLE:
            self.log.warning("boot_locked", "The start waits for another session's lock: %s", reason)
        elif code in (sqlstates.READ_ONLY, sqlstates.DISK_FULL):
            self.log.error("database_unwritable", "The database cannot take writes: %s", reason)
        else:
            self.log.warning("database_away", "The database cannot be reached: %s", reason)

    @property
    def is_busy(self) -> bool:
        """Whether a worker that ends when idle has to wait for a task or a database."""
        return self.pool.is_busy or any(state.is_busy for state in self.states.values())

    @property
    def tasks_ended_long_ago(self) -> bool:
        """Whether no task has run for as long as the worker waits for a database that is away."""
        return not self.pool.is_busy and time.monotonic() - self.pool.last_end > _AWAY_SECONDS

    def stop_claiming(self) -> None:
        """Claim no more on any database. What a claim in flight is granted is given back."""
        self.is_stopped = True
        self.abandon_boots()
        for state in self.states.values():
            state.dispatcher_wakeup.stop()
        self.requests.poke()

    def retire(self) -> None:
        """Claim no more, because the process has to end."""
        self.retiring_since = self.retiring_since or time.monotonic()
        self.stop_claiming()

    def give_up(self, state: DatabaseState, error: BaseException) -> None:
        """Claim nothing on a database until it fits again. The worker ends if none of its databases does."""
        # Log it now with its remedy, because running tasks may take long or be cut off.
        if state.misfit is None:
            self.log.critical("domain_unfit", "No more is claimed: %s", error)
        state.misfit = error
        self.stop_if_all_unfit()

    def note_damage(self) -> None:
        """Claim no more, because later tasks would not be safe in this process."""
        self.is_damaged = True
        self.stop_claiming()

    def stop_if_all_unfit(self) -> None:
        misfits = [state.misfit for state in self.states.values()]
        if None not in misfits:
            self.fatal = misfits[0]
            self.stop_claiming()

    def stop_if_all_idle(self) -> None:
        """Stop once each database was found empty since the last task, which may enqueue on any of them."""
        with self._idle_lock:
            if self.is_stopped or self.is_busy:
                return
            last_start = self.pool.last_start
            if board := self._config.board:
                # The lenders wait for the reserve's runs, and the supervisor ends the reserve after them.
                if self._config.part == "reserve" or not (reserve := board.read()).is_idle:
                    return
                last_start = max(last_start, reserve.stored_at)
            since = max(last_start, self._maintained_at)
            served = [state for state in self.states.values() if state.is_served]
            unchecked = {alias: state for alias, state in self.states.items() if state.idle_at <= since}
            if awaited := [state for state in unchecked.values() if not state.is_away]:
                for state in awaited:
                    # A poll that is requested again before it ends does not count as idle.
                    if state.polling_since <= since:
                        state.dispatcher_wakeup.request()
                return
            if served and self._maintained_at <= last_start:
                # A finished run may need a follow-up, and a task's enqueue may need forwarding.
                for state in served:
                    state.is_maintaining = True
                    state.maintenance_wakeup.request()
                self._maintained_at = time.monotonic()
                return
            if unchecked:
                done = [alias for alias in self.states if alias not in unchecked]
                misfits = (state.misfit for state in unchecked.values() if state.misfit)
                self.incomplete = next(misfits, DatabasesUnavailable(list(unchecked), done))
            self.stop_claiming()


def missing_grants(database: Database) -> dict[str, str]:
    """Return the GRANT statements that the role lacks for maintenance, by the feature that needs them."""
    return dict(database.rows("periodic_rights"))


def check_maintenance_rights(config: WorkerConfig) -> None:
    """Raise `ConfigurationError` with the GRANT statements that PERIODIC and RETENTION need and lack."""
    missing = missing_grants(Database(config.using))
    for key, is_used in (("PERIODIC", config.settings.periodic), ("RETENTION", config.settings.retention)):
        if is_used and key in missing:
            raise ConfigurationError(
                f"the database role lacks rights that {key} needs. Run as the tables' owner: {missing[key]}"
            )
