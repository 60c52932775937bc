"""Lets a command that needs no cluster use a proxy and expiring credentials, with the code of a node."""

from __future__ import annotations

import os
import threading
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from raftmft.cli.common.output import print_warnings
from raftmft.errors import ConfigError, RaftmftError
from raftmft.node.egress import credential_programs, proxies, running
from raftmft.node.egress.errors import Failed
from raftmft.node.host.settings import Settings, parse, render
from raftmft.outbound.buckets.credentials import words_of
from raftmft.outbound.dialer import DialRoute
from raftmft.repository.storage.locations import StorageLocation

_ONE_LOOP = threading.Lock()


def with_settings(settings: Settings, **changes: Any) -> Settings:
    """Returns the settings with the changes that are not empty. Raises ConfigError."""
    given = {name: value for name, value in changes.items() if value}
    if "proxy" in given:
        given.setdefault("proxy_password_file", "")
    return parse(render(replace(settings, **given)), "these options")


def for_this_user(location: StorageLocation, proxy: str, password_file: str) -> StorageLocation:
    """The proxy is used for any destination. The program runs as the user of this command, and with its environment.

    Raises ConfigError.
    """
    settings = with_settings(Settings("this host", "localhost"), proxy=proxy, proxy_password_file=password_file)
    route = _blocking(proxies.route_of_proxy, settings) if proxy and location.endpoint else None
    return _reached(location, settings, route, partial(running.run, env=dict(os.environ)))


def for_restore(
    location: StorageLocation,
    settings: Settings,
    *,
    is_container: bool,
    proxy: str,
    password_file: str,
    command_user: str,
) -> tuple[StorageLocation, Settings]:
    """Returns the settings with which the restored node can go on reading the location. Raises ConfigError.

    The location is reached with those settings, so that an error that the node would get appears here.
    """
    if is_container and (proxy or password_file or command_user):
        raise ConfigError(
            "a container takes its settings from the environment; omit --proxy, --proxy-password-file "
            "and --command-user, and set them there"
        )
    command = location.options.get("credential_process")
    programs = words_of(command)[:1] if command and not is_container else []
    settings = with_settings(
        settings,
        proxy=proxy,
        proxy_password_file=password_file,
        command_user=command_user,
        commands=tuple(dict.fromkeys([*settings.commands, *programs])),
    )
    route = None
    if settings.proxy and location.endpoint:
        route = _blocking(proxies.route, None, settings, *location.endpoint)
        if proxy and not route.proxy:
            print_warnings(
                [
                    f"--proxy is not used for {location}, because a node connects directly to its own host, to "
                    "link-local addresses and to those in proxy_bypass"
                ]
            )
    return _reached(location, settings, route, partial(running.run_allowed, settings)), settings


def _reached(
    location: StorageLocation, settings: Settings, route: DialRoute | None, run: Callable[..., Awaitable[running.Ran]]
) -> StorageLocation:
    if route is not None:
        location = replace(location, resolve=lambda host, port: route)
    if issuer := location.issuer:
        source = (
            credential_programs.Program(issuer, run)
            if isinstance(issuer, str)
            else credential_programs.Tokens(None, settings, issuer)
        )
        location = replace(location, issue=lambda _, refused: _blocking(source.get, refused))
    return location


def _blocking[T](function: Callable[..., Awaitable[T]], *arguments: object) -> T:
    try:
        with _ONE_LOOP:
            return trio.run(function, *arguments)
    except Failed as failure:
        raise RaftmftError(str(failure)) from None
