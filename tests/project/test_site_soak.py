"""The checks of the site soak accept a correct history, and report each kind of violation."""

import re
from dataclasses import replace

import pytest

from raftmft.core.audit.kinds import ActionStep
from raftmft.core.pause import RESTORED
from raftmft.core.rules.event import ASK_RECEIVER
from tests.soaks.site.checks import judge
from tests.soaks.site.checks.evidence import UNKNOWN_OUTCOME, Evidence
from tests.soaks.site.checks.findings import NO_EVIDENCE
from tests.soaks.site.checks.states import UNDELIVERED
from tests.soaks.site.defects import DEFECTS
from tests.soaks.site.ledger import (
    ACKNOWLEDGED,
    REFUSED,
    UNKNOWN,
    Arrival,
    Deletion,
    Draft,
    Ledger,
    Listing,
    Milestone,
    Read,
    Revocation,
    Suspension,
    Upload,
)

pytestmark = pytest.mark.slow

STOCK = "/inbox/stock.csv"


class Day:
    """A correct history. Each digest is a word, which is also the key of its transfer and of its upload's record."""

    def __init__(self):
        self.records = {}
        self.transfers = {}
        self.audit = {}
        self.files = {"/:archive/a": "a", "/:errors/bad": "bad", "/:quarantine/virus": "virus", "/:inbox/c": "c"}
        self.verifications = {"the log": ""}
        self.unknown = []
        self.events = []
        self.counts = {}
        self.unsearchable = []
        for name in ("a", "b", "marker"):
            self.upload(
                name,
                f"/{name}",
                destinations=(("bank", name),),
                sequence="payments",
                is_archived=name == "a",
                announces=("a", "b") * (name == "marker"),
            )
        for name in ("a", "b", "marker"):
            self.add(f"{name} arrives", Arrival, server="bank", path=name, digest=name)
        self.upload("bad", "/bad", delivery="failed", is_unprocessable=True)
        self.upload("c", "/in/c", readers=("office",), destinations=(("office", "/inbox/c"),))
        self.request("virus", Upload, "/virus", outcome=REFUSED, digest="virus", size=1, is_infected=True)
        for name in ("old", "new"):
            self.upload(name, "/in/stock.csv", readers=("office",), destinations=(("office", STOCK),))
        self.request("listing", Listing, "/inbox", names=("stock.csv", "c"))
        self.request("read", Read, STOCK, digest="new", size=1)
        self.record("read", "open", "download")
        self.request("deletion", Deletion, STOCK)
        self.record("deletion", "remove")
        self.request("probe", Read, "/secret", outcome=REFUSED)
        self.export_in_steps()
        self.cancel_uploads()
        self.receipts = {"a": dict(self.transfers["a"])}

    def export_in_steps(self):
        for name, path, digest in (("journal", "/journal", "piece"), ("forecast", "/random", "forecast")):
            is_piece = digest != name
            step = {"is_continued": True, "connected_until": len(self.records) + 2}
            self.request(f"{name} draft", Draft, path, "sender", digest=digest, size=1, is_piece=is_piece, **step)
            self.upload(name, f"/{name}", destinations=(("bank", name),), temporary_path="" if is_piece else path)
            self.add(f"{name} arrives", Arrival, server="bank", path=name, digest=name, began=100)
        self.record("journal draft", "publish")
        self.audit["forecast"]["path"] = "/random"

    def cancel_uploads(self):
        cancelled = {"outcome": UNKNOWN, "size": 1, "is_cancelled": True}
        self.request("receipts", Upload, "/receipts", "sender", digest="r", destinations=(("bank", "r"),), **cancelled)
        self.request("receipts read", Read, "/receipts", "sender", outcome=REFUSED)
        self.upload("prices", "/prices")
        self.request("overwrite", Upload, "/prices", "sender", digest="overwrite", **cancelled)
        self.request("prices read", Read, "/prices", "sender", digest="prices", size=1)
        self.record("prices read", "open", "download")

    def deliver_draft(self, name, after_s):
        draft = self.records[f"{name} draft"]
        path = draft.path.lstrip("/")
        self.add("draft arrives", Arrival, server="bank", path=path, digest=draft.digest, began=draft.began + after_s)

    def change_next_step(self, name, *, connected_for_s, is_continued):
        until = self.records[f"{name} draft"].began + connected_for_s
        self.change(f"{name} draft", connected_until=until, is_continued=is_continued)

    def add(self, key, kind, **fields):
        self.records[key] = kind(**{"began": len(self.records), "ended": len(self.records) + 0.5} | fields)

    def request(self, key, kind, path, account="office", outcome=ACKNOWLEDGED, **fields):
        self.add(key, kind, account=account, user=account, protocol="sftp", path=path, outcome=outcome, **fields)

    def upload(self, digest, path, delivery="done", **fields):
        self.request(digest, Upload, path, "sender", digest=digest, size=1, **fields)
        self.record(digest, "publish", "upload", delivery)

    def record(self, key, audit_kind, transfer_kind="", delivery=""):
        request = self.records[key]
        row = {"user": request.user, "path": request.path, "size": 1, "digest": getattr(request, "digest", "")}
        self.audit[key] = row | {"kind": audit_kind, "index": len(self.audit), "session": 1, "outcome": "ok"}
        if transfer_kind:
            self.transfers[key] = row | {
                "id": key,
                "kind": transfer_kind,
                "result": "ok",
                "reason": "",
                "detail": "",
                "protocol": "sftp",
                "account": request.user,
            }
            self.set_state(key, delivery)

    def set_state(self, key, state, event=1, connection="bank"):
        deliveries = [{"rule": "payments", "event": event, "state": state, "connections": [connection]}]
        self.transfers[key] |= {"delivery": state, "deliveries": deliveries if state else []}

    def delay(self, state, event_state, counted_as):
        """Gives two files the same unfinished event."""
        for name in ("first", "second"):
            self.upload(name, f"/{name}", destinations=(("bank", name),))
            self.set_state(name, state, event=2)
        self.events.append({"id": 2, "state": event_state, "facts": {"event": "upload"}})
        self.counts[counted_as] = 1

    def fail(self, key):
        self.audit["failure"] = {
            "kind": "action",
            "user": "rule:payments",
            "session": None,
            "outcome": "failed: no answer",
            "target": ActionStep(1, self.audit[key]["index"], 1, 1, 1, "push").text,
        }

    def change(self, key, **fields):
        self.records[key] = replace(self.records[key], **fields)

    def violations(self):
        transfers, audit = list(self.transfers.values()), list(self.audit.values())
        evidence = Evidence(self.files, [], transfers, audit, self.receipts, self.verifications, self.unknown)
        evidence.undelivered = [
            row for row in transfers if row["delivery"] in UNDELIVERED and row["id"] not in self.unsearchable
        ]
        evidence.events = self.events
        evidence.counts = self.counts
        return judge(Ledger(records=self.records.values()), evidence)

    def wrong_states(self):
        return [one for one in self.violations() if one.startswith("states")]


