"""Plans the section expectations."""

from __future__ import annotations

import json
from functools import partial

from raftmft.core.expectations import records
from raftmft.core.expectations.commands import ExpectationSet
from raftmft.core.expectations.store import ExpectationStore
from raftmft.core.identity.access.fields import Fields
from raftmft.core.mail.server import stored_server
from raftmft.core.rules.commands import RuleSet
from raftmft.core.rules.store import RuleStore, triggers_of
from raftmft.core.rules.triggers import FILE_MISSED
from raftmft.features.expectations import holiday_report, references
from raftmft.features.expectations.model import NO_MAIL_SERVER, Expectation, changed
from raftmft.features.expectations.schedule import set_command
from raftmft.node.config.common.spelling import new_name
from raftmft.node.config.impact import some_of
from raftmft.node.config.plan import ConfigPlan, Phase, about, differences
from raftmft.node.config.renames import check_no_rename_undone
from raftmft.node.config.sections import Export, without_defaults
from raftmft.node.config.stored import OnDemand, StoredConfig
from raftmft.text.display import counted

KIND = "expectation"
SECTION = "expectations"


def plan_all(plan: ConfigPlan) -> None:
    """Needs `plan.names`. Also reports each expectation that names something that is missing afterwards."""
    store = _store(plan.stored)
    present = OnDemand(store.get, lambda: {one.name: one for one in store.all()})
    listed = plan.entries(SECTION, KIND, present, partial(new_name, KIND))
    stored = plan.affected(present, listed)
    remaining = {name: one.spec for name, one in stored.items() if name in listed or not plan.prunes(SECTION)}
    for name, given in listed.items():
        with about(KIND, name):
            if given is not None:
                remaining[name] = _plan_one(plan, name, given, stored.get(name))
    has_server = plan.document.get("mail") or (stored_server(plan.stored.settings) and not plan.prunes("mail"))
    if not has_server and (notifying := [name for name in listed if "notify" in remaining[name]]):
        plan.warn(f"{KIND} {some_of(notifying)}: {NO_MAIL_SERVER}")
    new = {name: remaining[name] for name in listed if name not in stored}
    silent = [name for name, spec in new.items() if spec["enabled"] and "notify" not in spec]
    if silent and not _has_rule_on_misses(plan):
        plan.warn(f"{KIND} {some_of(silent)}: nobody will be told of a miss; add notify, or a rule on file-missed")
    for name in sorted(stored.keys() - remaining.keys()):
        plan.add(Phase.DEPENDENTS, ExpectationSet(name, "", stored[name].version, actor=plan.actor))
        plan.describe("remove", KIND, name)
        if misses := plan.stored.view.total("misses WHERE name = ?", name).number:
            plan.lose(f"remove {KIND} {name}", [f"its history of {counted(misses, 'miss', 'misses')} is deleted"])
    for name, spec in sorted(remaining.items()):
        _report_missing(plan, name, records.Terms.of(spec), is_listed=listed.get(name) is not None)


def _store(stored: StoredConfig) -> ExpectationStore:
    return ExpectationStore(stored.state, stored.settings)


def _has_rule_on_misses(plan: ConfigPlan) -> bool:
    """Returns whether any rule runs on file-missed afterwards, whatever its conditions. Rules are planned first."""
    planned = {step.name: step.spec for step in plan.steps if isinstance(step, RuleSet)}
    kept = [rule.spec for rule in RuleStore(plan.stored.catalog).containing(FILE_MISSED) if rule.name not in planned]
    changed_specs = [json.loads(spec) for spec in planned.values() if spec]
    return any(FILE_MISSED in triggers_of(spec) for spec in (*kept, *changed_specs))


def _plan_one(plan: ConfigPlan, name: str, given: Fields, present: records.StoredExpectation | None) -> Fields:
    spec = changed({}, given)
    check_no_rename_undone(plan, present and present.spec, spec)
    if present is None or spec != present.spec:
        plan.add(Phase.DEPENDENTS, set_command(name, spec, present.version if present else 0, plan.now_ms, plan.actor))
        defaults = Expectation.defaults()
        plan.describe(
            "change" if present else "add",
            KIND,
            name,
            differences(defaults | (present.spec if present else {}), defaults | spec, is_new=not present),
        )
        if present and "notify" in present.spec and "notify" not in given:
            plan.warn(f"{KIND} {name}: the file omits notify, which ends the mail to {some_of(present.spec['notify'])}")
        if present is None or spec["holidays"] != present.spec["holidays"]:
            for line in holiday_report.warnings(spec, plan.now_ms):
                plan.warn(f"{KIND} {name}: {line}")
    return spec


def _report_missing(plan: ConfigPlan, name: str, terms: records.Terms, *, is_listed: bool) -> None:
    for kind, missing in references.references(terms) if terms.enabled else ():
        if plan.exists(kind, missing):
            continue
        if plan.stored.catalog.has(kind, missing):
            plan.lose(
                f"remove {kind} {missing}", [f"{KIND} {name} names it; without it, {references.consequence(terms)}"]
            )
        elif is_listed:
            plan.warn(f"{KIND} {name}: {kind} {missing} does not exist, so {references.consequence(terms)}")


def export_expectations(export: Export) -> Fields:
    """Returns the section."""
    defaults = Expectation.defaults()
    return {one.name: without_defaults(defaults | one.spec, defaults) for one in _store(export.stored).all()}
