"""Which mail servers the rules use, for features/mail/."""

from __future__ import annotations

from raftmft.core.machine.state_machine import Machine
from raftmft.core.options import LINK_MAIL_KEY
from raftmft.core.rules.store import RuleStore, all_actions
from raftmft.features.rules import specs
from raftmft.features.rules.model import Action
from raftmft.node.config.view import ConfigView
from raftmft.node.keys.vault import Sealer


def link_action(machine: Machine, vault: Sealer | None) -> dict[str, str] | None:
    """Returns the options of the first mail action of the rule in links.mail_rule, or None. Raises as Vault.open."""
    rule = machine.rules.all.get(machine.options.get(LINK_MAIL_KEY))
    actions = rule.spec["actions"] if rule else ()
    return next((specs.opened(one, vault)[2] for one in actions if Action.parse(one["line"]).name == "mail"), None)


def rules_using_cluster_server(view: ConfigView) -> list[str]:
    """Returns the names of the enabled rules that need the cluster's mail server."""
    store = RuleStore(view.catalog)
    return sorted(
        {
            rule.name
            for start in ('"mail ', '"report ')
            for rule in store.containing(start)
            if rule.spec["enabled"]
            and any(Action.parse(one["line"]).uses_cluster_mail for one in all_actions(rule.spec))
        }
    )
