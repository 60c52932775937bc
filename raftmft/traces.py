"""OpenTelemetry tracing for the node and its workers. Until `start` is called, `span` does nothing.

The library is imported only by `start`. Its environment variables apply, such as OTEL_TRACES_SAMPLER and
OTEL_EXPORTER_OTLP_HEADERS. Spans wait in its bounded queue, and are dropped if the collector does not accept them.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any
from urllib.parse import urlsplit

from raftmft import __version__
from raftmft.errors import ConfigError

SEND_EVERY_MS = 1000
PARENT = "traceparent"
"""The key under which a worker's request names its parent span (W3C Trace Context)."""
_SESSION_PLUGINS = (
    "OTEL_PYTHON_EXPORTER_OTLP_HTTP_CREDENTIAL_PROVIDER",
    "OTEL_PYTHON_EXPORTER_OTLP_HTTP_TRACES_CREDENTIAL_PROVIDER",
)
Span = Any
"""A span of the library."""
_NOTHING = nullcontext()
_api: Any = None
_carrier: Any = None
tracer: Any = None
"""None while traces are off."""


def start(endpoint: str, service: str, member: str, proxy: Sequence[str] = ("", "")) -> None:
    """Starts sending spans to a collector (OTLP over HTTP). Raises ConfigError if the library is not installed.

    `proxy` has the settings proxy and proxy_password_file, followed by the entries of proxy_bypass.
    """
    global tracer, _api, _carrier
    try:
        from opentelemetry import trace
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
        from opentelemetry.sdk.resources import Resource
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
    except ImportError:
        raise ConfigError(
            "traces_endpoint needs OpenTelemetry; install raftmft with ./scripts/install, or remove "
            "the setting from raftmft.toml"
        ) from None
    if not urlsplit(endpoint).path.strip("/"):
        endpoint = f"{endpoint.rstrip('/')}/v1/traces"
    about = {"service.name": service, "service.instance.id": member, "service.version": __version__}
    # A stop must not wait for the collector.
    provider = TracerProvider(resource=Resource.create(about), shutdown_on_exit=False)
    exporter = OTLPSpanExporter(endpoint, session=_session(endpoint, proxy))
    provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=SEND_EVERY_MS))
    _api = trace
    tracer, _carrier = provider.get_tracer("raftmft"), TraceContextTextMapPropagator()


def _session(endpoint: str, proxy: Sequence[str] = ("", "")) -> Any:
    """Returns the exporter's HTTP session, or None if it needs no TLS or gets its session from a plugin."""
    if urlsplit(endpoint).scheme != "https" or any(map(os.environ.get, _SESSION_PLUGINS)):
        return None
    from raftmft.outbound import https  # imports requests, which is slow
    from raftmft.outbound.optional_proxy import OptionalProxy

    return https.new_session(OptionalProxy(proxy[0], proxy[1], tuple(proxy[2:])))


def span(name: str, **attributes: str | int) -> AbstractContextManager[object]:
    """Returns a context manager for a child of this task's current span."""
    if tracer is None:
        return _NOTHING
    return tracer.start_as_current_span(name, attributes=attributes, record_exception=False)


def passed(name: str, began_ns: int, **attributes: str | int) -> None:
    """Records a span that started at `began_ns` and ends now. Call this only while tracing is on."""
    tracer.start_span(name, attributes=attributes, start_time=began_ns).end()


def carried(args: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments of a request to another process, with the current span added if tracing is on."""
    if tracer is not None:
        _carrier.inject(args := dict(args))
    return args


def begin(name: str, parent: Span | None, **attributes: str | int) -> Span:
    """Starts a child of `parent`, or of this task's current span.

    Call this only while tracing is on, and `end` later.
    """
    with within(parent):
        return tracer.start_span(name, attributes=attributes)


def continued(name: str, args: Mapping[str, Any]) -> Span | None:
    """Starts a child of the span that a request names, or returns None if there is none. Call `end` later."""
    if tracer is None or not isinstance(args.get(PARENT), str):
        return None
    return tracer.start_span(name, _carrier.extract({PARENT: args[PARENT]}))


def within(begun: Span | None) -> AbstractContextManager[object]:
    """Returns a context manager in which the span, if any, is this task's current span."""
    if begun is None:
        return _NOTHING
    return _api.use_span(begun, record_exception=False, set_status_on_exception=False)


def end(begun: Span, result: object) -> None:
    """Ends a span from `begin` or `continued`. It has failed if `result` is an exception."""
    if isinstance(result, Exception):
        begun.set_status(_api.StatusCode.ERROR, f"{type(result).__name__}: {result}")
    begun.end()
