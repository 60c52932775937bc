"""The settings of a gateway, which are the options of `raftmft gateway run`."""

from __future__ import annotations

from dataclasses import dataclass

from raftmft.errors import ConfigError
from raftmft.text.passive import DEFAULT_PORTS, advertised_of, port_range_of

FILE_NAME = "gateway.json"
"""The only file in the data directory (identity.py)."""


@dataclass(frozen=True, slots=True)
class GatewaySettings:
    """A port for clients is off if it is 0. Raises ConfigError for a contradiction."""

    listen: str = "0.0.0.0"
    sftp_port: int = 2222
    https_port: int = 0
    ftp_port: int = 0
    ftp_implicit_port: int = 0
    ftp_passive_ports: str = DEFAULT_PORTS
    ftp_advertise: str = ""
    member_listen: str = ""
    """If empty, it is `listen`."""
    member_port: int = 7030
    max_connections: int = 10_000
    drain_timeout: int = 20

    def __post_init__(self) -> None:
        for name, parse in (("ftp_passive_ports", port_range_of), ("ftp_advertise", advertised_of)):
            try:
                parse(getattr(self, name))
            except ValueError as error:
                raise ConfigError(f"{option_of(name)}: {error}") from None
        if not self.client_ports:
            raise ConfigError("all ports for clients are off; give --sftp-port, --https-port or --ftp-port")
        passive = port_range_of(self.ftp_passive_ports) if self.ftp_port or self.ftp_implicit_port else ()
        taken: dict[int, str] = {}
        for name, port in {**self.client_ports, "member_port": self.member_port}.items():
            if port in taken or port in passive:
                other = taken.get(port, "ftp_passive_ports")
                raise ConfigError(f"{option_of(name)} and {option_of(other)} both have port {port}; change one")
            taken[port] = name

    @property
    def client_ports(self) -> dict[str, int]:
        """The ports for clients that are on, by the names of their fields."""
        names = ("sftp_port", "https_port", "ftp_port", "ftp_implicit_port")
        return {name: getattr(self, name) for name in names if getattr(self, name)}


def option_of(name: str) -> str:
    """Returns the command-line option of a field."""
    return f"--{name.replace('_', '-')}"
