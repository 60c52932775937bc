"""Does in a fork server (forked.py) the work that is the same in every process, so that its forks inherit the result.

Nothing here may start a thread, leave a descriptor open, or keep a secret that a fork would use.
"""

from __future__ import annotations

import functools
import gc
import importlib
import inspect
import pkgutil
import ssl
import sys
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from raftmft import cli
from raftmft.cluster import certificates
from raftmft.node.config.common.model import Resource
from raftmft.node.host import settings


def for_commands() -> None:
    """Warms up short commands, which import much only when they need it."""
    groups = [module.name for module in pkgutil.iter_modules(cli.__path__, "raftmft.cli.") if module.ispkg]
    _import_all("raftmft.cli", *groups, "raftmft.repository")
    _import(
        "rich.console",
        "rich.text",
        "raftmft.node.keys.publickeys",
        "raftmft.server.offline.backups",
        "raftmft.features.transfers.reports.formats",
        "raftmft.features.transfers.reports.receipts",
    )
    _build_validators()


def _import(*names: str) -> None:
    for name in names:
        importlib.import_module(name)


def _import_all(*packages: str) -> None:
    """Imports the modules that are directly in these packages, except programs."""
    for package in packages:
        modules = pkgutil.iter_modules(importlib.import_module(package).__path__)
        _import(*(f"{package}.{module.name}" for module in modules if module.name != "main"))


def _build_validators() -> None:
    """Builds the validators of the settings and the loaded models, which each fork would build at their first use."""
    settings._model()
    models = [Resource]
    for model in models:
        models += model.__subclasses__()
        model.model_rebuild()


def for_nodes() -> None:
    """Warms up nodes and their workers."""
    _import_all("raftmft.worker", "raftmft.protocols.https")
    _import("anyio._backends._trio", "segno")  # for the panel's live updates and QR codes
    _build_admin_api()
    _build_validators()
    _fill_node_caches()
    _use_tls()
    _prepare_workers()


@functools.cache
def for_backups() -> None:
    """Imports the tasks and the storage backends of a backup process."""
    _import_all("raftmft.features.backup.tasks", "raftmft.repository.storage")
    gc.freeze()


def _build_admin_api() -> None:
    """Leaves the patterns of the paths in the cache of `re`, and defines the models of the requests."""
    from raftmft.node.api import fields
    from raftmft.node.api.operations import build
    from raftmft.server.admin.app import admin_api
    from scripts.manual.stand_in import stand_in_node

    node = stand_in_node()
    operations, routes = admin_api(node, node.faults)
    build(operations, routes)
    for operation in operations:
        if operation.path.split("/")[3] in ("users", "config", "audit", "sessions", "files", "members"):  # used most
            for part in filter(None, (operation.where, operation.query, operation.body)):
                fields._model(part)


def _fill_node_caches() -> None:
    """Reads the panel's files and the signatures of the handlers of messages, and derives the codecs of commands."""
    from raftmft.server.panel.pages import static_files
    from raftmft.wire import commands
    from raftmft.wire.worker.routing import _marked_methods

    static_files()
    for kind in commands.COMMANDS:
        commands._command_encoder(kind)
        commands._command_decoder(kind)
    for name, module in list(sys.modules.items()):
        if name.startswith(
            ("raftmft.node.services.", "raftmft.node.auth.", "raftmft.node.chunks.chunks", "raftmft.worker.main")
        ):
            for _, service in inspect.getmembers(module, inspect.isclass):
                if service.__module__ == name:
                    _marked_methods(service)


def _use_tls() -> None:
    """Both copies of OpenSSL, Python's and that of `cryptography`, build their tables of algorithms at first use."""
    authority = certificates.make_authority("warm-up")
    with TemporaryDirectory() as folder:
        files = certificates.CertificateFiles(*(Path(folder, name) for name in ("authority", "certificate", "key")))
        certificates.write_member_files(files, authority.certificate, certificates.issue_member(authority, "member"))
        certificates.load_member(files)
        there = ssl.MemoryBIO()
        back = ssl.MemoryBIO()
        ends = (
            certificates.client_context(files).wrap_bio(back, there),
            certificates.server_context(files).wrap_bio(there, back, server_side=True),
        )
    for end in ends * 2:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    key = bytes(certificates.CLUSTER_KEY_SIZE)
    certificates.unseal(key, "name", certificates.seal(key, "name", b""))


def _prepare_workers() -> None:
    """Checks asyncssh's source once instead of in each worker, and uses the ciphers and key types once."""
    import asyncssh

    from raftmft.core.identity.credentials.host_keys import ECDSA, ED25519, MODERN
    from raftmft.node.keys.sshkeys import make_ssh_key
    from raftmft.protocols.ssh.options import server_options
    from raftmft.store.contentkeys import SECRET_SIZE, ContentKeys
    from raftmft.wire.worker.control import Settings
    from raftmft.worker import main

    main.assert_patched_names = functools.cache(main.assert_patched_names)
    main.assert_patched_names()
    ContentKeys().go_by([bytes(SECRET_SIZE)], encrypts=True)
    host_keys = [make_ssh_key(kind)[0] for kind in (ED25519, ECDSA)]
    server_options(Settings(MODERN, host_keys, [], 0, [], False), "warm-up", asyncssh.SSHServer)
