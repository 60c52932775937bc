"""Every declared metric is exported in the Prometheus format."""

from __future__ import annotations

from prometheus_client.parser import text_string_to_metric_families

from raftmft.node.api.operations import build
from raftmft.server.admin.metrics import COUNTERS, GAUGES, Metrics
from tests.support.node.api_world import Client


async def test_metrics_are_current_and_need_no_token() -> None:
    values = {name: float(number) for number, name in enumerate((*GAUGES, *COUNTERS))}

    async def nobody(_: bytes) -> None:
        return None

    client = Client(build([], Metrics(lambda: values, "files", "a").open_routes()), nobody)
    for _ in range(2):
        answer = await client.ask("GET", "/metrics")
        assert answer.status == 200 and answer.headers["content-type"].startswith("text/plain")
        told = {
            sample.name: sample.value
            for family in text_string_to_metric_families(answer.body.decode())
            for sample in family.samples
        }
        assert {name: told[f"raftmft_{name}" + "_total" * (name in COUNTERS)] for name in values} == values
        assert told["raftmft_build_info"] == 1 and told["process_open_fds"] > 0
        values["sessions"] += 5
