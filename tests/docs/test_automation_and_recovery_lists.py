"""The lists in the pages on automation and recovery name everything that the code declares."""

from __future__ import annotations

import re
from collections.abc import Collection

import pytest
from pydantic import BaseModel

from raftmft.core.as2 import messages, terms
from raftmft.core.audit.kinds import FAILURE_KINDS, REASONS
from raftmft.core.fs import content_registry
from raftmft.core.fs.opens import _OUTCOMES
from raftmft.core.protocols import SESSION_PROTOCOLS, SFTP
from raftmft.core.pulls import files
from raftmft.core.retention.restore.plan import CHANGES
from raftmft.core.rules.triggers import TRIGGERS
from raftmft.features.as2.model import IdentityCertificate, IdentityInFile, PartnerCertificate, PartnerInFile
from raftmft.features.connections.model import ConnectionInFile
from raftmft.features.expectations.model import Expectation
from raftmft.features.pulls.model import PullJob
from raftmft.features.pulls.planning import Action
from raftmft.features.rules.model import ACTIONS, INSPECTORS
from raftmft.features.rules.schema import PLACEHOLDER_HELP
from raftmft.features.transfers.indexing.steps import STEP_KINDS
from raftmft.outbound.remote.base import ConnectionStep
from tests.support.manual.fences import CHECKOUT

pytestmark = pytest.mark.slow


def section(page: str, title: str) -> str:
    """Returns the text from a heading to the next one, without its examples."""
    text = re.sub(r"(?s)```.*?```", "", (CHECKOUT / "docs" / page).read_text())
    return text.split(f"# {title}\n")[1].split("\n#")[0]


def fields(*models: type[BaseModel]) -> set[str]:
    return {field.alias or name for model in models for name, field in model.model_fields.items()}


def options(*actions: str) -> set[str]:
    """Omits the options that the manual describes once for all actions."""
    return {name for action in actions for name in ACTIONS[action].options} - {"ca", "overwrite", "name"}


LISTS: dict[tuple[str, str], Collection[str]] = {
    ("reference/rules.md", "Triggers"): TRIGGERS,
    ("automation/rules.md", "Conditions"): SESSION_PROTOCOLS,
    ("automation/rules.md", "Actions"): ACTIONS,
    ("reference/rules.md", "Placeholders"): ["{{" + name + "}}" for name in PLACEHOLDER_HELP],
    ("reference/actions.md", "Tests"): ACTIONS.keys() - {"delete"},
    **{("reference/actions.md", name): options(name) for name in ("push", "mail", "webhook")},
    ("reference/actions.md", "amqp and kafka"): options("amqp", "kafka"),
    **{("reference/actions.md", name): options(name) for name in ("unzip", "zip", "convert")},
    ("reference/actions.md", "encrypt and decrypt"): options("encrypt", "decrypt"),
    ("reference/tracking.md", "Reports"): options("report"),
    ("reference/actions.md", "Inspectors"): INSPECTORS,
    ("reference/partner-servers.md", "Steps of a test"): set(ConnectionStep) - {ConnectionStep.TRANSFER},
    ("reference/api/connections.md", "POST /api/v1/connections"): fields(ConnectionInFile),
    ("reference/pull-jobs.md", "Actions of a dry run"): list(Action),
    ("reference/api/jobs.md", "POST /api/v1/jobs"): fields(PullJob),
    ("reference/pull-jobs.md", "Each file is taken once"): files.STATES,
    ("reference/api/expectations.md", "POST /api/v1/expectations"): fields(Expectation),
    ("reference/tracking.md", "Steps of a timeline"): {kind.step for kind in STEP_KINDS.values()},
    ("reference/tracking.md", "Reasons for failures"): REASONS,
    ("recovery/recover-cluster.md", "Missing content"): [kind.name for kind in content_registry.KINDS],
    ("reference/recovery.md", "Restoring files"): CHANGES,
    ("reference/rules.md", "When a download is complete"): _OUTCOMES.values(),
    ("reference/rules.md", "Attempts in the audit log"): ACTIONS.keys() - {"delete"},
    ("reference/tracking.md", "Audit records of failures"): FAILURE_KINDS,
    ("reference/tracking.md", "The protocol of a record"): set(SESSION_PROTOCOLS) - {SFTP},
    ("reference/as2.md", "Algorithms"): {*terms.SIGNING, *terms.ENCRYPTION} - {"none"},
    ("reference/commands/automation-and-audit.md", "raftmft connection add"): [
        "--" + name.removesuffix("_s").replace("_", "-").replace("headers", "header")
        for name in terms.FIELDS
        if name != "as2_partner"
    ],
    ("reference/as2.md", "States of a message"): messages.STATES,
    ("reference/as2.md", "Export and apply"): fields(
        IdentityInFile, PartnerInFile, IdentityCertificate, PartnerCertificate
    ),
}


@pytest.mark.parametrize(("page", "title"), LISTS)
def test_a_section_lists_every_declared_name(page: str, title: str) -> None:
    text = section(page, title)
    names = LISTS[page, title]
    assert names
    assert not [name for name in names if not re.search(rf"`{re.escape(name)}[`=: ]", text)]


def test_the_description_of_a_receipt_lists_every_protocol() -> None:
    (line,) = re.findall(r"- the protocol: .*", section("reference/tracking.md", "Contents of a receipt"))
    assert not [name for name in SESSION_PROTOCOLS if name.upper() not in line]