def test_a_correct_history_has_no_violations():
    assert Day().violations() == []


@pytest.mark.parametrize(
    ("check", "text", "fault"),
    [
        ("delivery", "has not reached bank", lambda day: day.records.pop("b arrives")),
        ("delivery", "nobody sent", lambda day: day.change("b arrives", digest="damaged")),
        ("delivery", "2 times", lambda day: day.add("again", Arrival, server="bank", path="a", digest="a")),
        ("delivery", "arrived after", lambda day: day.change("a arrives", began=4.5)),
        ("delivery", "that it announces", lambda day: day.change("b arrives", began=9)),
        ("delivery", "lacks 1 files", lambda day: day.records.pop("a arrives")),
        ("delivery", "has 1 others", lambda day: day.change("marker", announces=("a",))),
        ("delivery", "no longer exists", lambda day: day.files.pop("/:errors/bad")),
        ("delivery", "is reported as", lambda day: day.transfers["bad"].update(delivery="done")),
        ("delivery", "not in the archive", lambda day: day.files.pop("/:archive/a")),
        ("delivery", "is archived as", lambda day: day.files.update({"/:archive/a-1": "a"})),
        ("delivery", "is missing from", lambda day: day.files.pop("/:inbox/c")),
        ("delivery", "still returned", lambda day: day.change("read", digest="old")),
        ("delivery", "lacks", lambda day: day.change("listing", names=("c",))),
        ("confidentiality", "returned", lambda day: day.change("read", digest="a")),
        ("confidentiality", "returned", lambda day: day.change("read", digest="virus")),
        ("confidentiality", "showed a", lambda day: day.change("listing", names=("a",))),
        ("confidentiality", "retailer received", lambda day: day.change("a arrives", server="retailer")),
        ("confidentiality", "was published", lambda day: day.files.update({"/:inbox/virus": "virus"})),
        ("confidentiality", "although", lambda day: day.add("revocation", Revocation, account="office", began=0)),
        ("records", "0 audited uploads", lambda day: day.audit.pop("a")),
        ("records", "2 audited uploads", lambda day: day.audit.update(again=day.audit["a"])),
        ("records", "0 listed uploads", lambda day: day.transfers.pop("b")),
        ("records", "1 listed uploads", lambda day: day.change("b", outcome=REFUSED)),
        (
            "records",
            "1 failed uploads",
            lambda day: day.transfers.update(extra=day.transfers["b"] | {"result": "failed"}),
        ),
        ("records", "0 audited opens", lambda day: day.audit.pop("read")),
        ("records", "1 audited deletions", lambda day: day.records.pop("deletion")),
        ("records", "lack ['new']", lambda day: day.transfers.pop("read")),
        ("records", "include ['new']", lambda day: day.records.pop("read")),
        ("records", "is attributed to", lambda day: day.transfers["a"].update(account="office")),
        ("records", "the receipt", lambda day: day.receipts["a"].update(digest="b")),
        ("records", "the receipt", lambda day: day.receipts["a"].update(path="/b", uploaded_as="/a")),
        ("records", "the receipt", lambda day: day.receipts.update(a={"error": "wrong signature"})),
        ("records", "verifying the log", lambda day: day.verifications.update({"the log": "broken chain"})),
        ("records", "0 audited uploads", lambda day: day.audit.pop("journal draft")),
        ("records", "1 listed uploads", lambda day: day.record("journal draft", "publish", "upload")),
        ("records", "0 listed uploads", lambda day: day.transfers["forecast"].update(path="/random")),
        ("delivery", "nobody sent", lambda day: day.files.update({"/:exports/journal": "piece"})),
        ("delivery", "was disabled", lambda day: day.add("off", Suspension, sequences=("payments",), began=2.7)),
        ("states", "has not arrived", lambda day: day.records.pop("b arrives")),
        ("states", "has arrived, but", lambda day: day.set_state("a", "")),
        ("states", "its event has ended", lambda day: day.set_state("a", "waiting")),
        ("states", "omits transfer bad", lambda day: day.unsearchable.append("bad")),
        ("states", "counts 1 as failed-events", lambda day: day.counts.update({"failed-events": 1})),
        ("wholeness", "not a whole file", lambda day: day.change("journal arrives", digest="the last piece")),
        ("wholeness", "not a whole file", lambda day: day.change("b arrives", path="b.part")),
        ("wholeness", "left a fragment", lambda day: day.change("receipts read", outcome=ACKNOWLEDGED, digest="cut")),
        ("wholeness", "old file is gone", lambda day: day.change("prices read", digest="cut")),
        ("wholeness", "old file is gone", lambda day: day.change("prices read", outcome=REFUSED, digest="", size=0)),
    ],
)
def test_a_fault_is_reported_by_its_check(check, text, fault):
    fault(day := Day())
    assert [one for one in day.violations() if one.startswith(check) and text in one]


