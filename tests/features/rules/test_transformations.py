"""`unzip`, `zip` and `command to=` on a real state machine, with content in memory."""

import gzip
import io
import zipfile
from types import SimpleNamespace

import pytest
import trio
from blake3 import blake3

from raftmft.core import commands as c
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.outcome import Code
from raftmft.errors import NoQuorum, OutcomeUnknown
from raftmft.features.rules.actions.inspectors import INSPECTORS, Objection
from raftmft.features.rules.unpacking import progress_text
from raftmft.node.egress.errors import Failed
from tests.support.rules.action_node import RULES, Node
from tests.support.rules.archives import Item, archive, seven_zip

pytestmark = pytest.mark.slow

THREE = archive(b"a", b"d/b", b"d/c")


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


async def test_unpacked_files_trigger_other_rules_with_markers_last(node):
    await node.rule("delete", name="next", names="!in.zip")
    event = await node.unzip(archive(Item(b"done", b""), b"d/a", b"empty/", Item(b"inner.zip", THREE)))
    assert event.state == "done"
    assert node.files() == {
        "in": None,
        "in/d": None,
        "in/d/a": b"data",
        "in/done": b"",
        "in/empty": None,
        "in/inner.zip": THREE,
    }
    assert node.events_of("next") == ["/ann/in/d/a", "/ann/in/inner.zip", "/ann/in/done"]
    assert node.events_of("r") == ["/ann/in.zip"], "the archive in the archive does not trigger the same rule"
    assert node.machine.catalog.stored("user", "ann") == (3, 4 + len(THREE))


@pytest.mark.parametrize(
    ("data", "options", "terms", "state", "cause"),
    [
        (archive(b"d/a", Item(b"z", crc=1)), "", {}, "failed", "z has a wrong checksum"),
        (archive(b"d/a", b"../z"), "", {}, "failed", "outside the target"),
        (THREE, "limit=11", {}, "failed", "raise limit="),
        (THREE, "entries=3", {}, "failed", "raise entries="),
        (archive(b"a", Item(b"z", bytes(900))), "", {"max_upload_bytes": 800}, "failed", "maximum upload size"),
        (archive(b"a", Item(b"z", bytes(900))), "", {"quota_bytes": 800}, "failed", "larger than the quota"),
        (archive(b"d/a", b"d/z.EXE"), "", {"names": "!*.exe,!d"}, "failed", "'d/z.EXE' is not allowed for user ann"),
        (THREE, "", {"quota_bytes": len(THREE) + 11}, "waiting", "12 bytes are needed and 11 are free"),
        (THREE, "", {"max_files": 3}, "waiting", "3 needed, 2 free"),
        (THREE, "", {"max_directories": 1}, "waiting", "2 needed, 1 free"),
        (THREE, "to=/:gone/", {}, "waiting", "no folder"),
        (archive(b"a", b"in.zip"), "to=.", {}, "waiting", "/ann/in.zip exists"),
        (archive(b"a", b"in.zip"), "to=. exists=fail", {}, "failed", "/ann/in.zip exists"),
        (archive(b"a", b"in.zip/b"), "to=. exists=overwrite", {}, "waiting", "/ann/in.zip is not a directory"),
    ],
    ids=lambda value: "" if isinstance(value, bytes | dict) else value,
)
async def test_an_archive_that_cannot_be_unpacked_completely_stores_nothing_and_is_kept(
    node, data, options, terms, state, cause
):
    node.set(note="", **terms)
    event = await node.unzip(data, options)
    assert event.state == state and cause in event.error
    assert node.files() == {"in.zip": data} and len(node.stored) == 2


@pytest.mark.parametrize(
    ("entry", "to", "is_refused"),
    [
        (b"a", "/:f/{{stem}}/", True),
        (b"in/a", "/:f/", True),
        (b"in/d/", "/:f/", True),
        (b"shared/a", ".", True),
        (b"a", "/:f/in/", False),
        (b"a", "/:f/in/{{stem}}/", False),
        (b"a", "/:f/", False),
    ],
)
async def test_only_the_rule_and_not_the_sender_can_choose_a_directory_that_is_closed_to_the_sender(
    node, entry, to, is_refused
):
    grant = {"folder": "f", "at": "/shared"}
    node.ok(
        c.Arrange(
            encode(
                [
                    Change("add", "folder", "f", {}),
                    Change("grant", "user", "ann", {**grant, "path": "/", "rights": "all"}),
                    Change("grant", "user", "ann", {**grant, "path": "/in", "rights": "read-only"}),
                ]
            )
        )
    )
    event = await node.unzip(archive(b"first", entry), f"to={to}")
    assert ("user ann may not write" in event.error, event.state) == (is_refused, "failed" if is_refused else "done")
    assert node.machine.catalog.stored("folder", "f")[0] == (0 if is_refused else 2)


