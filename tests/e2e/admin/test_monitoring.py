"""A node as Prometheus, a collector of traces and a terminal see it."""

import json
import os
import pty
import re
import shutil
import ssl
import subprocess
import sys
import termios
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
import yaml
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from raftmft.cli.server.dev import free_ports
from raftmft.cluster.certificates import write_file
from tests.support import tiers
from tests.support.cluster.harness import RAFTMFT, wait_for
from tests.support.process_tree import workers_of
from tests.support.readiness import readable
from tests.support.suite import forked

ROOT = Path(__file__).parents[3]
RULES = ROOT / "deploy/prometheus"
ALERTS = yaml.safe_load((RULES / "alerts.yml").read_text())["groups"][0]["rules"]


def program(name):
    return shutil.which(name, path=f"{sys.prefix}/bin:{os.environ['PATH']}") or pytest.skip("Prometheus is missing")


class Collector(BaseHTTPRequestHandler):
    def do_POST(self):
        assert self.path == "/v1/traces"
        request = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["content-length"])))
        self.server.spans.extend(
            span for one in request.resource_spans for scope in one.scope_spans for span in scope.spans
        )
        self.send_response_only(200)
        self.end_headers()


@pytest.fixture
def collector():
    with ThreadingHTTPServer(("127.0.0.1", 0), Collector) as server:
        server.spans = []
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def node(collector, clusters):
    """It sends traces, and speaks TLS on loopback, by a certificate of its own for want of the site's."""
    lone = clusters(1, start=False)
    settings = lone.folder / "n1/raftmft.toml"
    settings.write_text(
        settings.read_text()
        + 'admin_certificate = "missing.pem"\n'
        + f'traces_endpoint = "http://127.0.0.1:{collector.server_port}"\n'
    )
    return lone.start()


@pytest.fixture(scope="module")
def used_node(module_clusters):
    """A node whose audit log has records of several kinds, for the tests that only read."""
    lone = module_clusters(1)
    lone.sftp("n1", f"put {__file__} a\nget a /dev/null\nrename a b\n")
    lone.sftp_with_password("n1", "", "wrong")
    lone.run("user", "set", "demo", "--quota", "100k")
    return lone


def scrape(node):
    context = ssl.create_default_context(cafile=node.folder / "n1/keys/ca.crt")
    with urlopen(node.node("n1")["admin"].replace("http", "https") + "/metrics", context=context, timeout=60) as answer:
        return answer.read().decode()


def counts(node):
    return {
        name: float(value) for name, value in re.findall(r"(?m)^raftmft_(\w+_(?:count|total)\S*) (.*)", scrape(node))
    }


def test_transfers_and_logins_are_counted_by_result_and_outlive_their_worker(node, tmp_path):
    node.run("user", "set", "demo", "--quota", "100k")
    (tmp_path / "big").write_bytes(os.urandom(200_000))
    node.sftp("n1", f"put {__file__} a\nget a {tmp_path}/a\n-put {__file__} no/a\n-put {tmp_path}/big\n")
    node.sftp_with_password("n1", "", "wrong")
    node.run("user", "set", "demo", "--quota", "0")
    os.truncate(tmp_path / "big", 1 << 30)
    with subprocess.Popen(node.sftp_command("n1", "-l", "8000"), stdin=subprocess.PIPE, bufsize=0) as client:
        try:
            client.stdin.write(f"put {tmp_path}/big slow\n".encode())
            wait_for("the upload", lambda: b"/slow" in node.run("file", "list", "--uploading").stdout)
        finally:
            client.kill()
    wanted = {
        f'upload_duration_seconds_count{{result="{result}"}}': 1
        for result in ("ok", "refused", "failed", "interrupted")
    }
    wanted |= {
        'download_duration_seconds_count{result="ok"}': 1,
        'logins_total{result="ok"}': 2,
        'logins_total{result="refused"}': 1,
    }
    wanted |= {
        f'client_failures_total{{kind="upload_failed",reason="{reason}"}}': 1
        for reason in ("not_found", "quota", "connection_lost")
    }
    before = wait_for("the counts", lambda: wanted.items() <= (seen := counts(node)).items() and seen)
    assert min(before[name] for name in ("operations_total", "commit_duration_seconds_count")) > 5
    (worker,) = workers_of(node.pid("n1"))
    os.kill(worker, 9)
    wait_for("another worker", lambda: node.sftp("n1", "ls\n", check=False).returncode == 0)
    after = wait_for(
        "its report", lambda: (seen := counts(node))["operations_total"] > before["operations_total"] and seen
    )
    assert all(after[name] >= value for name, value in before.items())