@pytest.mark.parametrize("name", ["journal", "forecast"])
@pytest.mark.parametrize(
    ("connected_for_s", "is_continued", "arrives_after_s", "is_allowed"),
    [
        pytest.param(4, True, 30, False, id="prompt-step"),
        pytest.param(9, True, 6, True, id="late-step"),
        pytest.param(9, True, 3, False, id="late-step-but-no-wait"),
        pytest.param(9, False, 6, True, id="refused-late-step"),
        pytest.param(2, False, 3, True, id="end-of-session"),
        pytest.param(2, False, 1, False, id="step-refused-after-early-delivery"),
    ],
)
def test_a_draft_may_arrive_only_after_its_sender_has_left_it_alone(
    name, connected_for_s, is_continued, arrives_after_s, is_allowed
):
    day = Day()
    day.change_next_step(name, connected_for_s=connected_for_s, is_continued=is_continued)
    day.deliver_draft(name, arrives_after_s)
    violations = [one for one in day.violations() if NO_EVIDENCE not in one]
    assert ["had not left" in one for one in violations] == ([] if is_allowed else [True])


def test_an_abandoned_piece_must_not_replace_the_whole_file():
    day = Day()
    day.change_next_step("journal", connected_for_s=2, is_continued=False)
    day.deliver_draft("journal", 200)
    assert any("no whole file has followed" in one for one in day.violations())


@pytest.mark.parametrize(("is_continued", "is_missing"), [(True, False), (False, True)])
def test_only_a_late_rename_that_has_succeeded_excuses_a_missing_final_name(is_continued, is_missing):
    day = Day()
    day.change_next_step("forecast", connected_for_s=9, is_continued=is_continued)
    day.deliver_draft("forecast", 6)
    del day.records["forecast arrives"]
    assert any("has not reached bank" in one for one in day.violations()) == is_missing


