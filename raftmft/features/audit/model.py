"""The syslog receiver of the audit log."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import AfterValidator, Field

from raftmft.errors import ConfigError
from raftmft.node.config.common import values
from raftmft.node.config.common.model import Resource
from raftmft.text.addresses import address_of, address_text

MAX_PEM_CHARS = 32_768


def _address(text: str) -> str:
    try:
        return address_text(*address_of(text))
    except ConfigError as error:
        raise ValueError(str(error)) from None


def _authority(pem: str) -> str:
    if "PRIVATE KEY" in pem:
        raise ValueError("it contains a private key; give only the CA certificate")
    return pem


class Syslog(Resource):
    """The receiver to which the audit log is sent."""

    unknown: ClassVar[str] = "the syslog receiver has no field"

    address: Annotated[values.Text, AfterValidator(_address)] = Field(description="the receiver's address, HOST:PORT")
    ca: Annotated[str, Field(max_length=MAX_PEM_CHARS), AfterValidator(_authority)] = Field(
        description="the CA certificate that verifies the receiver, in PEM format"
    )
    format: Literal["json", "cef"] = Field("json", description="the format of the messages; default: json")


class SyslogInFile(Syslog):
    """The receiver to which the audit log is sent."""

    identity: values.Secret = Field(None, description="a reference to a client certificate and its key, in PEM format")
