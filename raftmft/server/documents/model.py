"""The configuration file of `raftmft apply` and `raftmft export`: its sections, and its JSON Schema."""

from __future__ import annotations

from functools import cache
from typing import Any, NamedTuple

from pydantic import ConfigDict, Field, create_model

from raftmft.core.identity.access.fields import FOLDER, GROUP
from raftmft.features.accounts.model import Ban, ProviderInFile, UserCa, UserProviderInFile
from raftmft.features.audit.model import SyslogInFile
from raftmft.features.connections.model import ConnectionInFile
from raftmft.features.expectations.model import Expectation
from raftmft.features.pulls.model import PullJob
from raftmft.features.retention.model import RetentionPolicy
from raftmft.features.rules.model import Rule
from raftmft.node.auth.directory.model import DirectoryInFile
from raftmft.node.config.common.model import Fields, Resource
from raftmft.node.config.options import OptionValues
from raftmft.node.config.tenants import MODELS, UserInFile

LEFT_OUT = "left_out"
"""The key that lists omissions in an export whose format has no comments. `apply` ignores it."""


class Section(NamedTuple):
    """A section maps names to resources of its `model`, or, unless `is_named`, is one resource itself."""

    model: type[Resource]
    help: str
    needs_admin: bool = False
    is_named: bool = True


SECTIONS = {
    "options": Section(OptionValues, "cluster-wide options", needs_admin=True, is_named=False),
    "folders": Section(MODELS[FOLDER], "shared folders, by name"),
    "groups": Section(MODELS[GROUP], "groups, by name"),
    "directories": Section(DirectoryInFile, "LDAP directories, by name", needs_admin=True),
    "users": Section(UserInFile, "users, by name"),
    "connections": Section(ConnectionInFile, "connections to partners' servers, by name", needs_admin=True),
    "rules": Section(Rule, "rules and inspections, by name", needs_admin=True),
    "expectations": Section(Expectation, "expected files, by name"),
    "jobs": Section(PullJob, "pull jobs, by name", needs_admin=True),
    "retention": Section(RetentionPolicy, "retention policies, by /:FOLDER or /USER", needs_admin=True),
    "user_cas": Section(UserCa, "certificate authorities for user logins, by name"),
    "bans": Section(Ban, "permanent bans, by address or network"),
    "oidc": Section(ProviderInFile, "the OpenID Connect provider", needs_admin=True, is_named=False),
    "user_oidc": Section(UserProviderInFile, "the users' OpenID Connect provider", needs_admin=True, is_named=False),
    "syslog": Section(SyslogInFile, "the syslog receiver of the audit log", needs_admin=True, is_named=False),
}


@cache
def schema() -> Fields:
    """Returns the JSON Schema of the file. It describes fields and types; only `apply` checks every value."""
    nothing = create_model("Nothing", __base__=Resource)
    fields: Fields = {LEFT_OUT: (list[str], Field([], description="what the export does not contain; ignored"))}
    for name, section in SECTIONS.items():
        model: Any = section.model
        annotation = dict[str, model | None] if section.is_named else model | nothing
        fields[name] = annotation | None, Field(None, description=section.help)
    document = create_model("raftmft configuration", __config__=ConfigDict(extra="forbid"), **fields)
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **document.model_json_schema()}