@pytest.mark.parametrize(
    ("entry", "cause"), [(b"closed/a", "may not write"), (b"x.exe", "the removed user ann"), (b"a.csv", "")]
)
async def test_a_removed_senders_rights_and_names_still_apply_to_an_archive(tmp_path, entry, cause):
    node = Node(tmp_path)
    grant = {"folder": "f", "at": "/shared"}
    node.ok(
        c.Arrange(
            encode(
                [
                    Change("add", "folder", "f", {}),
                    Change("grant", "user", "ann", {**grant, "path": "/", "rights": "all"}),
                    Change("grant", "user", "ann", {**grant, "path": "/closed", "rights": "none"}),
                ]
            )
        )
    )
    node.set(names="*.zip,!*.exe")
    await node.rule("unzip to=.", names="*.zip")
    node.upload(b"shared/in.zip", archive(b"first", entry))
    node.ok(c.UserRemove("ann"))
    assert cause in (await node.attempt()).error
    assert node.machine.catalog.stored("folder", "f")[0] == (1 if cause else 3)


async def test_a_programs_output_with_an_excluded_name_is_not_stored(node):
    node.set(names="!*.exe")
    await node.rule("command run=/bin/cat to=new/{{stem}}", "delete")
    node.upload(b"x.exe.gz", b"data")
    event = await node.attempt()
    assert event.state == "failed" and "'/ann/new/x.exe' is not allowed for user ann" in event.error
    assert node.files() == {"x.exe.gz": b"data"}


@pytest.mark.parametrize("is_late", [False, True])
async def test_a_symbolic_link_in_the_target_is_not_followed(node, is_late):
    def link(_=None):
        node.apply(c.Rmdir(node.session, (b"d",)))
        node.apply(c.Symlink(node.session, (b"d",), b"elsewhere"))

    node.ok(c.Mkdir(node.session, (b"elsewhere",)))
    if is_late:
        node.before_entry = link
    else:
        link()
    assert "/ann/d is not a directory" in (await node.unzip(THREE, "to=.")).error
    assert node.files((b"elsewhere",)) == {}


@pytest.mark.parametrize("protection", [c.HoldAdd("case", "/ann/z"), c.RetentionSet("/ann", write_once_s=3600)])
async def test_a_protected_file_stops_the_whole_archive(node, protection):
    node.upload(b"z", b"old")
    for name in "ab":
        node.ok(c.AdminTokenAdd(name=name, token_hash=name * 64, role="admin", actor="local administrator"))
    node.ok(c.KeepersSet(("token:a", "token:b")))
    node.ok(protection)
    event = await node.unzip(data := archive(b"a", b"z"), "to=. exists=overwrite")
    assert "/ann/z cannot be replaced" in event.error and node.files() == {"in.zip": data, "z": b"old"}


async def test_replaced_files_free_their_quota(node):
    node.upload(b"a", b"old!")
    node.set(quota_bytes=len(THREE) + 12, max_files=4)
    assert (await node.unzip(THREE, "to=. exists=overwrite")).state == "done" and node.files()["a"] == b"data"


@pytest.mark.parametrize("is_committed", [False, True])
async def test_an_interrupted_attempt_is_continued_although_the_archive_is_gone(node, is_committed):
    def interrupt(command):
        if command.target.endswith("/b"):
            node.before_entry = lambda command: None
            node.late = command
            if is_committed:
                node.ok(command)
                assert node.apply(command).rejection.code == Code.STALE_COMMAND, "as from a second member"
            raise OutcomeUnknown("timeout") if is_committed else NoQuorum("no quorum")

    await node.rule("delete", name="next", names="!*.zip")
    node.may_log_content = False
    node.before_entry = interrupt
    assert progress_text(await node.unzip(THREE, "to=. exists=number")) == f"{1 + is_committed} of 3 files unpacked"
    node.ok(c.Remove(node.session, (b"in.zip",)))
    assert (await node.attempt()).state == "done" and not node.apply(node.late).ok
    assert node.events_of("next") == ["/ann/a", "/ann/d/b", "/ann/d/c"]


async def test_a_quota_that_another_upload_fills_meanwhile_makes_the_rest_wait(node):
    node.set(max_files=4)
    node.before_entry = lambda command: command.target.endswith("/c") and node.upload(b"other", b"x")
    event = await node.unzip(THREE)
    assert (event.state, progress_text(event)) == ("waiting", "2 of 3 files unpacked") and "quota" in event.error
    node.set(max_files=5)
    assert (await node.attempt()).state == "done" and node.files()["in/d/c"] == b"data"


async def test_a_retry_with_another_target_starts_from_the_beginning(node):
    node.before_entry = lambda command: command.target == "/ann/in/d/c" and node.upload(b"in/d/c", b"x")
    assert (await node.unzip(THREE, "exists=fail")).state == "failed"
    await node.api.do("PATCH", f"{RULES}/r", {"actions": ["unzip to=new"]})
    node.ok(c.EventRetry((1,)))
    await node.attempt()
    assert list(node.files((b"new",))) == ["new/a", "new/d", "new/d/b", "new/d/c"]


