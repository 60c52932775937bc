"""The code follows the layers of DESIGN.md: imports point down, files are small, and nothing is ever unpickled."""

from __future__ import annotations

import ast
import functools
import re
import sys
from collections.abc import Iterator
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from tests.support.source_checks import ROOT, assert_no_violations, modules

pytestmark = [pytest.mark.slow, pytest.mark.contract(9)]

MAX_LINES = 750
STDLIB = set(sys.stdlib_module_names)
BASE = {"errors", "text", "immutable", "interpreter", "memory_file", "tls_socket", "__version__"}
"""Every package may import these."""
STORAGE = {"core", "coordination", "wire", "store", "logs"}
BELOW_NODE = STORAGE | {"raft", "cluster", "wakeups", "polling", "traces", "outbound", "repository", "child", "as2"}
NODE_LIBRARIES = {"trio", "starlette", "msgpack", "blake3", "cryptography", "pydantic", "yaml"}
# package -> (the packages that it may import, the libraries that it may import besides the standard library)
ALLOWED: dict[str, tuple[set[str], set[str]]] = {
    "text": (set(), {"bs4", "dateutil", "icalendar"}),
    "logs": (set(), set()),
    "assets": (set(), set()),
    "child": (set(), {"msgpack"}),
    "core": (set(), set()),
    "coordination": (set(), set()),
    "wire": ({"core", "coordination"}, {"msgpack", "blake3"}),
    "store": ({"core"}, {"blake3", "cryptography", "msgpack"}),
    "as2": (set(), {"cryptography", "pyasn1", "pyasn1_modules"}),
    "outbound": ({"core", "child", "as2"}, {"asyncssh", "blake3", "botocore", "cryptography", "requests", "urllib3"}),
    "repository": ({"core", "store", "outbound", "wire"}, {"blake3", "cryptography", "msgpack", "asyncssh"}),
    "raft": ({"core", "wire", "logs", "wakeups", "polling"}, {"pysyncobj", "trio", "msgpack", "blake3"}),
    "cluster": (STORAGE | {"wakeups", "polling"}, {"trio", "cryptography", "blake3", "msgpack"}),
    "node": (
        BELOW_NODE,
        NODE_LIBRARIES
        | {
            "hypercorn",
            "argon2",
            "authlib",
            "joserfc",
            "ldap3",
            "cronsim",
            "bcrypt",
            "prometheus_client",
            "ifaddr",
            "segno",
            "pydantic_core",
            "h11",
        },
    ),
    "features": (
        BELOW_NODE | {"node"},
        NODE_LIBRARIES | {"aiosmtplib", "aiormq", "aiokafka", "argon2", "segno", "joserfc", "ebcdic", "inflate64"},
    ),
    "server": (BELOW_NODE | {"node", "features", "assets"}, NODE_LIBRARIES | {"prometheus_client", "segno", "argon2"}),
    "transport": (STORAGE, {"msgpack"}),
    "files": (STORAGE | {"transport"}, {"blake3"}),
    # A protocol reaches chunks only through files/.
    "protocols": ({"core", "wire", "logs", "traces", "files", "assets", "as2"}, {"asyncssh", "cryptography", "h11"}),
    "worker": (STORAGE | {"traces", "transport", "files", "protocols"}, {"uvloop"}),
    "gateway": ({"core", "wire", "store", "logs", "cluster", "node", "protocols"}, {"uvloop", "ifaddr"}),
    "bench": ({"core", "files", "protocols"}, set()),
    "drill": ({"core", "files", "protocols", "bench"}, {"jinja2", "blake3"}),
    "cli": (
        STORAGE
        | {
            "raft",
            "cluster",
            "node",
            "features",
            "server",
            "files",
            "protocols",
            "bench",
            "drill",
            "outbound",
            "repository",
            "gateway",
            "as2",
        },
        {"click", "rich", "trio", "cryptography", "argon2", "blake3", "msgpack", "yaml"},
    ),
}
FEATURE_USES = {
    "user_overview": {"expectations", "pulls", "rules"},
    "accounts": {"audit", "mail"},
    "transfers": {"audit"},
    "retention": {"audit"},
    "backup": {"accounts", "audit", "retention"},
    "recalls": {"backup", "retention", "transfers"},
    "rules": {"audit", "backup", "connections", "expiring", "mail", "transfers"},
    "pulls": {"accounts", "connections", "rules"},
    "share_links": {"accounts", "mail"},
    "expiring": {"accounts"},
    "overview": {"transfers"},
    "as2": {"accounts", "connections"},
}
"""The other features that a feature may import."""
KNOWN_TO_SERVER = {"accounts", "audit", "backup", "retention", "rules"}
"""The server itself needs parts of these features. It reaches any other only through server/features.py."""
IMPURE = {"time", "random", "threading", "socket", "asyncio", "secrets", "select"}
FORBIDDEN = {"core": IMPURE, "text": IMPURE, "coordination": IMPURE}
"""Deterministic packages use no clock, randomness, thread or socket."""