@pytest.mark.timings({"traces.SEND_EVERY_MS": 200})
@pytest.mark.timings({"files.inline.MAX_AGE_S": 60.0})
def test_a_trace_leads_from_the_request_through_the_node_to_raft(node, collector):
    def chains():
        known = {(span.trace_id, span.span_id): span for span in list(collector.spans)}

        def chain(span):
            return () if span is None else (*chain(known.get((span.trace_id, span.parent_span_id))), span.name)

        return set(map(chain, known.values()))

    (node.folder / "large").write_bytes(bytes(1 << 20))
    node.sftp("n1", f"put {__file__} traced\nput {node.folder}/large large\nls\n")
    wait_for(
        "the spans",
        lambda: (
            chains()
            >= {
                ("sftp close", "fs.publish", "raft commit"),
                ("sftp opendir", "fs.list", "raft read"),
                ("sftp write",),
                ("sftp close", "fs.put", "raft commit"),
                ("sftp readdir",),
            }
        ),
    )
    assert not any(span.status.code for span in collector.spans if span.name == "sftp readdir")


def test_optional_libraries_are_not_imported_at_startup():
    names = subprocess.check_output(
        [sys.executable, "-c", "import sys, raftmft.server.process, raftmft.worker.main\nprint(*sys.modules)"],
        text=True,
    ).split()
    assert "trio" in names and not {"opentelemetry", "authlib", "requests", "segno"} & set(names)


def split_alert_tests(folder):
    """Writes each test of alerts_test.yml to its own file, with the rules that read its series. Yields the files.

    promtool evaluates every loaded rule at every step, which is slow, and a rule without input has no result.
    """
    # The tests are copied as text, because PyYAML reads a series such as 0x200 as a hexadecimal number.
    header, *texts = re.split(r"(?m)^(?=  - name: )", (RULES / "alerts_test.yml").read_text())
    assert len(texts) == len(ALERTS)
    (group,) = yaml.safe_load((RULES / "alerts.yml").read_text())["groups"]
    for text in texts:
        (test,) = yaml.safe_load(text)
        metrics = {series["series"].partition("{")[0] for series in test["input_series"]}
        rules = [rule for rule in group["rules"] if metrics.intersection(re.findall(r"\w+", rule["expr"]))]
        rule_file = folder / f"{test['name']}.yml"
        test_file = folder / f"{test['name']}_test.yml"
        rule_file.write_text(json.dumps({"groups": [group | {"rules": rules}]}))
        test_file.write_text(header.replace("[alerts.yml]", f"[{rule_file.name}]") + text)
        yield test_file


def test_every_alert_is_tested_and_has_its_page(tmp_path):
    subprocess.run([program("promtool"), "check", "rules", "alerts.yml"], cwd=RULES, check=True)
    files = tiers.scaled(list(split_alert_tests(tmp_path)), ["alerts_test.yml"])
    subprocess.run([program("promtool"), "test", "rules", *files], cwd=RULES, check=True)
    names = [rule["alert"] for rule in ALERTS]
    assert names == [test["name"] for test in yaml.safe_load((RULES / "alerts_test.yml").read_text())["tests"]]
    assert names == re.findall(r"(?m)^## (.*)", (ROOT / "docs/operations/runbook.md").read_text())


