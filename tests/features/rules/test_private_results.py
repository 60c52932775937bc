"""Rules with `--results private` on a real state machine. `push` only records what it would send."""

import gzip
import io
import zipfile
from dataclasses import replace

import pytest

from raftmft.core import commands as c
from raftmft.core.fs.content_registry import all_contents, ordered_contents
from raftmft.core.identity.access.fields import Change, encode
from raftmft.core.outcome import Code
from raftmft.core.rules.file_lists import CLEANED_WITH_EVENT
from raftmft.errors import OutcomeUnknown
from raftmft.features.rules import specs
from raftmft.features.rules.actions.inspectors import INSPECTORS, Objection
from raftmft.features.rules.model import KINDS, Action
from raftmft.features.rules.private_results import entry_progress
from tests.support.rules.action_node import PUSH, RULES, Node, PushingNode
from tests.support.rules.archives import Item, archive

pytestmark = [pytest.mark.slow, pytest.mark.contract("guarantees")]

FILES = {"a": b"one", "d/b": b"two", "d/c": b"three"}
GUNZIP = "command run='/bin/gzip -d' name={{stem}}"


def zipped(files):
    return archive(*(Item(name.encode(), data) for name, data in files.items()))


class PrivateNode(PushingNode):
    async def run(self, data, *actions, name=b"in.zip", results="private"):
        await self.rule(*actions, results=results, names="in.*")
        self.upload(name, data)
        return await self.attempt()

    async def retry(self, **changes):
        if changes:
            await self.api.do("PATCH", f"{RULES}/r", changes)
        self.ok(c.EventRetry((1,)))
        return await self.attempt()

    def referenced(self):
        return {self.stored[content.ids] for page in all_contents(self.machine._db) for _, content in page}


@pytest.fixture
def node(tmp_path, monkeypatch):
    made = PrivateNode(tmp_path)
    monkeypatch.setitem(KINDS, "push", replace(KINDS["push"], perform=made.push))
    return made


@pytest.mark.parametrize("to", ["", "in/"])
async def test_each_entry_is_pushed_with_its_path_and_nothing_remains(node, to):
    node.ok(c.RetentionSet("/ann", versions=5, trash_s=3600))
    await node.rule("delete", name="z-other", names="!*.gz")
    data = gzip.compress(zipped(FILES))
    event = await node.run(data, GUNZIP, "unzip", PUSH + (to and f" to={to}"), name=b"in.zip.gz")
    assert event.state == "done" and node.sent == [(to + name, text) for name, text in FILES.items()]
    assert len(set(node.keys)) == 3
    assert node.files() == {"in.zip.gz": data} and node.referenced() == {data} and not node.events_of("z-other")
    [test] = (await node.api.do("GET", f"{RULES}/r/test?event=1"))["tests"]
    assert "private" in test["actions"][1] and f"to {to}* at" in test["actions"][2]


@pytest.mark.parametrize("changes", [{}, {"actions": ["unzip", GUNZIP, f"{PUSH} overwrite=yes"]}])
async def test_a_failure_discards_the_results_and_a_retry_continues_at_the_failed_file(node, changes):
    node.refused, data = {"d/b"}, zipped({f"{name}.gz": gzip.compress(text) for name, text in FILES.items()})
    event = await node.run(data, "unzip", GUNZIP, PUSH)
    assert event.state == "failed" and node.referenced() == {data}
    assert entry_progress(node.machine, event) == "at file 2 of 3 (d/b)"
    node.ok(c.Remove(node.session, (b"in.zip",)))
    assert (await node.retry(**changes)).state == "done" and node.sent == list(FILES.items())
    assert node.keys[1] == node.keys[2]
    assert node.referenced() == {data}, "the trash has the source, and no result"


async def test_another_destination_gets_all_files(node):
    node.refused = {"d/b"}
    await node.run(zipped(FILES), "unzip", PUSH)
    await node.retry(actions=["unzip", f"{PUSH} to=new/"])
    assert [path for path, _ in node.sent] == ["a", "new/a", "new/d/b", "new/d/c"]


async def test_a_rebuilt_result_has_the_names_from_before_the_source_was_renamed(node):
    node.refused = {"in.csv.zip"}
    await node.run(b"data", "zip", "rename to=done/old", PUSH, name=b"in.csv")
    await node.retry()
    [(path, data)] = node.sent
    assert (path, zipfile.ZipFile(io.BytesIO(data)).namelist()) == ("in.csv.zip", ["in.csv"])
    assert node.files() == {"done": None, "done/old": b"data"}


@pytest.mark.parametrize(("before", "after"), [("visible", "private"), ("private", "visible")])
async def test_changing_the_setting_repeats_no_delivery(node, before, after):
    node.refused = {"second"}
    await node.run(gzip.compress(b"data"), GUNZIP, PUSH, f"{PUSH} to=second", name=b"in.gz", results=before)
    assert (await node.retry(results=after)).state == "done" and node.sent == [("in", b"data"), ("second", b"data")]