@functools.cache
def import_statements(path: Path) -> list[ast.Import | ast.ImportFrom]:
    """At any depth. Expressions cannot contain statements and are not searched."""

    def below(node: ast.AST) -> Iterator[ast.Import | ast.ImportFrom]:
        for child in ast.iter_child_nodes(node):
            if isinstance(child, ast.Import | ast.ImportFrom):
                yield child
            elif not isinstance(child, ast.expr):
                yield from below(child)

    return list(below(ast.parse(path.read_text())))


@pytest.fixture(scope="module", autouse=True)
def parsed_once() -> Iterator[None]:
    """Keeps these tests in one process (tests/support/suite/durations.py), so that they share the parsed source."""
    yield
    import_statements.cache_clear()


def imports(path: Path) -> Iterator[tuple[int, str]]:
    """The line and full name of everything that a file imports. The name of a relative import begins with a dot."""
    for node in import_statements(path):
        prefix = f"{'.' * node.level}{node.module or ''}." if isinstance(node, ast.ImportFrom) else ""
        for alias in node.names:
            yield node.lineno, prefix + alias.name


def may_import(package: str, name: str) -> bool:
    below, libraries = ALLOWED[package]
    top, *rest = name.split(".")
    if top == "raftmft":
        return not rest or rest[0] in below | BASE | {package}
    return top not in FORBIDDEN.get(package, ()) if top in STDLIB else top in libraries


def wrong_imports(path: Path) -> Iterator[tuple[Path, int, str]]:
    package = path.relative_to(ROOT).parts[0]
    if package not in ALLOWED and path.parent != ROOT:
        yield path, 1, f"the package {package} is not listed in ALLOWED"
    for line, name in imports(path):
        if name.startswith("."):
            yield path, line, "relative import"
        elif package in ALLOWED and not may_import(package, name):
            yield path, line, f"{package} must not import {name}"


def test_imports_point_down() -> None:
    assert_no_violations(violation for path in modules() for violation in wrong_imports(path))


def imported_features(package: str) -> Iterator[tuple[Path, int, str]]:
    for path in sorted((ROOT / package).rglob("*.py")):
        for line, name in imports(path):
            if name.startswith("raftmft.features.") and (feature := name.split(".")[2]) != "base":
                yield path, line, feature


def test_features_use_only_the_listed_other_features() -> None:
    TopologicalSorter(FEATURE_USES).prepare()
    assert_no_violations(
        (path, line, f"the feature {own} must not import {other}")
        for path, line, other in imported_features("features")
        for own in [path.relative_to(ROOT).parts[1]]
        if other != own and other not in FEATURE_USES.get(own, ())
    )


def test_the_server_reaches_features_through_their_list() -> None:
    listed = {feature for path, _, feature in imported_features("server") if path.name == "features.py"}
    assert listed == {path.parent.name for path in ROOT.glob("features/*/__init__.py")}
    assert_no_violations(
        (path, line, f"imports the feature {feature}; use a method of Feature")
        for path, line, feature in imported_features("server")
        if path.name != "features.py" and feature not in KNOWN_TO_SERVER
    )


def test_nothing_is_unpickled() -> None:
    assert_no_violations(
        (path, line, f"imports {name}")
        for path in modules()
        for line, name in imports(path)
        if name.split(".")[0] in {"pickle", "marshal", "shelve", "dill", "cloudpickle"}
    )


