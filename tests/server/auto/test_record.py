"""The cluster record keeps containers from creating an empty cluster, and old members from forming a second one."""

import signal
import socket
import threading
from functools import partial

import pytest

from raftmft.cli.common.client import Client
from raftmft.cli.common.container import container_of
from raftmft.cluster.discovery import Discovery, DiscoveryReply
from raftmft.core.commands import MemberSpec
from raftmft.errors import ConfigError, NodeUnreachable
from raftmft.node.host.datadir import DataDir, Seed
from raftmft.server.auto import enrollment, maintenance, succession
from raftmft.server.auto.environment import read
from raftmft.server.auto.record import ConfigMapRecord, RecordUnavailable
from raftmft.server.auto.waiting import Waiting
from raftmft.wire.token import SECRET_BYTES, JoinToken, encode_token

pytestmark = pytest.mark.slow

OLD = "0a" * 8
NEW = "0b" * 8


class Waits(BaseException):
    """Ends a wait that has no timeout. Its text is what `raftmft status` reports at that moment."""


@pytest.fixture
def record(tmp_path):
    (tmp_path / "record").mkdir()
    return tmp_path / "record" / "files"


@pytest.fixture
def variables(record):
    return {
        "RAFTMFT_PEERS": "127.0.0.1",
        "RAFTMFT_JOIN_SECRET": "x" * 32,
        "RAFTMFT_SET_NAME": "files-0",
        "RAFTMFT_SET_ADVERTISE": "127.0.0.1",
        "RAFTMFT_FOUNDERS": "1",
        "RAFTMFT_CLUSTER_RECORD": str(record),
    }


@pytest.fixture
def volume(tmp_path, monkeypatch):
    """The data directory of a container that needs no ports, and whose peers have empty volumes."""
    data_dir = DataDir(tmp_path / "member")
    report = Waiting.report

    def report_and_end(self, reason, event=""):
        report(self, reason, event)
        with pytest.raises(NodeUnreachable) as status:
            Client(str(data_dir.path), None).get("/api/v1/status")
        raise Waits(f"{event}: {status.value}")

    monkeypatch.setattr(Waiting, "report", report_and_end)
    monkeypatch.setattr(enrollment, "check_host", lambda *_: None)
    monkeypatch.setattr(enrollment, "open_port", lambda *_: socket.create_server(("127.0.0.1", 0)))
    monkeypatch.setattr(enrollment, "join_cluster", lambda *_, **__: pytest.fail("the container tried to join"))
    monkeypatch.setattr(enrollment, "make_cluster", lambda *_, **__: (make_member(data_dir, NEW),))
    answer(monkeypatch, DiscoveryReply("files-0", True))
    return data_dir


def answer(monkeypatch, reply):
    async def ask(*_):
        return reply

    monkeypatch.setattr(Discovery, "ask", ask)


def token_of(cluster_id):
    return encode_token(JoinToken(cluster_id, "00" * 32, bytes(SECRET_BYTES), 0, ("127.0.0.1:7400",), bytes(32)))


def make_member(data_dir, cluster_id):
    enrollment.prepare_directory(data_dir)
    me = MemberSpec("me", "files-0", "127.0.0.1", 7400, 7400, 2222, "")
    data_dir.write_seed(Seed("files", cluster_id, me.id, (me,), 3, "", "", ""))


def start(variables, volume):
    """Returns why the container waits, or "" if its node starts."""
    try:
        enrollment.enter(read(variables), volume)
    except Waits as reason:
        return str(reason)
    except BaseExceptionGroup as group:
        return str(group.exceptions[0])
    return ""


def test_an_empty_cluster_is_created_only_after_the_record_is_deleted(variables, volume, record):
    record.write_text(OLD)
    reason = start(variables, volume)
    assert reason.startswith("VolumesLost") and f"rm {record}" in reason and not volume.seed.exists()
    record.unlink()
    assert not start(variables, volume)
    assert record.read_text().strip() == NEW and not volume.waiting_reason.exists()


@pytest.mark.parametrize("location", ["/nowhere/files", "configmap:files-cluster"])
def test_an_unavailable_record_creates_no_cluster(variables, volume, monkeypatch, location):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    assert start(variables | {"RAFTMFT_CLUSTER_RECORD": location}, volume).startswith("RecordUnavailable")
    assert not volume.seed.exists()


@pytest.mark.parametrize("trace", ["started", "chunks/segment"])
def test_a_volume_that_has_been_used_creates_no_cluster(variables, volume, trace):
    enrollment.prepare_directory(volume)
    volume.chunks.mkdir()
    (volume.path / trace).touch()
    assert "a cluster exists (with files-0)" in start(variables, volume)


def test_an_address_that_does_not_answer_prevents_a_new_cluster(variables, volume, monkeypatch):
    async def refuse(*_):
        raise ConnectionRefusedError

    monkeypatch.setattr(Discovery, "ask", refuse)
    assert "127.0.0.1 does not answer" in start(variables, volume)


def test_an_interrupted_rejoin_is_left_to_the_node(variables, volume):
    enrollment.prepare_directory(volume)
    volume.keys.mkdir()
    volume.rejoin_record.touch()
    assert not start(variables | {"RAFTMFT_CLUSTER_RECORD": ""}, volume)
    assert volume.rejoin_record.exists() and not volume.seed.exists()