@pytest.mark.parametrize(("last", "state"), [(b"clean", "done"), (b"virus", "failed"), (b"doubt", "waiting")])
async def test_all_files_are_inspected_once_before_any_is_published(node, monkeypatch, last, state):
    async def scan(options, job):
        data = b"".join([piece async for piece in job.content()])
        assert (job.facts["size"], job.facts["digest"]) == (len(data), blake3(data).hexdigest())
        seen.append(job.facts["name"])
        if data in (b"virus", b"doubt"):
            raise Objection("Eicar") if data == b"virus" else Failed("the scanner is down")

    seen = []
    monkeypatch.setitem(INSPECTORS, "command", SimpleNamespace(perform=scan))
    node.ok(c.Arrange(encode([Change("add", "folder", "jail", {})])))
    await node.rule("command run=/bin/scan", name="scan", on=["inspect"], names="*.exe", quarantine="jail")
    event = await node.unzip(archive(b"a.csv", b"b.exe", Item(b"c.exe", last)))
    assert (event.state, seen) == (state, ["b.exe", "c.exe"])
    assert len(node.files()) == (4 if state == "done" else 1)
    assert (
        node.machine.catalog.stored("folder", "jail")[0]
        == ("c.exe: the file is refused: Eicar" in event.error)
        == (last == b"virus")
    )


async def test_conversions_pass_their_results_on_and_do_not_trigger_their_own_rule(node):
    await node.rule("command run=/bin/gzip to={{name}}.gz", "zip", "unzip to=out", results="visible")
    node.upload(b"\xc3\xa4.csv", b"data")
    assert (await node.attempt()).state == "done" and node.events_of("r") == ["/ann/ä.csv"]
    files = node.files()
    assert gzip.decompress(files["ä.csv.gz"]) == b"data" and files["out/ä.csv.gz"] == files["ä.csv.gz"]
    assert zipfile.ZipFile(io.BytesIO(files["ä.csv.gz.zip"])).read("ä.csv.gz") == files["ä.csv.gz"]
    [test] = (await node.api.get(f"{RULES}/r/test", event=1))["tests"]
    assert test["actions"] == [
        "run /bin/gzip, and store its output as /ann/ä.csv.gz",
        "zip /ann/ä.csv.gz to /ann/ä.csv.gz.zip",
        "unzip /ann/ä.csv.gz.zip to /ann/out/",
    ]


@pytest.mark.parametrize(
    ("script", "state", "cause"),
    [("cat; exit 3", "waiting", "status 3: no error message"), ("yes", "failed", "raise limit=")],
)
async def test_the_output_of_a_program_that_fails_is_not_published(node, script, state, cause):
    await node.rule(f"command run=\"/bin/sh -c '{script}'\" to=out limit=1KiB", order="session")
    node.upload(b"a", b"confidential")
    with trio.fail_after(60):
        event = await node.attempt()
    assert event.state == state and cause in event.error and list(node.files()) == ["a"]


@pytest.mark.parametrize(
    ("on", "actions", "says"),
    [
        ("upload", ["unzip entries=0"], "entries must"),
        ("upload", ["unzip encoding=utf-16"], "encoding must"),
        ("upload", ["unzip encoding=hex"], "encoding must"),
        ("upload", ["unzip to=/"], "to must"),
        ("upload", ["unzip to=../a"], "to must"),
        ("upload", ["zip limit=0"], "limit must"),
        ("upload", ["unzip", "delete file=result"], "needs an earlier step"),
        ("upload", ["command run=/bin/true", "delete file=result"], "needs an earlier step"),
        ("login", ["command run=/bin/true to=a"], "works only with"),
        ("inspect", ["command run=/bin/true to=a"], "works only with"),
    ],
)
async def test_a_rule_that_could_not_work_is_refused(node, on, actions, says):
    assert says in (await node.api.refused("POST", RULES, {"name": "r", "on": [on], "actions": actions}))[1]


async def test_a_step_that_would_send_the_archive_instead_of_its_files_gets_a_warning(node):
    [warning] = (await node.rule("unzip", "command run=/bin/true", "delete", results="visible"))["warnings"]
    assert warning.startswith("step 2 (command) does not get the unpacked files")


async def test_converted_text_is_a_result_and_a_fault_publishes_nothing(tmp_path):
    node = Node(tmp_path)
    await node.rule("convert charset=ibm273 newline=nl", "zip to=out.zip", results="visible")
    node.upload(b"bad.txt", b"a\n" * 50_000 + "€".encode())
    event = await node.attempt()
    assert event.state == "failed" and "line 50001, column 1 (byte offset 100000)" in event.error
    assert list(node.files()) == ["bad.txt"]
    node.upload(b"good.txt", "Ä\r\n".encode())
    await node.attempt(2)
    assert zipfile.ZipFile(io.BytesIO(node.files()["out.zip"])).read("good.converted.txt") == b"\x4a\x15"


async def test_nothing_is_published_unless_the_last_encrypted_file_is_authentic(tmp_path):
    node = Node(tmp_path)
    data = bytearray(seven_zip({"a": b"1", "b": b"2"}, "-mem=AES256 -psesame"))
    data[data.index(b"PK\1\2") - 1] ^= 1
    event = await node.unzip(bytes(data), "password=sesame")
    assert event.state == "failed" and "b has a wrong authentication code" in event.error
    assert list(node.files()) == ["in.zip"] and "sesame" not in str(node.machine.rules.all["r"].spec)