# These build a client context with the defaults of the Python version.
DEFAULT_TLS = re.compile(
    r"ssl\.(create_default_context|_create_\w+_context)|urllib\.request\.\w+|(requests|urllib3|httpx|aiohttp)\..+"
    r"|smtplib\.\w+|ldap3\.Tls|aiokafka\.helpers\.create_ssl_context"
)
# These do so unless they are given this argument.
TLS_ARGUMENTS = {
    "http.client.HTTPSConnection": "context",
    "trio.open_ssl_over_tcp_stream": "ssl_context",
    "aiosmtplib.SMTP": "tls_context",
    "aiosmtplib.send": "tls_context",
    "ldap3.Server": "tls",
    "aiormq.connect": "context",
    "aiormq.Connection": "context",
    "ftplib.FTP_TLS": "context",
    "opentelemetry.exporter.otlp.proto.http.trace_exporter.OTLPSpanExporter": "session",
}


def own_client_contexts(source: str) -> Iterator[tuple[int, str]]:
    """The line and full name of each call that builds a TLS client context, itself or through a library."""
    nodes = list(ast.walk(ast.parse(source)))
    imported = {
        alias.asname or alias.name: f"{node.module}.{alias.name}" if isinstance(node, ast.ImportFrom) else alias.name
        for node in nodes
        if isinstance(node, ast.Import | ast.ImportFrom)
        for alias in node.names
    }
    imported |= {name.partition(".")[0]: name.partition(".")[0] for name in imported if "." in name}
    for call in (node for node in nodes if isinstance(node, ast.Call)):
        first, dot, rest = ast.unparse(call.func).partition(".")
        name = imported[first] + dot + rest if first in imported else ""
        given = {keyword.arg: ast.unparse(keyword.value) for keyword in call.keywords}
        is_client = name == "ssl.SSLContext" and "PROTOCOL_TLS_SERVER" not in ast.unparse(call)
        lacks_context = name in TLS_ARGUMENTS and TLS_ARGUMENTS[name] not in given
        if is_client or lacks_context or DEFAULT_TLS.fullmatch(name) or given.get("ssl") == "True":
            yield call.lineno, name or first + dot + rest


def test_tls_client_contexts_are_built_in_one_place() -> None:
    """Only the cluster's mutual TLS has its own, and a probe that connects to nothing."""
    sources = {
        path: path.read_text()
        for path in modules()
        if path.relative_to(ROOT).parts[0] not in {"outbound", "cluster"}
        and path != ROOT / "protocols/ftp/ticket_probe.py"
    }
    # Walking every module would take seconds.
    suspect = re.compile(r"ssl|HTTPS|urllib(?!\.parse)|requests|httpx|aio(http|rmq|kafka)|smtplib|ftplib|ldap3|otlp")
    assert_no_violations(
        (path, line, f"{name} builds a TLS client context; use outbound/tls.py")
        for path, source in sources.items()
        if suspect.search(source)
        for line, name in own_client_contexts(source)
    )


def test_no_source_file_exceeds_the_line_limit() -> None:
    assert_no_violations(
        (path, length, f"more than {MAX_LINES} lines; split the file")
        for path in modules()
        if (length := len(path.read_text().splitlines())) > MAX_LINES
    )


UNIQUE_NAMES_IN = (
    "raft",
    "cluster",
    "store",
    "coordination",
    "transport",
    "node/chunks",
    "node/members",
    "core/machine",
)
MAX_NAMESAKES = 3
"""One operation may have one name as an SFTP packet, a worker's request and a command."""


def test_class_names_are_not_ambiguous() -> None:
    """A class of the cluster's core has no namesake. Never rename a class whose name is stored or sent."""
    places: dict[str, list[tuple[Path, int]]] = {}
    for path in modules():
        for line, text in enumerate(path.read_text().splitlines(), 1):
            if found := re.match(r"class ([A-Z]\w*)", text):
                places.setdefault(found[1], []).append((path, line))

    def limit(path: Path) -> int:
        return 1 if any(path.is_relative_to(ROOT / package) for package in UNIQUE_NAMES_IN) else MAX_NAMESAKES

    assert_no_violations(
        (path, line, f"{len(namesakes)} classes are called {name}; qualify the name of the new one")
        for name, namesakes in places.items()
        for path, line in namesakes
        if len(namesakes) > limit(path)
    )


