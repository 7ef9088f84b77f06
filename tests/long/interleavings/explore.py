"""Chooses the schedules of a case, plays them and judges them."""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice, permutations, repeat

from tests.long.interleavings.actors import COMMIT
from tests.long.interleavings.case import Case
from tests.long.interleavings.gates import NO_ROW_GATE, ROW_GATE
from tests.long.interleavings.look import Domain, violations
from tests.long.interleavings.seen import End, Seen
from tests.long.interleavings.stage import Stage
from tests.long.interleavings.state import token as token_of
from tests.long.interleavings.walk import Failure, Walk

# The results of an operation that skipped a locked row.
KEPT_AWAY = frozenset({"nothing", "busy", "held", "pruned 0"})
# More steps than any session has.
_ALL_STEPS = 40


class Explorer:
    """Plays schedules of one case on a stage; `ends` names the sessions that do not commit."""

    def __init__(self, stage: Stage, case: Case, ends: Mapping[str, End] | None = None) -> None:
        self.stage = stage
        self.case = case
        self._works = case.sessions
        self._known: dict[str, tuple[Domain, list[str]]] = {}
        rows = any(operation.row for operation in case.sessions.values())
        stage.prepare(case.state.script(), ROW_GATE if rows else NO_ROW_GATE)
        stage.reset()
        self._first = Domain(self._with_owners(stage.look(), Seen()))
        # The result and final state of each session when it runs alone.
        self._solo: dict[str, tuple[str, str]] = {}
        # The most steps that each session was seen to have.
        self.steps = dict.fromkeys(case.sessions, 0)
        self.end(ends or {})

    def end(self, ends: Mapping[str, End]) -> Explorer:
        """Have sessions end so from now on, and those that are not named by COMMIT."""
        self.ends = {letter: End(COMMIT) for letter in self.case.sessions} | dict(ends)
        if any(end.how != COMMIT for end in ends.values()):
            self.alone()
        return self

    def alone(self) -> Explorer:
        """Record what each session does when it runs alone, and in how many steps."""
        if not self._solo:
            for letter, work in self._works.items():
                seen = self.stage.play({letter: work}, {letter: End(COMMIT)}, lambda _, movable: movable)
                last = Domain(self._with_owners(seen.texts[-1], seen))
                self._solo[letter] = seen.word(letter), last.words
                self.steps[letter] = max(self.steps[letter], len(seen.order))
        return self

    def play(self, choose: Callable[[int, str], str]) -> Seen:
        """Play one schedule, `choose` being given the step's number and who can be moved, and judge it."""
        looks_between = self.case.is_ring_judged
        seen = self.stage.play(self._works, self.ends, choose, looks_between=looks_between)
        problems = []
        for text in seen.texts:
            domain, broken = self._domain(self._with_owners(text, seen))
            seen.looks.append(domain)
            problems += broken
        problems += [*self.case.judge(seen, self._first), *self._traces(seen)]
        seen.problems = list(dict.fromkeys(problems))
        return seen

    def _traces(self, seen: Seen) -> Iterator[str]:
        """Yield what is left of sessions that did not commit.

        The other one did what it does by itself, or was kept from it by a lock and changed nothing.
        """
        last = seen.looks[-1]
        if not seen.done and last.text != self._first.text:
            yield f"nobody committed, and this is left: {last.words}"
        if (
            len(seen.done) == 1
            and len(seen.jobs) == 2
            and not any(job.error and not job.is_aborted for job in seen.jobs.values())
        ):
            did = seen.word(seen.done), last.words
            if did != self._solo[seen.done] and not (did[0] in KEPT_AWAY and last.words == self._first.words):
                yield f"only {seen.done} committed, and this is left: {did[0]}, {last.words}"

    def _domain(self, text: str) -> tuple[Domain, list[str]]:
        """Return a domain and what is broken in it; most schedules end in one of a few."""
        if text not in self._known:
            domain = Domain(text)
            broken = list(violations(domain, self._first, may_owe=self.case.may_owe))
            self._known[text] = domain, broken
        return self._known[text]

    def _with_owners(self, text: str, seen: Seen) -> str:
        """Put the names of their holders in place of the tokens, which are new in each schedule."""
        for letter, job in seen.jobs.items():
            for name, token, _ in job.result.leases if job.result else ():
                text = text.replace(token, f"{name}@{letter}")
        for name in self.case.state.names:
            text = text.replace(str(token_of(name)), f"{name}@old")
        return text

    def replay(self, order: str) -> Seen:
        """Play the steps in this order, skipping those of a session that cannot move, and then the rest."""
        return self.play(_in_order(order))

    def follow(self, *moves: str) -> Seen:
        """Play moves: "A:pick" moves A until it stands at a gate that this pattern fits, "B" until its
        end.
        """
        left = list(moves)
        at = dict.fromkeys(self.case.sessions, "")

        def choose(step: int, movable: str) -> str:
            at.update({what[0]: what for what in self.stage.trace})
            while left:
                letter = left[0][0]
                if letter in movable and not (":" in left[0] and re.match(left[0], at[letter])):
                    return letter
                left.pop(0)
            return movable[0]

        return self.play(choose)

    def sample(self, number: int, seed: int) -> Walk:
        """Play until `number` distinct schedules are seen, or new ones have stopped coming."""
        walk = Walk()
        repeats = 0
        for choose in self._choices(seed):
            before = len(walk.keys)
            self._note(walk, self.play(choose))
            repeats = repeats + 1 if len(walk.keys) == before else 0
            if len(walk.keys) >= number or repeats > max(4, number // 4):
                break
        return walk

    def at_random(self, number: int, seed: int) -> Walk:
        """Play `number` random schedules."""
        walk = Walk()
        choose = self._at_random(f"{self.case.name} {seed}")
        for _ in range(number):
            self._note(walk, self.play(choose))
        return walk

    def first_failure(self, most: int, beginning: str, seed: int = 1) -> Failure | None:
        """Return the first of `most` schedules that has a problem with this beginning, or None."""
        walk = Walk()
        for choose in islice(self._choices(seed), most):
            self._note(walk, self.play(choose))
            found = [problem for failure in walk.failures[-1:] for problem in failure.problems]
            if any(problem.startswith(beginning) for problem in found):
                return walk.failures[-1]
        return None

    def _choices(self, seed: int) -> Iterator[Callable[[int, str], str]]:
        """Yield the schedules with one interruption, which find most races, and then random ones for ever.

        In the former, one session pauses after some steps while the others run to their ends, in each order.
        The next session either has not begun, or has done all but its last step.
        """
        self.alone()
        interrupted = [
            ahead + first * steps + "".join(letter * _ALL_STEPS for letter in others)
            for first, *others in permutations(self.case.sessions)
            for ahead in ("", others[0] * (self.steps[others[0]] - 1))
            for steps in range(1, self.steps[first] + 1)
        ]
        # A small sample should not consist of the earliest interruptions alone.
        random.Random(f"{self.case.name} {seed}").shuffle(interrupted)
        yield from map(_in_order, interrupted)
        yield from repeat(self._at_random(f"{self.case.name} {seed}"))

    def _at_random(self, seed: str) -> Callable[[int, str], str]:
        """Return a choice under which every order is about as likely, however many steps each session has."""
        dice = random.Random(seed)
        left = dict(self.steps)

        def choose(step: int, movable: str) -> str:
            if step == 0:
                left.update(self.steps)
            letter = dice.choices(movable, [max(1, left[other]) for other in movable])[0]
            left[letter] -= 1
            return letter

        return choose

    def _note(self, walk: Walk, seen: Seen) -> None:
        for letter in self.steps:
            self.steps[letter] = max(self.steps[letter], seen.order.count(letter))
        walk.played += 1
        aborted = [letter for letter, job in seen.jobs.items() if job.is_aborted]
        if aborted or all(end.how == COMMIT for end in self.ends.values()):
            walk.keys.add(f"{self._arguments(aborted)} {seen.key}")
        if seen.problems:
            walk.failures.append(
                Failure(self.case.name, seen.order, self._arguments(self.ends), tuple(seen.problems))
            )

    def _arguments(self, letters: Iterable[str]) -> str:
        """Return the ends of these sessions that do not commit, as keyword arguments."""
        named = {letter: self.ends[letter] for letter in letters if self.ends[letter].how != COMMIT}
        ends = [
            f"{letter}=End({end.how!r}{'' if end.at is None else f', {end.at}'})"
            for letter, end in named.items()
        ]
        return ", ".join(ends)


def _in_order(order: str) -> Callable[[int, str], str]:
    left = iter(order)
    return lambda _, movable: next((letter for letter in left if letter in movable), movable[0])