def test_prometheus_scrapes_over_verified_tls_and_has_data_for_every_chart(node, tmp_path):
    node.sftp("n1", f"put {__file__} a\nget a {tmp_path}/a\n")
    write_file(tmp_path / "pass", b"a long passphrase of ours")
    (tmp_path / "far").mkdir()
    node.run("backup", "target", "add", "far", str(tmp_path / "far"), "--passphrase-file", str(tmp_path / "pass"))
    node.run("backup", "run", "far")
    node.run("connection", "add", "bank", "ftps://anna@127.0.0.1:1", "--password-file", str(tmp_path / "pass"))
    node.run("job", "add", "statements", "--connection", "bank", "--user", "demo")
    text = scrape(node)
    (port,) = free_ports(1)
    subprocess.run([program("promtool"), "check", "metrics"], input=text, text=True, check=True)
    assert set(re.findall(r"raftmft_\w+", str(ALERTS))) <= set(re.findall(r"(?m)^\w+", text))
    config = yaml.safe_load((RULES / "prometheus.yml").read_text())
    config["scrape_configs"][0] |= {
        "scrape_interval": "2s",
        "static_configs": [{"targets": [node.node("n1")["admin"].removeprefix("http://")]}],
    }
    (tmp_path / "prometheus.yml").write_text(json.dumps(config))
    for file in (RULES / "alerts.yml", node.folder / "n1/keys/ca.crt"):
        shutil.copy(file, tmp_path)

    def result(query):
        query = urlencode({"query": query.replace("$job", "raftmft").replace("$__rate_interval", "5m")})
        try:
            with urlopen(f"http://127.0.0.1:{port}/api/v1/query?{query}", timeout=60) as answer:
                return json.load(answer)["data"]["result"]
        except OSError:
            return None

    with subprocess.Popen(
        [
            program("prometheus"),
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            f"--web.listen-address=127.0.0.1:{port}",
        ],
        cwd=tmp_path,
    ) as prometheus:
        try:
            for panel in json.loads((ROOT / "deploy/grafana/raftmft.json").read_text())["panels"]:
                for target in panel["targets"]:
                    wait_for(target["expr"], lambda target=target: result(target["expr"]))
        finally:
            prometheus.kill()


@contextmanager
def terminal(node, line):
    """A command on 80 columns; gives what reads its output up to a text, or to its end."""
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (40, 80))

    def read(until=None):
        seen = b""
        while until is None or until.encode() not in seen:
            assert readable(ours, timeout_s=60), seen
            try:
                seen += os.read(ours, 1 << 16)
            except OSError:
                assert until is None, seen
                break
        return seen.decode()

    env = {name: value for name, value in os.environ.items() if name.startswith(forked.READ_AT_START)}
    with forked.popen(
        [*RAFTMFT, *line.split(), "--data-dir", node.folder / "n1"], stdout=theirs, env={**env, "TERM": "xterm"}
    ) as process:
        os.close(theirs)
        try:
            yield read
        finally:
            process.kill()
            os.close(ours)


@pytest.mark.parametrize(
    "line",
    [
        "status",
        "member list",
        "cert list",
        "hostkey list",
        "config list",
        "user list",
        "user key list demo",
        "audit query --limit 30",
    ],
)
def test_a_table_fits_80_columns_with_its_fingerprints_whole(used_node, line):
    with terminal(used_node, line) as read:
        shown = re.sub(r"\x1b\[\d+m", "", read())
    assert 20 < max(map(len, shown.splitlines())) <= 80, shown
    for word in re.findall(r"SHA256:\S+|\b[0-9a-f]{16,}", used_node.run(*line.split()).stdout.decode()):
        assert word in shown


def test_status_watch_survives_a_node_restart_without_clearing_the_screen(node):
    with terminal(node, "status --watch") as read:
        seen = read("cluster dev: ok")
        node.kill("n1")
        seen += read("NO ANSWER since")
        node.restart("n1")
        assert "\x1b[2J" not in seen + read("until Ctrl-C")
