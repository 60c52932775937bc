"""What a test changes inside the nodes and workers that it forks: timings, routing, and the TLS group of FTPS.

None is a setting of the product, so an operator cannot shorten a safety margin by accident. A node that restarts
itself (drills), and a worker that replaces a crashed one, run without these changes.
"""

from __future__ import annotations

import ast
import functools
import importlib
import inspect
import os
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from raftmft.coordination import routing
from raftmft.coordination.swim import ActivityReport
from raftmft.protocols.ftp.contexts import SessionTls

Timings = Mapping[str, float]
"""New values by their path below `raftmft`: a constant (`node.chunks.sweep.PAUSE_S`), or a field of a dataclass
(`raft.timing.RaftTiming.stall_s`, `coordination.swim.SwimTiming.suspicion_s`).
"""

FAST_SWEEP: Timings = {
    "node.chunks.sweep.SETTLE_S": 0.3,
    "node.chunks.sweep.PAUSE_S": 0.3,
    "node.chunks.sweep.AGAIN_S": 1.0,
    "node.chunks.reclaimer.SETTLE_S": 0.2,
    "node.chunks.reclaimer.IDLE_S": 1.0,
}
"""For tests that wait until garbage is deleted and its space is free."""
FAST_REPAIR: Timings = {
    "cluster.repairer.SETTLE_S": 0.3,
    "cluster.repairer.RETRY_S": 0.5,
    "cluster.repairer.PERIOD_S": 2.0,
    "node.chunks.standins.LOOK_EVERY_S": 0.5,
}
"""For tests that wait until missing copies are made."""
UNPINNED = "*"


def prelude(data_dir: Path, timings: Timings) -> str:
    """Python code that applies these changes in the node of this data directory."""
    for path in timings:
        _check(path)
    return f"from tests.support.cluster import injection\ninjection.apply({str(data_dir)!r}, {dict(timings)!r})"


def pin(data_dir: Path, member: str) -> None:
    """Sends the sessions that arrive at this node to a member, or with UNPINNED where the router chooses."""
    staged = Path(f"{data_dir}.pin.new")
    staged.write_text(member)
    staged.replace(f"{data_dir}.pin")


def use_x25519(data_dir: Path) -> None:
    """Makes new FTPS connections of this node use X25519, even if the host's OpenSSL prefers another group.

    Debian 12's rclone sends a key share only for X25519, and cannot resume a session if it is asked for another one
    (golang/go#59424).
    """
    Path(f"{data_dir}.x25519").touch()


def apply(data_dir: str, timings: Timings) -> None:
    """Runs in the node, before it starts."""
    os.environ["HOST_FAULTS"] = f"{data_dir}.faults"  # see host_faults.py
    for path, value in timings.items():
        set_timing(path, value)
    routing.choose = functools.partial(_choose_pinned, routing.choose, Path(data_dir))
    routing.Router.route = functools.partialmethod(_route_by_sessions, routing.Router.route)
    SessionTls.new_context = functools.partialmethod(_with_chosen_group, SessionTls.new_context, Path(data_dir))


def set_timing(path: str, value: float) -> None:
    """Changes one timing in this process."""
    owner, name = _owner(path)
    if inspect.isclass(owner):
        _set_default(owner.__init__, name, value)
        return
    before = getattr(owner, name)
    for module in list(sys.modules.values()):  # also where it was imported by name
        if getattr(module, "__name__", "").startswith("raftmft.") and vars(module).get(name) is before:
            setattr(module, name, value)
            for one in vars(module).values():  # and where it is a default, as in `pause_s: float = PAUSE_S`
                function = one.__init__ if inspect.isclass(one) else one
                if inspect.isfunction(function) and function.__module__ == module.__name__:
                    _set_default(function, name.lower(), value)


def _set_default(function: Any, name: str, value: float) -> None:
    if name in (function.__kwdefaults__ or {}):
        function.__kwdefaults__[name] = value
    elif defaults := function.__defaults__:
        names = function.__code__.co_varnames[: function.__code__.co_argcount][-len(defaults) :]
        function.__defaults__ = tuple(value if one == name else old for one, old in zip(names, defaults, strict=True))


def _owner(path: str) -> tuple[Any, str]:
    *parents, name = f"raftmft.{path}".split(".")
    if parents[-1][0].isupper():
        return getattr(importlib.import_module(".".join(parents[:-1])), parents[-1]), name
    return importlib.import_module(".".join(parents)), name


@functools.cache
def _check(path: str) -> None:
    """Fails for a timing that does not exist, or that is copied at import, where a later change has no effect."""
    owner, name = _owner(path)
    if inspect.isclass(owner):
        assert name in inspect.signature(owner).parameters, f"there is no timing {path}"
        return
    assert hasattr(owner, name), f"there is no timing {path}"
    tree = ast.parse(inspect.getsource(owner))
    at_run_time = {
        inner
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        for statement in node.body
        for inner in ast.walk(statement)
    }
    at_run_time |= {
        default
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and name.lower() in [one.arg for one in node.args.args + node.args.kwonlyargs]
        for default in node.args.defaults + node.args.kw_defaults
    }
    at_run_time |= {
        node.value
        for node in ast.walk(tree)  # the default of a dataclass's field
        if isinstance(node, ast.AnnAssign) and getattr(node.target, "id", "") == name.lower()
    }
    at_import = [
        node.lineno
        for node in ast.walk(tree)
        if isinstance(node, ast.Name) and node.id == name and isinstance(node.ctx, ast.Load) and node not in at_run_time
    ]
    assert not at_import, f"{path} is read at import (line {at_import[0]}); read it where it is used"


def _with_chosen_group(tls: SessionTls, new_context: Any, data_dir: Path) -> Any:
    context = new_context(tls)
    if Path(f"{data_dir}.x25519").exists():
        context.set_ecdh_curve("X25519")
    return context


def _route_by_sessions(router: Any, route: Any, members: Any, loads: Any, *more: Any) -> str | None:
    """Only the number of sessions counts, because CPU use and idleness depend on what else the machine runs."""
    loads = {member: replace(load, cpu=0.0, activity=ActivityReport()) for member, load in loads.items()}
    return route(router, members, loads, *more)


def _choose_pinned(
    choose: Any, data_dir: Path, members: Any, loads: Any, routed: Any, me: str, *more: Any
) -> str | None:
    """A pin overrides only the comparison of loads.

    A member that drains, stands by or has no quorum is still avoided.
    """
    chosen = choose(members, loads, routed, me, *more)
    file = Path(f"{data_dir}.pin")
    wanted = file.read_text() if file.exists() else ""
    pinned = [member for member in members if (member.name == wanted if wanted else member.id == me)]
    if not choose(pinned, loads, routed, me):
        return chosen
    best = next(member for member in members if member.id == chosen)
    is_as_good = routing.rank(pinned[0], loads[pinned[0].id]) == routing.rank(best, loads[chosen])
    return pinned[0].id if is_as_good else chosen
