"""Users and groups are restricted to protocols, and sessions, audit records, transfers and events name them."""

import json
from hashlib import sha256

import pytest

from raftmft.core import commands as c
from raftmft.core.audit.commands import AuditPack
from raftmft.core.audit.formats import cef_line, json_line, syslog_frame
from raftmft.core.audit.log import AuditLog
from raftmft.core.audit.proofs import draft
from raftmft.core.command import EXPECTED_FILES
from raftmft.core.identity import session_protocols
from raftmft.core.identity.commands import ProtocolLogin, ProtocolLoginRefused
from raftmft.core.manifest import Manifest
from raftmft.core.outcome import Code
from raftmft.errors import RaftmftError
from raftmft.features.accounts.api.effective import effective
from tests.support.core.machine_world import World, path
from tests.support.core.tenant_world import change
from tests.support.core.transfers_world import Indexed

pytestmark = pytest.mark.slow


class Mixed(Indexed):
    def login_command(self, protocol, user="ann"):
        fields = (
            "id-n1",
            self.machine.members.epoch("id-n1"),
            user,
            "192.0.2.1:5000",
            "password",
            self.machine.users.get(user).credential,
        )
        return c.Login(*fields) if protocol == "sftp" else ProtocolLogin(*fields, client="curl/8", protocol=protocol)

    def https(self, user="ann"):
        return self.ok(self.login_command("https", user))["session"]

    def admitted(self, user="ann"):
        outcomes = {
            protocol: self.apply(self.login_command(protocol, user)) for protocol in ("sftp", "https", "ftps", "ftp")
        }
        assert {one.rejection.text for one in outcomes.values() if one.rejection} == {"protocol not allowed"}
        return [protocol for protocol, outcome in outcomes.items() if outcome.rejection is None]

    def protocols_of_events(self, rule):
        return [(event.facts["event"], event.facts["protocol"]) for event in self.machine.events.page(rule=rule)][::-1]


@pytest.fixture
def w(tmp_path):
    return Mixed(tmp_path / "state.db")


def test_the_user_and_all_groups_must_allow_a_protocol_and_otherwise_the_option_decides(w):
    w.do("add group other")
    w.do("join user ann", group="other")
    for option, own, first, second, allowed in (
        ("", "", "", "", "sftp"),
        ("https", "", "", "", "https"),
        ("all", "", "", "", "sftp https ftps"),
        ("", "all", "", "", "sftp https ftps"),
        ("ftps", "", "", "", "ftps"),
        ("all", "https", "", "", "https"),
        ("", "", "", "https", "https"),
        ("all", "all", "sftp", "", "sftp"),
        ("", "", "sftp,https", "https", "https"),
        ("all", "https", "", "sftp", ""),
    ):
        w.ok(c.ConfigSet("login.protocols", option))
        for holder, value in (("user ann", own), ("group all", first), ("group other", second)):
            w.do(f"set {holder}", protocols=value)
        assert w.admitted() == effective(w.machine, "ann", None)["protocols"] == allowed.split()
    for bad in ("ftp", "sftp,", "none"):
        assert (
            w.refused(change("set user ann", protocols=bad))
            == w.refused(c.ConfigSet("login.protocols", bad))
            == (Code.INVALID)
        )


def test_below_level_11_the_field_is_rejected_as_by_the_released_program():
    w = World(":memory:")
    w.rise(EXPECTED_FILES)
    assert w.apply(change("add group g", protocols="all")).rejection.text == (
        "a group has no 'protocols'; known are note, managers, max_sessions, max_upload_bytes, upload_rate, "
        "download_rate, names, networks, hours, grants"
    )


def test_every_record_of_a_session_has_its_protocol_regardless_of_pack_boundaries(w):
    w.do("set user ann", protocols="all")
    sessions = {w.ann: "sftp", w.bob: "sftp"}
    for number in range(3):
        sessions |= {w.https(): "https", w.login("ann"): "sftp"}
        for session in sessions:
            w.ok(c.Mkdir(session, path(f"{session}-{number}")))
    w.ok(ProtocolLoginRefused("id-n1", (("192.0.2.1", "eve", "wrong password", 1),), "https"))
    w.ok(c.LoginRefused("id-n1", (("192.0.2.1", "eve", "wrong password", 1), ("192.0.2.1", "admin:eve", "wrong", 1))))
    chunks = {}

    def read(chunk):
        if chunk not in chunks:
            raise RaftmftError("lost")
        return chunks[chunk]

    def found(**filters):
        log = AuditLog(w.machine._db, read)
        return log.with_protocols(log.query(**filters))

    everything = found()
    last = found(after_index=w.index - 3, kind="mkdir")
    assert [one["protocol"] for one in everything] == [
        *(sessions.get(one["session"]) for one in everything[:-3]),
        "https",
        "sftp",
        None,
    ]
    while w.machine.audit.count - w.machine.audit.packed()[0] > 6:
        made = draft(AuditLog(w.machine._db, read), 2)
        chunks[chunk := sha256(made.data).digest()] = made.data
        w.ok(AuditPack(made.records, made.head, made.root, made.bloom, Manifest(len(made.data), 0, chunk), w.placement))
        assert found() == everything and found(kind="mkdir") == [one for one in everything if one["kind"] == "mkdir"]
    assert found(after_index=last[0]["index"] - 1, kind="mkdir") == last

    chunks.clear()
    after_loss = found(after_index=last[0]["index"] - 2, kind="mkdir")
    assert after_loss[0]["protocol"] is None, "a lost login makes the protocol unknown, and does not fail the query"

    record = next(one for one in everything if one["kind"] == "mkdir" and one["protocol"] == "https")
    assert json.loads(json_line(record)) | {"protocol": "https"} == record and "protocol" not in json_line(record)
    assert cef_line(record, "1").endswith(" app=https") and b" raftmft https mkdir " in syslog_frame(record, "c", "")


def test_sessions_transfers_and_events_have_the_protocol_even_after_the_logout(w, monkeypatch):
    monkeypatch.setattr(session_protocols, "MAX_ENDED", 2)
    monkeypatch.setattr(session_protocols, "PRUNE_EVERY", 1)
    w.do("set user ann", protocols="all")
    triggers = ("login", "login-refused", "upload", "download")
    w.rule("any", on=triggers)
    w.rule("web", on=triggers, protocols="https")
    web = w.https()
    assert [row.protocol for row in w.machine.sessions.list()] == ["sftp", "sftp", "https"]
    w.send("a", session=web)
    w.send("b")
    w.ok(w.move("a", "c", web))  # the file has arrived before, so this is no upload
    end = w.read("b", web)
    w.ok(c.Logout(web))
    w.ok(c.ReadReport((end,)))
    w.ok(ProtocolLoginRefused("id-n1", (("192.0.2.1", "eve", "wrong password", 1),), "https"))
    over_https = [(trigger, "https") for trigger in ("login", "upload", "download", "login-refused")]
    assert w.protocols_of_events("web") == over_https
    assert w.protocols_of_events("any") == [*over_https[:2], ("upload", "sftp"), *over_https[2:]]
    assert w.machine.events.page(rule="web")[0].facts["detail"] == "wrong password"
    assert [one.protocol for one in w.transfers()] == ["https", "sftp", "https"]
    w.check_batches(monkeypatch)
    for _ in range(4):
        w.ok(c.Logout(w.https()))
    assert w.machine._db.execute("SELECT count(*) FROM ended_sessions").fetchone() == (2,)