async def test_an_archive_is_unpacked_again_when_its_files_become_results(node):
    node.refused = {"in.zip"}
    await node.run(zipped(FILES), "unzip", PUSH, results="visible")
    assert (await node.retry(results="private")).state == "done" and node.sent == list(FILES.items())


async def test_a_result_that_a_correction_has_superseded_is_rebuilt_from_the_right_input(node):
    node.refused = {"out"}
    await node.rule(
        GUNZIP, "command run=/bin/cat to=out exists=overwrite", f"{PUSH} to=out", results="private", names="*.gz"
    )
    node.upload(b"in.gz", gzip.compress(b"old"))
    node.upload(b"out", b"newer")
    assert (await node.attempt()).state == "failed" and node.files()["out"] == b"newer"
    assert b"old" not in node.referenced()
    assert (await node.retry()).state == "done" and node.sent == [("out", b"old")]


async def test_an_interrupted_unzip_stores_each_file_once(node, monkeypatch):
    async def execute(command):
        outcome = await Node.execute(node, command)
        if isinstance(command, c.EventResult) and command.position == 1:
            assert node.apply(command).rejection.code == Code.STALE_COMMAND
            raise OutcomeUnknown("timeout")
        return outcome

    monkeypatch.setattr(node, "execute", execute)
    assert (await node.run(zipped(FILES), "unzip", PUSH)).error == "timeout"
    assert (await node.attempt()).state == "done" and node.sent == list(FILES.items())


async def test_a_backup_omits_private_results_and_the_restored_cluster_rebuilds_them(node):
    node.refused = {"d/b"}
    node.is_final = False
    await node.run(data := zipped(FILES), "unzip", PUSH)
    assert node.referenced() == {data, *FILES.values()}
    assert {node.stored[row[-1]] for row in ordered_contents(node.machine._db, -1, frozenset(), invert=True)} == {data}
    node.ok(c.ClusterPause("backup", "snapshot", 1, 1))
    assert node.referenced() == {data}
    assert (await node.attempt()).state == "done" and node.sent == list(FILES.items())


@pytest.mark.parametrize("ending", ["drop", "restart"])
async def test_a_long_list_is_cleaned_up_in_later_entries(node, ending):
    files = {str(number): b"%d" % number for number in range(5 * CLEANED_WITH_EVENT)}
    node.refused = {"0"}
    await node.run(data := zipped(files), "unzip", PUSH)
    assert node.machine.events.files.leftover() == 1
    if ending == "drop":
        node.ok(c.EventRetry((1,), drop=True))
    else:
        await node.retry(actions=["unzip encoding=cp850", PUSH])
        assert node.sent == list(files.items())
    node.ok(c.EventFilesSweep(1))
    assert node.referenced() == {data} and not node.machine.events.files.leftover()
    assert node.machine.events.files.count(1, 1) == 0


@pytest.mark.parametrize("verb", ["copy", "move"])
async def test_published_entries_are_ordinary_uploads(node, verb):
    await node.rule(PUSH, name="z-next", names="b")
    assert (await node.run(zipped(FILES), "unzip", f"{verb} to=out/", "delete")).state == "done"
    assert node.files() == {"out": None, "out/d": None, **{f"out/{name}": data for name, data in FILES.items()}}
    await node.attempt(2)
    assert node.sent == [("b", b"two")]


async def test_deleting_a_private_result_leaves_a_file_with_its_name_alone(node):
    node.upload(b"in", b"unrelated")
    node.refused, node.is_final, data = {"in.gz"}, False, gzip.compress(b"clear")
    await node.run(data, GUNZIP, PUSH, "delete file=result", f"{PUSH} file=source", name=b"in.gz")
    assert node.sent == [("in", b"clear")] and node.referenced() == {data, b"unrelated"}


async def test_converted_entries_keep_their_names(node):
    await node.run(zipped({"d/a.txt": b"a\n"}), "unzip", "convert newline=crlf", PUSH)
    assert node.sent == [("d/a.txt", b"a\r\n")]


async def test_an_empty_archive_delivers_nothing(node):
    event = await node.run(archive(b"empty/"), "unzip", GUNZIP, PUSH, "delete")
    assert (event.state, node.sent, node.files()) == ("done", [], {})


async def test_inner_archives_keep_their_files_apart(node):
    await node.run(
        zipped({"x.zip": zipped(FILES), "e.zip": archive(), "s/y.zip": zipped({"a": b"y"})}), "unzip", "unzip", PUSH
    )
    assert [path for path, _ in node.sent] == ["x/a", "x/d/b", "x/d/c", "s/y/a"]


NESTED = zipped({"x.zip": zipped(FILES), "y.zip": zipped(FILES)})


