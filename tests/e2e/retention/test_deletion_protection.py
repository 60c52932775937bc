"""With a real client: a move, a flood and a mistyped period lose nothing; and a long `apply` acts as a short one."""

import json
import os

import pytest

from tests.support.cluster.harness import wait_for

pytestmark = pytest.mark.contract(10)


@pytest.fixture(scope="module")
def node(module_clusters):
    return module_clusters(1)


def apply(node, document):
    return node.run("apply", "-f", "-", input=json.dumps(document).encode())


def user(node, **fields):
    return {"keys": [(node.folder / "demo.key.pub").read_text()], **fields}


@pytest.mark.promise(10)
def test_the_trash_protects_files_from_a_move_a_deletion_flood_and_a_mistyped_period(node, tmp_path):
    def sftp(who, *lines):
        node.sftp("n1", "\n".join([f"lcd {tmp_path}", *lines, ""]), user=who)

    def trash():
        return sorted(row["path"] for row in json.loads(node.run("file", "trash", "/:orders", "-o", "json").stdout))

    grant = {"folder": "orders", "rights": "all"}
    apply(
        node,
        {
            "folders": {"orders": {}},
            "retention": {"/:orders": {"trash_s": "14d"}},
            "users": {
                "clerk": user(node, grants=[grant | {"sees_others": True}]),
                "partner": user(node, grants=[grant | {"subdirectory": "/{user}"}]),
            },
        },
    )
    (tmp_path / "data").write_bytes(data := os.urandom(1000))
    sftp(
        "clerk",
        "mkdir orders/2026",
        "put data orders/2026/moved",
        "put data orders/expired",
        "rename orders/2026 x",
        "rm x/moved",
    )
    sftp("partner", *["put data orders/junk", "rm orders/junk"] * 4)
    node.run("retention", "set", "/:orders", "--max-kept", "2000", "--yes")
    wait_for("the flood to be purged", lambda: trash() == ["/:orders/2026/moved", "/:orders/partner/junk"])

    node.run("retention", "set", "/:orders", "--delete-after", "1s", "--yes")
    wait_for("the file to expire", lambda: "/:orders/expired" in trash())
    node.run("retention", "set", "/:orders", "--delete-after", "1y")
    node.run("file", "restore", "/:orders/2026/moved")
    node.run("retention", "remove", "/:orders", "--yes")
    assert b"policy changed" in node.run("file", "trash", "/:orders/expired").stdout
    node.run("file", "restore", "/:orders", "--all")
    sftp("clerk", "get orders/2026/moved", "get orders/expired")
    assert (tmp_path / "moved").read_bytes() == (tmp_path / "expired").read_bytes() == data


def test_an_apply_in_several_steps_ends_the_session_of_a_user_that_it_disables(node):
    def connections():
        return node.status()["members"][0]["sessions"]

    with node.sftp_process("n1") as session:
        wait_for("the session", lambda: b"demo" in node.run("sessions", "list").stdout and connections())
        users = {f"user{number}": {} for number in range(500)} | {"demo": user(node, enabled=False)}
        assert b"501 changes made" in apply(node, {"users": users}).stdout
        wait_for("the connection to be closed", lambda: not connections())
        session.stdin.write(b"ls\n")
    assert session.returncode != 0
