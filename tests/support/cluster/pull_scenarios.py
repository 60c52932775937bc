"""Random histories of a partner and of the job that polls it, and what must be true after each poll.

A seed chooses a server with permanent habits. In each round, the administrator and the partner do a few things, faults
begin or end, and the job runs once. In the last round, all faults have ended. Nothing changes during a run except by
the run's own requests, so a seed always gives the same history.

The history avoids what no client can decide. A kept file is not rewritten with its size and a real time unchanged, and
the same content is a new delivery only after the job itself has removed the file.
"""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from blake3 import blake3

from tests.support.cluster.polled_outbox import Document, PolledOutbox, name_of, polled
from tests.support.cluster.pull_jobs import Jobs
from tests.support.partners.outbox import DIRECTORY, Fate, Habits, Mailbox, Offer, Outbox, Removals, Sizes, Times
from tests.support.partners.outbox_servers import SERVERS

ROUNDS = 4
PERMANENT_HABITS = (tuple(SERVERS), tuple(Times), (*Mailbox, Mailbox.OFF), (*Sizes, Sizes.EXACT, Sizes.EXACT))
"""The lengths are coprime, so any 7 consecutive seeds have each habit, and any 420 have each combination."""
LENGTHS = (0, 40, 40, 3000, 3000, 20_000, 70_000, 300_000)
"""Files above 64 KiB are stored as resumable uploads, and the others in one log entry."""
SPELLINGS = ("out", DIRECTORY, "./out/")
AFTER = ({"after": "keep"}, {"after": "delete"}, {"after": "delete"}, {"after": "move", "move_to": "done"})


@dataclass
class Knowledge:
    """What the test knows about an offer, apart from what the server knows."""

    digest: str
    resembles_earlier: bool = False
    """An earlier file had this name and listed size, so the job may have to read this one to tell them apart."""
    is_disguised: bool = False
    """That file's listed time was no different either."""
    is_stored: bool = False
    was_interrupted: bool = False
    was_wanted: bool = False
    """A run has listed the file, and the job's patterns have matched it ever since."""
    may_be_lost: bool = False
    is_acknowledged: bool = False


