"""The syslog receiver of the audit log."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import AfterValidator, Field

from raftmft.errors import ConfigError
from raftmft.node.resources.common import values
from raftmft.node.resources.common.model import Resource
from raftmft.text.addresses import address_of, address_text

MAX_PEM_CHARS = 32_768


def _address(text: str) -> str:
    try:
        return address_text(*address_of(text))
    except ConfigError as error:
        raise ValueError(str(error)) from None


def _authority(pem: str) -> str:
    if "PRIVATE KEY" in pem:
        raise ValueError("it holds a private key; give only the authority's certificate")
    return pem


class Syslog(Resource):
    """The receiver to which the audit log is sent."""

    unknown: ClassVar[str] = "the syslog receiver has no"

    address: Annotated[values.Text, AfterValidator(_address)] = Field(description="HOST:PORT")
    ca: Annotated[str, Field(max_length=MAX_PEM_CHARS), AfterValidator(_authority)] = Field(
        description="the receiver's authority, as PEM")
    format: Literal["json", "cef"] = Field("json", description="of each message")


class SyslogInFile(Syslog):
    """The receiver to which the audit log is sent."""

    identity: values.Secret = Field(None, description="a client certificate and its key, as PEM")