def test_a_saved_ledger_has_each_draft_once_with_its_next_step(tmp_path):
    ledger = Ledger(tmp_path / "ledger.jsonl")
    with ledger.upload("platform", "sftp", "/a", b"content") as upload:
        with ledger.draft(upload, "/a", b"con") as draft:
            draft.outcome = ACKNOWLEDGED
        ledger.followed(draft, draft.began + 1, is_continued=True)
    assert [one.is_continued_in_time for one in Ledger.load(ledger.file).all(Draft)] == [True]


def test_an_upload_with_an_unknown_outcome_may_or_may_not_be_stored():
    day = Day()
    day.change("c", outcome=UNKNOWN)
    assert day.violations() == []
    del day.audit["c"], day.transfers["c"], day.files["/:inbox/c"]
    assert day.violations() == []


def test_a_file_may_be_overtaken_after_its_event_was_reported_as_failed():
    day = Day()
    day.change("a arrives", began=4.5)
    day.fail("a")
    assert day.violations() == []


def test_only_an_unknown_outcome_excuses_a_second_arrival():
    day = Day()
    day.fail("a")
    day.records["the sender repeats its batch"] = replace(day.records["a"])
    day.add("again", Arrival, server="bank", path="a", digest="a")
    assert any("has reached bank 2 times" in one for one in day.violations())
    day.unknown.append("a")
    assert not any(one.startswith("delivery") for one in day.violations())


def test_a_file_that_has_arrived_is_reported_as_failed_only_with_an_unknown_outcome():
    day = Day()
    day.set_state("a", "failed")
    assert "has arrived, but is reported as" in day.violations()[0]
    day.unknown.append("a")
    assert day.violations() == []


@pytest.mark.parametrize(
    ("state", "event_state", "counted_as"),
    [
        ("waiting", "waiting", "retrying-events"),
        ("held", "waiting", "disabled-rules"),
        ("held", "failed", "held-events"),
        ("failed", "failed", "failed-events"),
    ],
)
def test_status_must_count_the_event_of_an_undelivered_batch_once(state, event_state, counted_as):
    day = Day()
    day.delay(state, event_state, counted_as)
    assert day.wrong_states() == []
    day.counts[counted_as] = 2
    assert f"status counts 2 as {counted_as}" in day.wrong_states()[0]


@pytest.mark.parametrize(("state", "connection"), [("", "bank"), ("waiting", "retailer")])
def test_a_missing_file_must_be_reported_as_waiting_for_its_partner(state, connection):
    day = Day()
    day.delay("waiting", "waiting", "retrying-events")
    day.set_state("first", state, event=2, connection=connection)
    assert ["/first" in one for one in day.wrong_states()] == [True]


def test_an_outcome_is_unknown_at_a_check_only_after_a_restore():
    day = Day()
    day.delay("unknown", "failed", "held-events")
    assert "without a restore" in day.wrong_states()[0]
    day.add("restore", Milestone, name="restored")
    assert day.wrong_states() == []


def test_the_unknown_outcome_of_a_restore_excuses_no_second_arrival():
    assert re.search(UNKNOWN_OUTCOME, "the outcome is unknown; ask the partner")
    assert not re.search(UNKNOWN_OUTCOME, f"{RESTORED}; {ASK_RECEIVER}")


def test_a_download_is_recorded_under_its_normalized_path():
    day = Day()
    day.change("read", path=f"/..{STOCK}")
    assert day.violations() == []


def test_a_repeated_push_must_not_replace_a_correction():
    day = Day()
    for digest in ("wrong", "right"):
        day.upload(digest, "/payees.csv", destinations=(("bank", "lists/payees.csv"),))
        day.add(f"{digest} arrives", Arrival, server="bank", path="lists/payees.csv", digest=digest)
    assert day.violations() == []
    day.change("wrong arrives", began=99)
    assert "has replaced its correction" in day.violations()[0]


def test_checks_without_evidence_fail_but_do_not_count_as_finding_a_defect():
    violations = judge(Ledger(), Evidence())
    assert {one.partition(":")[0] for one in violations} == {
        "delivery",
        "confidentiality",
        "records",
        "states",
        "wholeness",
    }
    assert not any(defect.is_found(violations) for defect in DEFECTS.values())


def test_a_saved_ledger_keeps_outcomes_and_renames(tmp_path):
    ledger = Ledger(tmp_path / "ledger.jsonl")
    ledger.named("shop", "store")
    with ledger.read("shop", "https", "/a") as read:
        read.received(b"content")
    loaded = Ledger.load(ledger.file)
    assert [vars(one) for one in loaded.all(Read)] == [vars(read)]
    assert loaded.user_of("shop") == read.user == "store"


@pytest.mark.parametrize("name", DEFECTS)
def test_each_deliberate_defect_still_applies_to_the_source(name):
    assert DEFECTS[name].new in DEFECTS[name].patched()