class Scenario:
    """The history of one seed. `story` says what has happened so far."""

    _job: PolledOutbox

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.story = []
        self._random = choose = random.Random(seed)
        self._server, times, mailbox, sizes = (options[seed % len(options)] for options in PERMANENT_HABITS)
        self._habits = Habits(
            mailbox=mailbox,
            spends_on_open=choose.random() < 0.5,
            sizes=sizes,
            times=times,
            answers_per_s=choose.choice((1, 4, 1024)),
        )
        self._outbox = Outbox(self._habits)
        self._settings = {"from": "out", "names": "*", "stable_for_s": choose.choice((0, 0, 1)), **choose.choice(AFTER)}
        self._known: dict[Offer, Knowledge] = {}
        self._quota_bytes = 0
        self._rescued: list[str] = []
        self._has_times = times in (Times.EXACT, Times.ROUNDED)
        self._has_changed_keys = times == Times.NOW

    def play(self, jobs: Jobs, folder: Path) -> None:
        """Raises AssertionError at the first violation."""
        self.story.append(
            f"{self._server}, {self._settings}, "
            + ", ".join(f"{name}: {value}" for name, value in vars(self._habits).items())
        )
        with polled(jobs, f"seed{self.seed}", self._outbox, self._server, **self._settings) as self._job:
            for number in range(ROUNDS):
                self._act(is_first=not number)
                self._poll()
            self._end_faults()
            self._poll()
            self._check_end(folder / self._job.name)

    # --- between polls ---------------------------------------------------------------------------
    def _act(self, *, is_first: bool) -> None:
        chances = {
            self._respell: 0.25,
            self._change_patterns: 0.15,
            self._change_after: 0.2,
            self._acknowledge: 0.2,
            self._shift_times: 0.25,
            self._withdraw: 0.35,
            self._reuse_name: 0.6,
            self._repeat_delivery: 0.4,
            self._send_again: 0.3,
        }
        for action, chance in chances.items():
            if not is_first and self._random.random() < chance:
                action()
        for _ in range(3 if is_first else self._random.randrange(3)):
            name = f"{self._random.choice('abc')}{len(self._known)}.{self._random.choice(('csv', 'csv', 'xml'))}"
            self._offer(name, self._random.randbytes(self._random.choice(LENGTHS)))
        self._choose_faults()
        if self._random.random() < 0.1:
            self._check_dry_run()

    def _edit(self, fields: Document) -> None:
        self.story.append(f"job set {fields}")
        self._settings |= fields
        self._job.call("PATCH", body=fields)

    def _respell(self) -> None:
        self._has_changed_keys = True
        self._edit({"from": self._random.choice([one for one in SPELLINGS if one != self._settings["from"]])})

    def _change_patterns(self) -> None:
        self._edit({"names": "*.csv" if self._settings["names"] == "*" else "*"})
        for offer, known in self._known.items():
            known.was_wanted &= self._is_selected(offer)

    def _change_after(self) -> None:
        fields = self._random.choice(AFTER)
        is_hiding = self._has_times and any(self._known[one].is_disguised for one in self._left_behind())
        if fields["after"] != "keep" or not is_hiding:
            self._edit(fields)

    def _acknowledge(self) -> None:
        if lost := self._job.names_in_state("lost"):
            self.story.append(f"acknowledge {lost}")
            self._job.call("POST", "acknowledge")
            for offer, known in self._known.items():
                known.is_acknowledged |= offer.name in lost and offer.fate != Fate.AVAILABLE

    def _shift_times(self) -> None:
        self._habits.shift_s += self._random.choice((-3600, 3600))
        self._has_changed_keys = True
        self.story.append(f"times are shifted by {self._habits.shift_s} s")

    def _withdraw(self) -> None:
        available = [offer for offer in self._known if offer.fate == Fate.AVAILABLE]
        if offer := self._pick(self._left_behind() or available):
            self.story.append(f"withdraw {offer.name}")
            self._outbox.withdraw(offer)

    def _reuse_name(self) -> None:
        """Offers other content under an earlier name, often with the same size, and then also with the same time."""
        if not (earlier := self._pick([offer for offer in self._latest() if offer.content])):
            return
        length = len(earlier.content) + self._random.choice((0, 0, 8))
        mtime = earlier.mtime if self._random.random() < 0.5 else None
        content = self._random.randbytes(length)
        candidate = Offer(earlier.name, content, mtime or 0)
        if self._settings["after"] != "keep" or not self._has_times or not self._lookalikes(candidate, with_time=True):
            self._offer(earlier.name, content, mtime)

    def _repeat_delivery(self) -> None:
        if earlier := self._pick([offer for offer in self._latest() if offer.fate == Fate.REMOVED]):
            self._offer(earlier.name, earlier.content, self._random.choice((earlier.mtime, None)))

    def _send_again(self) -> None:
        """The partner provides a file again that has not arrived."""
        if offer := self._pick(
            [
                offer
                for offer in self._latest()
                if offer.fate in (Fate.HANDED_OUT, Fate.WITHDRAWN)
                and not self._known[offer].is_stored
                and not self._known[offer].is_disguised
            ]
        ):
            self.story.append(f"send {offer.name} again")
            self._outbox.restore(offer)
            self._known[offer].is_acknowledged = self._known[offer].was_wanted = False

    def _offer(self, name: str, content: bytes, mtime: int | None = None) -> None:
        offer = self._outbox.put(name, content, mtime=mtime, is_link=self._random.random() < 0.1)
        self._known[offer] = Knowledge(
            blake3(content).hexdigest(),
            bool(self._lookalikes(offer, with_time=False)),
            bool(self._lookalikes(offer, with_time=True)),
        )
        self.story.append(f"offer {self._describe(offer)}")

    def _choose_faults(self) -> None:
        choose = self._random
        habits = self._habits
        habits.removals = choose.choice((Removals.WORK, Removals.WORK, *Removals))
        habits.max_listed = choose.randrange(1, 4) if choose.random() < 0.15 else None
        self._set_quota(self._used_bytes() + choose.choice((1, 2000, 50_000)) if choose.random() < 0.3 else 0)
        for offer in self._outbox.visible():
            length = len(offer.content)
            offset = choose.choice((0, length, choose.randint(0, length), choose.randint(0, length)))
            offer.cuts = [offset] * choose.choice((1, 1, 1, 9)) if choose.random() < 0.15 else []
        cuts = {offer.name: f"{len(offer.cuts)} at {offer.cuts[0]}" for offer in self._outbox.visible() if offer.cuts}
        self.story.append(f"removals: {habits.removals}, max_listed: {habits.max_listed}, cuts: {cuts}")

    def _end_faults(self) -> None:
        self.story.append("all faults end")
        self._habits.removals = Removals.WORK
        self._habits.max_listed = None
        self._set_quota(0)
        for offer in self._known:
            offer.cuts = []
        if self._settings["names"] != "*":
            self._change_patterns()

    def _set_quota(self, size_bytes: int) -> None:
        if size_bytes != self._quota_bytes:
            self.story.append(f"quota: {size_bytes or 'none'}, of which {self._used_bytes()} is used")
            self._job.set_quota(size_bytes)
            self._quota_bytes = size_bytes

    # --- a poll and its checks -------------------------------------------------------------------
    def _poll(self) -> None:
        for offer in self._known:
            offer.opens = 0
            offer.listings = 0
            offer.was_cut = False
        free_bytes = self._quota_bytes - self._used_bytes() if self._quota_bytes else None
        missing = [offer for offer, known in self._known.items() if not known.is_stored]
        self._note_doubts()
        job = self._job.poll()
        lost = self._job.names_in_state("lost")
        run = job["last_run"]
        self.story.append(
            f"POLL: {job['state']}: {run['text']}; opened "
            f"{[one.name for one in self._known for _ in range(one.opens)]}, lost {lost}"
            + "".join(f"\n    {one['path']}: {one['reason']}" for one in run["failures"])
        )
        self._rescued = self._job.names_in_state("held")
        self._check_stored()
        self._note_doubts()
        for offer in missing:
            self._check_opening(offer, free_bytes)
            known = self._known[offer]
            known.was_wanted |= offer.listings > 0 and self._is_selected(offer) and not run["error"]
            if not known.is_stored:
                self._check_reported(offer, job, lost)
        doubtful = {offer.name for offer, known in self._known.items() if known.may_be_lost}
        assert set(lost) <= doubtful, f"{set(lost) - doubtful} is called lost, but is not"
        assert job["state"] != "ok" or not lost, "the job is ok although it has lost files"
        assert job["state"] != "ok" or not self._outbox.was_truncated, "the job is ok after a truncated listing"

    def _check_stored(self) -> None:
        """Each stored file is a whole offer under its own or a numbered name, and no offer is stored twice."""
        unmatched = Counter((_stem(name_of(record)), record["digest"]) for record in self._job.published())
        for offer, known in self._known.items():
            identity = _stem(offer.name), known.digest
            known.is_stored = unmatched[identity] > 0
            unmatched[identity] -= known.is_stored
            assert not unmatched[identity] or self._has_repetition(offer), f"{self._describe(offer)} is stored twice"
        assert not +unmatched, f"content is stored that was never offered: {+unmatched}"

    def _check_opening(self, offer: Offer, free_bytes: int | None) -> None:
        """A file is opened only if it can be stored, and is then stored unless a fault prevents that."""
        known = self._known[offer]
        listed_bytes = self._outbox.size_of(offer) or 0
        what = self._describe(offer)
        if not offer.opens:
            return
        assert self._is_selected(offer), f"{what} was opened, but does not match the patterns"
        if free_bytes is not None and not known.resembles_earlier:
            assert listed_bytes <= free_bytes, f"{what} was opened, but its listed size exceeds the quota"
        had_space = free_bytes is None or (listed_bytes >= len(offer.content) and not known.resembles_earlier)
        # A disguised file is first compared, and a resumed one with a wrong size is read again from its start.
        needs_two_readings = known.is_disguised or (known.was_interrupted and listed_bytes != len(offer.content))
        known.was_interrupted |= offer.was_cut
        if offer.fate != Fate.AVAILABLE and not offer.was_cut and not needs_two_readings:
            is_kept = known.is_stored or (not had_space and (offer.name in self._rescued or known.resembles_earlier))
            assert is_kept, f"the only copy of {what} was read and discarded"

    def _check_reported(self, offer: Offer, job: Document, lost: list[str]) -> None:
        """A file that is not stored is still on the server and the job says so, or it is reported as lost."""
        known = self._known[offer]
        run = job["last_run"]
        what = self._describe(offer)
        assert offer.fate != Fate.REMOVED, f"{what} was removed from the server, but is not stored"
        if not self._is_selected(offer) or known.is_acknowledged or offer.fate == Fate.OVERWRITTEN:
            return
        is_replaced = offer not in self._latest()
        if offer.fate == Fate.WITHDRAWN and (not known.was_wanted or is_replaced or known.is_disguised):
            return  # The job has never seen it, or cannot tell it from another version of the file.
        if is_replaced and any(offer in self._lookalikes(one, with_time=True) for one in self._latest()):
            return  # Its successor looks like the same file, sent again.
        if known.is_disguised and (offer.was_cut if offer.fate == Fate.AVAILABLE else known.was_interrupted):
            return  # Only a complete reading shows that it is another file.
        assert job["state"] != "ok", f"{what} is not stored, but the job is ok"
        if run["error"] or self._outbox.was_truncated or offer.name in self._rescued:
            return
        if offer in self._outbox.visible() or offer.opens:
            assert offer.name in [*lost, *map(name_of, run["failures"])], f"{what} is neither stored nor reported"
        else:
            assert offer.name in lost, f"{what} is gone, but is not reported as lost"

    def _check_dry_run(self) -> None:
        if self._habits.max_listed is not None:
            return
        opens = [offer.opens for offer in self._known]
        files = self._job.call("POST", "dry-run")["files"]
        explained = {name_of(file) for file in files if file["action"] and file["reason"]}
        assert {offer.name for offer in self._outbox.visible()} <= explained, f"the dry run omits a file: {files}"
        assert opens == [offer.opens for offer in self._known], "the dry run has opened a file"

    def _check_end(self, folder: Path) -> None:
        # With a wrong size, other content under the same metadata is reported: it may be generated for each download.
        left = [
            self._describe(offer)
            for offer in self._left_behind()
            if self._habits.sizes == Sizes.EXACT or not self._known[offer].is_disguised
        ]
        assert not self._rescued, f"all faults have ended, but these are only rescued: {self._rescued}"
        assert not left, f"all faults have ended, but these are not delivered: {left}"
        stored = sorted((_stem(name), content) for name, content in self._job.download(folder).items())
        expected = sorted((_stem(offer.name), offer.content) for offer, known in self._known.items() if known.is_stored)
        is_identical = stored == expected
        assert is_identical, "a client reads other files than those that were published"

    def _note_doubts(self) -> None:
        """A stored file may be called lost if it got another time or path, and has gone before it was compared."""
        for offer, known in self._known.items():
            if offer.fate not in (Fate.AVAILABLE, Fate.REMOVED):
                known.may_be_lost |= not known.is_stored or self._has_changed_keys

    # --- queries ---------------------------------------------------------------------------------
    def _pick(self, offers: list[Offer]) -> Offer | None:
        return self._random.choice(offers) if offers else None

    def _latest(self) -> list[Offer]:
        """Returns the last offer of each name."""
        return list({offer.name: offer for offer in self._known}.values())

    def _left_behind(self) -> list[Offer]:
        return [offer for offer, known in self._known.items() if offer.fate == Fate.AVAILABLE and not known.is_stored]

    def _lookalikes(self, offer: Offer, *, with_time: bool) -> list[Offer]:
        """Returns the earlier files that a listing does not distinguish from this one, unless the job removed them."""
        size_of = self._outbox.size_of
        return [
            one
            for one in self._known
            if one.name == offer.name
            and one.fate != Fate.REMOVED
            and size_of(one) == size_of(offer)
            and not (with_time and self._has_times and one.mtime != offer.mtime)
        ]

    def _has_repetition(self, offer: Offer) -> bool:
        later = self._outbox.offers[self._outbox.offers.index(offer) + 1 :]
        return any((one.name, one.content) == (offer.name, offer.content) for one in later)

    def _is_selected(self, offer: Offer) -> bool:
        return fnmatch(offer.name, self._settings["names"])

    def _used_bytes(self) -> int:
        return sum(len(offer.content) for offer, known in self._known.items() if known.is_stored)

    def _describe(self, offer: Offer) -> str:
        return (
            f"{offer.name} (#{self._outbox.offers.index(offer)}, {'a link, ' * offer.is_link}{len(offer.content)} "
            f"bytes, {self._known[offer].digest[:6]}, time {offer.mtime}, {offer.fate})"
        )


def _stem(name: str) -> str:
    """Returns a name without its extension, and without the number that a second file of that name gets."""
    return name.partition(".")[0].partition(" (")[0]