def module_of(path: Path) -> str:
    return ".".join(["raftmft", *path.relative_to(ROOT).with_suffix("").parts]).removesuffix(".__init__")


def graph() -> dict[str, set[str]]:
    """Module -> the modules of this project that it imports, for types too."""
    known = {module_of(path): path for path in modules()}
    return {
        module: {name if name in known else name.rpartition(".")[0] for _, name in imports(path)}
        & known.keys() - {module}
        for module, path in known.items()
    }


def test_modules_have_no_import_cycles() -> None:
    TopologicalSorter(graph()).prepare()


def test_folders_have_no_import_cycles() -> None:
    """A core domain's commands.py and tables.py import only base modules, so that any folder may import them.
    A feature's feature.py is above all its folders. Each module of old_logs has its own place among the domains.
    """
    base = {"raftmft.immutable", *(f"raftmft.core.{name}" for name in ("command", "layout", "manifest", "values"))}
    imported = graph()
    declarations = {module for module in imported if re.fullmatch(r"raftmft\.core\..+\.(commands|tables)", module)}
    assert not {module: imported[module] - base for module in declarations if imported[module] - base}

    def folder(module: str) -> str:
        path = ROOT.parent / module.replace(".", "/")
        is_separate = path.is_dir() or module.count(".") < 3 or module in declarations or path.name == "feature"
        return module if is_separate or path.parent.name == "old_logs" else module.rpartition(".")[0]

    folders: dict[str, set[str]] = {}
    for module, below in imported.items():
        folders.setdefault(folder(module), set()).update({folder(name) for name in below} - {folder(module)})
    TopologicalSorter(folders).prepare()


def test_no_protocol_imports_another() -> None:
    shared = (
        "host",
        "login_queue",
        "long_names",
        "pump",
        "tls",
        "tls_contexts",
        "tls_failures",
        "tls_tickets",
        "tls_client_usage",
    )
    assert_no_violations(
        (path, line, f"imports {name}")
        for path in (ROOT / "protocols").glob("*/**/*.py")
        for line, name in imports(path)
        if name.startswith("raftmft.protocols.")
        and name.split(".")[2] not in (*shared, path.relative_to(ROOT).parts[1])
    )


def test_protocols_reach_files_only_through_a_file_session() -> None:
    """Everything else in files/ would let them bypass pacing and counting. `buffers` also budgets SSH's windows.
    `whole_files`, `whole_upload`, `resumable` and `as2_upload` add operations to a session, and use its pacing and
    counting.
    """
    public = (
        "session",
        "user_session",
        "handles",
        "attrs",
        "paths",
        "errors",
        "limits",
        "digests.DigestRequest",
        "operation_ids",
        "write.buffers",
        "write.completeness",
        "failures.LOST",
        "failures.message_of",
        "failures.reason_of",
        "checksums",
        "whole_files",
        "whole_upload",
        "resumable",
        "stream_upload",
        "sender_view.Query",
        "overlap.Access",
        "overlap.AccessKind",
        "overlap.Turn",
        "as2_upload",
    )
    assert_no_violations(
        (path, line, f"imports {name}")
        for path in (ROOT / "protocols").rglob("*.py")
        for line, name in imports(path)
        if name.startswith("raftmft.files.") and not name.removeprefix("raftmft.files.").startswith(public)
    )


def test_scp_and_sftp_do_not_import_each_other() -> None:
    assert_no_violations(
        (path, line, f"imports {name}")
        for one, other in (("scp", "sftp"), ("sftp", "scp"))
        for path in (ROOT / "protocols/ssh" / one).glob("*.py")
        for line, name in imports(path)
        if name.startswith(f"raftmft.protocols.ssh.{other}.")
    )


def test_only_the_ssh_server_and_the_sftp_clients_import_asyncssh() -> None:
    assert {path.parent for path in modules() for _, name in imports(path) if name.split(".")[0] == "asyncssh"} == {
        ROOT / "protocols/ssh",
        ROOT / "outbound/sftp",
        ROOT / "outbound/remote",
        ROOT / "repository/storage",
    }
