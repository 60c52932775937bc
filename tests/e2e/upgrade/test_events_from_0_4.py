"""The failed, half-pushed and blocked events of version 0.4.0 survive a rolling upgrade, and join the new queues."""

import os
import shlex
import signal

from tests.support.cluster.harness import wait_for
from tests.support.cluster.released import RELEASED_0_4, released_commands
from tests.support.cluster.rule_events import events
from tests.support.cluster.share_links import listed
from tests.support.cluster.upgrades import agree, needs_release, old, restart
from tests.support.rules.recording_partner import recording_partner

__all__ = ["old"]

pytestmark = needs_release(RELEASED_0_4)
NEW_SETTINGS = (
    "--order sender",
    "--results private",
    "--batch-marker *.done",
    "--batch-schedule 'every 1h'",
    "--on-failure 'move to=errors/'",
    "--do 'convert newline=lf'",
    "--do 'copy to={{ext}}/'",
)
NEW_COMMANDS = (
    "connection pause bank",
    "connection set bank --parallel 1",
    "rule run send /demo",
    "event close 1",
    "member failures ignore n2",
    *(f"rule set prices {setting}" for setting in NEW_SETTINGS),
)


def test_unfinished_events_of_0_4_0_are_delivered_in_order_and_spare_a_correction(old, tmp_path):
    def run(line, **more):
        return old.run(*shlex.split(line), node="n1", **more)

    def upload(node, files, directory="."):
        for name, data in files.items():
            (tmp_path / name).write_bytes(data)
        old.sftp(node, "".join(f"put {tmp_path / name} {directory}\n" for name in files))

    old.start_release(RELEASED_0_4, nodes=3)
    old.settle()
    payments = {"pay1": os.urandom(3_000_000), "pay2": b"2", "pay.done": b""}
    with recording_partner(tmp_path / "bank") as bank:
        run(f"config set rules.allowed_hosts {bank.address}")
        old.run("connection", "add", "bank", *bank.arguments)
        run("rule add prices --on upload --names *.csv --attempts 1 --do 'push connection=bank overwrite=yes'")
        run("rule add send --on upload --names pay* --do 'push connection=bank' --do delete")
        run("rule add local --on upload --names *.txt --do zip --do 'move file=result to={{date:%Y}}/' --do delete")
        (obstacle := bank.root / "a.csv").mkdir()
        old.sftp("n1", "mkdir prices\n")  # a failed file beside the marker would fail that too
        upload("n1", {"a.csv": b"wrong"}, "prices")
        events(old, "prices", "failed")
        obstacle.rmdir()
        bank.hooks["write"] = lambda _: setattr(bank, "is_down", bank.written_bytes > 1_000_000)
        upload("n2", payments)
        wait_for("the interrupted push", lambda: events(old, "send", *["waiting"] * 3)[0]["attempts"])

        restart(old, "n1", signal.SIGTERM, copies=False)
        for command in NEW_COMMANDS:
            [line] = run(command, check=False).stderr.splitlines()
            assert b"feature level 14" in line, command
        restart(old, "n2", signal.SIGKILL, copies=False)
        for node in ("n1", "n3"):
            upload(node, {f"{node}.txt": b"text"})
        events(old, "local", "done", "done")
        wait_for("equal states", lambda: agree(old))
        restart(old, "n3", signal.SIGTERM, copies=False)
        old.wait_upgraded()

        run("connection pause bank")
        run("rule set send --order sender --results private --on-failure 'move to=errors/'")
        with released_commands(old, RELEASED_0_4):
            run("rule set send --note edited")
        rule = listed(old, "rule", "show", "send")
        assert (rule["order"], rule["results"], rule["on_failure"]) == ("sender", "private", ["move to=errors/"])
        upload("n3", later := {"pay3": b"3"})
        bank.hooks = {}
        bank.is_down = False
        run("event retry --rule send --waiting")
        run("connection resume bank")
        events(old, "send", *["done"] * 4)
        assert bank.collect_all() == list((payments | later).items())
        upload("n3", {"a.csv": b"corrected"}, "prices")
        events(old, "prices", "failed", "done")
        run("event retry --rule prices")
        events(old, "prices", "done", "done")
        assert bank.files() == {"a.csv": b"corrected"}
    wait_for("equal states", lambda: agree(old))
    assert not [log.name for log in old.folder.glob("*.log") if "Traceback" in log.read_text()]
