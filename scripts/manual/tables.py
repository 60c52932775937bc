"""Generates the short reference pages: cluster options, host settings, metrics and exit codes."""

from __future__ import annotations

import dataclasses
import json
from collections import defaultdict
from typing import Any, Literal, get_args, get_origin, get_type_hints

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from raftmft.cli.common.exit_codes import MEANINGS
from raftmft.core.fs.origins import ORIGINS, POLICIES
from raftmft.core.option_types import Option
from raftmft.core.options import ENCRYPTION_KEY, OPTIONS
from raftmft.node.host.settings import Settings
from raftmft.server.admin.metrics import Metrics
from raftmft.server.offline.bootstrap import DEFAULT_REPLICAS
from raftmft.wire.client_guesses import Guess
from scripts.manual.markup import bounds, codes, page, paragraph, sentence, table
from scripts.manual.stand_in import stand_in_node

_DEFAULTS_FROM_STATE = {"replicas": f"`{DEFAULT_REPLICAS}`", ENCRYPTION_KEY: "`on`"}
"""A new cluster stores its own default for these options, which overrides the one in OPTIONS."""
_TYPES: dict[Any, str] = {str: "String", int: "Integer", bool: "Boolean", tuple[str, ...]: "List of strings"}


def options_page() -> str:
    """Returns docs/reference/options.md."""
    return page(
        "Cluster options",
        "`raftmft/core/options.py`",
        paragraph(
            "Options apply to the whole cluster. Change one with `raftmft config set KEY VALUE`, as described "
            "in [Configure a cluster](../operations/configuration.md). An empty value restores the default."
        ),
        *(block for option in OPTIONS.values() for block in _option(option)),
    )


def _option(option: Option) -> tuple[str, ...]:
    default = _DEFAULTS_FROM_STATE.get(option.key) or (f"`{option.default}`" if option.default else "Empty")
    allowed = codes(option.allowed.replace(" or ", ", ").split(", ")) if option.kind == "word" else ""
    facts = [f"- Default: {default}", f"- Values: {allowed or sentence(option.allowed).removesuffix('.')}"]
    return f"## {option.key}", paragraph(sentence(option.help)), "\n".join(facts)


def client_guesses_page() -> str:
    """Returns docs/reference/client-guesses.md."""
    return page(
        "Guesses about clients",
        "`raftmft/wire/client_guesses.py`",
        paragraph(
            "Where a protocol does not say what a client intends, the server infers it from the client's name "
            "or requests. See also [what a sender sees](uploads.md#what-a-sender-sees)."
        ),
        table(("Client or request", "Result", "Reason"), [(guess.sign, guess.effect, guess.reason) for guess in Guess]),
    )


def settings_page() -> str:
    """Returns docs/reference/settings.md."""
    hints = get_type_hints(Settings)
    return page(
        "Host settings (raftmft.toml)",
        "`raftmft/node/host/settings.py`",
        paragraph(
            "Settings apply to one host. They are in the file `raftmft.toml` in the data directory, which "
            "`raftmft init`, `raftmft join` and `raftmft restore` create. The node reads the file when it "
            "starts, and the default applies to any key that is absent. See "
            "[Configure a cluster](../operations/configuration.md#settings-of-one-host)."
        ),
        table(
            ("Key", "Default", "Values", "Description"),
            [_setting_row(field, hints[field.name]) for field in dataclasses.fields(Settings)],
        ),
    )


def _setting_row(field: dataclasses.Field[Any], hint: Any) -> tuple[str, str, str, str]:
    default = "Required" if field.default is dataclasses.MISSING else f"`{json.dumps(field.default)}`"
    if get_origin(hint) is Literal:
        values = codes(map(json.dumps, get_args(hint)))
    else:
        values = bounds(field.metadata.get("ge"), field.metadata.get("le")) or _TYPES[hint]
    return f"`{field.name}`", default, values, field.metadata["description"]


def metrics_page() -> str:
    """Returns docs/reference/metrics.md."""
    features = stand_in_node().features.all()
    families = list(Metrics(lambda: defaultdict(float), "cluster", "member", features).collect())
    for label, gauges, counters in filter(None, (feature.labeled for feature in features)):
        for kind, texts in ((GaugeMetricFamily, gauges), (CounterMetricFamily, counters)):
            for name, text in texts.items():
                families.append(family := kind(f"raftmft_{name}", text, labels=[label]))
                family.add_metric(["name"], 0)
    return page(
        "Metrics",
        "`raftmft/server/admin/metrics.py`, `raftmft/node/runtime/meters.py` and the features",
        paragraph(
            "Each node serves these metrics in the Prometheus format at `/metrics` on its admin port. "
            "[Monitoring and logs](../operations/monitoring.md) shows how to collect them."
        ),
        paragraph(
            "A histogram consists of the usual `_bucket`, `_sum` and `_count` series. The node also exports "
            "the standard `process_*` metrics of its own process, such as CPU time and memory."
        ),
        table(("Name", "Type", "Description"), sorted(map(_metric_row, families))),
    )


def _metric_row(family: Metric) -> tuple[str, str, str]:
    suffix = {"counter": "_total", "info": "_info"}.get(family.type, "")
    labels = sorted({label for sample in family.samples for label in sample.labels} - {"le"})
    description = sentence(family.documentation) + (f" Labels: {codes(labels)}." if labels else "")
    return f"`{family.name}{suffix}`", "gauge" if family.type == "info" else family.type, description


def file_policies_page() -> str:
    """Returns docs/reference/file-policies.md."""
    return page(
        "File policies",
        "`raftmft/core/fs/origins.py`",
        paragraph(
            "The origin of a file decides which policies apply to it. The rights, the patterns of `--names` "
            "without and with `!`, and the size (`--max-upload`) are the sender's "
            "[limits](../accounts/limits.md). The quota and the [inspection](../automation/inspection.md) are "
            "those of the target. Legal holds and write-once periods apply to every origin."
        ),
        table(
            ("Origin", *POLICIES),
            [
                (origin.title, *("Exempt" if policy in origin.exempt else "Applies" for policy in POLICIES))
                for origin in ORIGINS
            ],
        ),
        paragraph(
            "For unpacked and decrypted files, see also [Limits of the sender](actions.md#limits-of-the-sender)."
        ),
    )


def exit_codes_page() -> str:
    """Returns docs/reference/exit-codes.md."""
    return page(
        "Exit codes",
        "`raftmft/cli/common/exit_codes.py`",
        paragraph(
            "A `raftmft` command exits with one of these codes. The [command reference](commands.md) says what "
            "counts as a problem for each command that runs a check."
        ),
        table(("Code", "Meaning"), [(str(code), meaning) for code, meaning in MEANINGS.items()]),
    )