def test_a_config_map_that_was_not_written_is_an_error(monkeypatch):
    monkeypatch.setattr(ConfigMapRecord, "_request", lambda *_: None)
    with pytest.raises(RecordUnavailable, match="HTTP 404"):
        ConfigMapRecord("files-cluster").write(NEW)


def test_an_existing_member_records_its_cluster(variables, volume, record):
    make_member(volume, OLD)
    assert not start(variables, volume) and record.read_text().strip() == OLD


def test_a_superseded_member_waits_even_if_the_record_becomes_unavailable(variables, volume, record):
    make_member(volume, OLD)
    record.write_text(NEW)
    assert "join --replace" in start(variables, volume)
    assert start(variables | {"RAFTMFT_CLUSTER_RECORD": "/nowhere/files"}, volume).startswith("RecordUnavailable")
    make_member(volume, NEW)
    assert not start(variables, volume)


def test_a_member_starts_without_the_record_and_stops_if_it_turns_out_to_be_superseded(
    variables, volume, record, monkeypatch
):
    make_member(volume, OLD)
    record.write_text(NEW)
    moved = record.parent.rename(record.parent.with_name("away"))
    stopped = threading.Event()
    monkeypatch.setattr(succession, "_check_later", partial(succession._check_later, retry_s=0.01))
    monkeypatch.setattr(succession.os, "kill", lambda _, number: number == signal.SIGTERM and stopped.set())
    assert not start(variables, volume)
    moved.rename(record.parent)
    assert stopped.wait(60)


def test_a_recovered_cluster_is_recorded_before_it_starts(variables, volume, record):
    make_member(volume, NEW)
    record.write_text(OLD)
    unavailable = variables | {"RAFTMFT_CLUSTER_RECORD": "/nowhere/files"}
    with pytest.raises(RecordUnavailable, match="start only this node"):
        maintenance.supersede(read(unavailable), volume.path, OLD)
    assert start(unavailable, volume).startswith("RecordUnavailable")
    assert not start(variables, volume) and record.read_text().strip() == NEW


@pytest.mark.parametrize("replaced", ["", OLD])
def test_an_unrecorded_cluster_does_not_overwrite_the_record_of_a_later_recovery(variables, volume, record, replaced):
    make_member(volume, NEW)
    with pytest.raises(RecordUnavailable):
        maintenance.supersede(read(variables | {"RAFTMFT_CLUSTER_RECORD": "/nowhere/files"}), volume.path, replaced)
    record.write_text("later")
    assert start(variables, volume).startswith("Superseded") and record.read_text() == "later"


def test_the_founder_does_not_overwrite_the_record_of_a_later_recovery(variables, volume, record):
    assert not start(variables, volume)
    record.write_text(OLD)
    assert start(variables, volume).startswith("Superseded") and record.read_text() == OLD


def test_the_marker_of_an_unrecorded_cluster_does_not_apply_to_another(variables, volume, record):
    make_member(volume, OLD)
    (volume.path / succession.UNRECORDED).write_text(NEW)
    record.write_text(NEW)
    assert start(variables, volume).startswith("Superseded") and record.read_text() == NEW


def test_a_member_is_no_longer_superseded_once_its_cluster_is_recorded_again(variables, volume, record):
    make_member(volume, OLD)
    record.write_text(NEW)
    assert start(variables, volume).startswith("Superseded")
    record.unlink()
    assert not start(variables, volume) and not (volume.path / succession.SUPERSEDED).exists()


def test_a_recovery_needs_a_readable_record(variables, record):
    record.parent.rmdir()
    with pytest.raises(RecordUnavailable):
        maintenance.require_record(read(variables))


def test_join_takes_only_a_token_of_the_recorded_cluster(variables, record, monkeypatch):
    async def resolve(*_):
        return [(0, 0, 0, "", (cluster_id, 0)) for cluster_id in (OLD, NEW)]

    async def ask(_, host, __):
        return DiscoveryReply("files-1", False, token_of(host))

    monkeypatch.setattr(enrollment.trio.socket, "getaddrinfo", resolve)
    monkeypatch.setattr(Discovery, "ask", ask)
    record.write_text(NEW)
    assert maintenance.join_token(read(variables)).cluster_id == NEW


def test_an_empty_volume_does_not_join_a_superseded_cluster(variables, volume, record, monkeypatch):
    record.write_text(NEW)
    answer(monkeypatch, DiscoveryReply("files-1", False, token_of(OLD)))
    assert "a cluster exists" in start(variables, volume)
    with pytest.raises(ConfigError, match="still running on files-1"):
        maintenance.require_stopped_cluster(read(variables))


def test_maintenance_mode_works_with_a_directory_that_the_node_refuses(variables, volume):
    (volume.path / "foreign").mkdir(parents=True)
    assert start(variables | {"RAFTMFT_MAINTENANCE": "true"}, volume).startswith("Maintenance")
    assert [path.name for path in volume.path.iterdir()] == ["foreign"]


def test_container_settings_apply_only_to_the_containers_data_directory(variables, volume, monkeypatch, tmp_path):
    for name, value in (variables | {"RAFTMFT_DATA_DIR": str(volume.path)}).items():
        monkeypatch.setenv(name, value)
    assert container_of(volume.path).settings.name == "files-0" and container_of(tmp_path / "copy") is None