@pytest.mark.parametrize(
    ("data", "actions", "terms", "cause"),
    [
        (archive(b"a", Item(b"z", crc=1)), ["unzip"], {}, "wrong checksum"),
        (zipped(FILES), ["unzip limit=10"], {}, "raise limit="),
        (NESTED, ["unzip", "unzip limit=20"], {}, "raise limit="),
        (NESTED, ["unzip", "unzip entries=5"], {}, "raise entries="),
        (zipped(dict.fromkeys("ab", gzip.compress(bytes(600)))), ["unzip", GUNZIP], {"quota_bytes": 1000}, "the quota"),
        (archive(b"a", b"x.exe"), ["unzip"], {"names": "!*.exe"}, "not allowed"),
        (gzip.compress(bytes(2000)), [GUNZIP], {"max_upload_bytes": 1000}, "maximum upload size"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_nothing_is_delivered_if_a_limit_is_exceeded(node, data, actions, terms, cause):
    node.set(note="", **terms)
    event = await node.run(data, *actions, PUSH)
    assert event.state == "failed" and cause in event.error
    assert not node.sent and node.referenced() == {data}


async def test_an_entry_is_not_copied_into_a_directory_that_is_closed_to_the_sender(node):
    grant = {"folder": "f", "at": "/shared"}
    node.ok(
        c.Arrange(
            encode(
                [
                    Change("add", "folder", "f", {}),
                    Change("grant", "user", "ann", {**grant, "path": "/", "rights": "all"}),
                    Change("grant", "user", "ann", {**grant, "path": "/d", "rights": "read-only"}),
                ]
            )
        )
    )
    assert "user ann may not write /:f/d/b" in (await node.run(zipped(FILES), "unzip", "copy to=/:f/")).error


@pytest.mark.parametrize("text", [b"good", b"bad"])
@pytest.mark.parametrize("action", ["unzip", GUNZIP])
async def test_a_private_result_is_inspected_before_anything_leaves(node, monkeypatch, action, text):
    async def inspect(_options, job):
        if b"".join([piece async for piece in job.content()]) == b"bad":
            raise Objection("a virus")

    monkeypatch.setitem(INSPECTORS, "http", replace(INSPECTORS["http"], perform=inspect))
    await node.rule("http url=https://scanner.invalid/", name="scan", on=["inspect"], names="!*.zip")
    event = await node.run(zipped({"a": b"one", "z": text}) if action == "unzip" else gzip.compress(text), action, PUSH)
    assert (event.state, bool(node.sent)) == (("done", True) if text == b"good" else ("failed", False))
    assert ("refused" in event.error) == (text == b"bad")


@pytest.mark.parametrize(
    ("actions", "inputs", "warning"),
    [
        (["zip", "move to=a/", "delete"], [0, 1, 0], ""),
        (["zip", PUSH, "move to=a/"], [0, 1, 0], ""),
        (["zip", "move to=a/", "move to=b/"], [0, 1, 0], ""),
        (["unzip", "copy to=a/", "copy to=b/"], [0, 1, 1], ""),
        (["unzip", "zip to=a/", "copy to=b/"], [0, 1, 2], ""),
        (["zip to=a/", "copy to=b/"], [0, 0], ""),
        (["unzip", PUSH, "copy to=a/"], [0, 1, 1], "publishes the private result"),
        (["unzip", "delete file=source"], [0, 0], "no step uses the private result of step 1"),
        (["unzip", f"{PUSH} to=one"], [0, 1], "the same name"),
    ],
)
async def test_private_results_give_each_action_the_expected_input_and_warning(node, actions, inputs, warning):
    await node.rule(*actions, results="private")
    assert specs.inputs_of(node.machine.rules.all["r"].spec) == inputs
    assert [warning in line for line in (await node.api.do("GET", f"{RULES}/r"))["warnings"]] == [True] * bool(warning)


def test_a_rule_that_would_lose_both_source_and_result_is_refused():
    with pytest.raises(ValueError, match="would lose the file"):
        specs.inputs_of({"results": "private", "actions": [{"line": "unzip"}, {"line": "delete"}]})


@pytest.mark.parametrize(("line", "cause"), [("zip name=a/b", "slash"), ("zip name=a to=b", "combined")])
def test_an_unusable_name_is_refused(line, cause):
    with pytest.raises(ValueError, match=cause):
        Action.parse(line).check()


@pytest.mark.parametrize("packs", [False, True])
async def test_a_batch_keeps_its_names_when_it_is_retried_from_the_error_folder(node, packs):
    node.refused = {"all.zip" if packs else "b"}
    await node.rule(
        *["convert newline=crlf", "zip name=all.zip"] * packs,
        PUSH,
        results="private",
        batch_marker="*.done",
        on_failure=["move to=errors/{{name}}.bad"],
    )
    for name in (b"a", b"b", b"all.done"):
        node.upload(name, b"text\n")
    assert (await node.attempt()).state == "failed" and (await node.attempt(2)).state == "done"
    assert set(node.files()) == {"errors", "errors/a.bad", "errors/b.bad", "errors/all.done.bad"}
    assert (await node.retry()).state == "done" and node.sent.pop() == ("all.done", b"text\n")
    names = zipfile.ZipFile(io.BytesIO(node.sent[0][1])).namelist() if packs else [path for path, _ in node.sent]
    assert names == ["a", "b"]
