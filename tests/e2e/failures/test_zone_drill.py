"""`drill lose-zone` on a production cluster of two sites and a witness."""

import json

import pytest

from raftmft.cli.common.client import Client, NotFound
from tests.support.cluster.hosts import refused


def test_a_host_takes_down_its_own_zone(hosts, tmp_path):
    hosts.start(first := hosts.init("a1", "--name=a1", "--zone=a"))
    hosts.wait_ready(first)
    members = [first]
    for name, mode in {"a2": "active", "b1": "active", "b2": "active", "w1": "witness"}.items():
        members.append(hosts.join(name, hosts.token(first, f"--mode={mode}"), f"--zone={name[0]}"))
        hosts.start(members[-1])
        hosts.wait_members(first, len(members))
    hosts.settle(*members)

    def drill(*words):
        options = ("--rate=1", "--max-gap=30", "--seconds=30", f"--report-dir={tmp_path}", "-ojson")
        return hosts.run("drill", "lose-zone", *words, *options, f"--data-dir={first.data_dir}", timeout_s=180)

    assert "add --yes" in refused(drill("a"))
    with pytest.raises(NotFound, match="no zone 'c'"):
        Client(str(first.data_dir), None).call("POST", "/api/v1/zones/c/fault", {"seconds": 1})

    done = drill("a", "--yes")
    assert done.returncode == 0, (done.stdout + done.stderr).decode()
    (result,) = json.loads(done.stdout)["drills"]
    assert result["outage"]["uploaded_through"] == ["b1", "b2"] and result["outage"]["files_read"] >= 3
    assert [host.name for host in members if "last stop was not clean" in host.log.read_text()] == ["a1", "a2"]
    assert "lose-zone a" in next(tmp_path.glob("drill-*.html")).read_text()
    assert hosts.json(first, "user", "list") == []
