"""The warnings about settings for other brokers. They never contain a value, which can be a secret."""

import ssl
from collections.abc import Iterator, Mapping, Sequence
from difflib import get_close_matches
from typing import Any
from urllib.parse import urlsplit

from .._client import log
from ._url import PORT, TLS_FILES, tls_files

# kombu applies these itself. It also copies each retry policy into the options of its connection.
_OF_KOMBU = (
    *("max_retries", "interval_start", "interval_step", "interval_max", "connect_retries_timeout"),
    *("callback", "errback", "on_revive", "retry_errors", "deadletter_queue"),
)
_ADVICE = {
    "visibility_timeout": "a worker renews its leases, and the option lease sets when the tasks of a killed one return",
    "queue_order_strategy": "the queues of a worker take turns, so give urgent tasks a priority or their own worker",
    "priority_steps": "each priority from 0 to 15 is a step",
    "socket_timeout": "set the option timeout",
    "socket_connect_timeout": "set the option timeout",
}
# These values of `broker_use_ssl` ask for what always happens.
_VERIFYING: dict[str, tuple[object, ...]] = {
    "cert_reqs": (ssl.CERT_REQUIRED, "required", "CERT_REQUIRED"),
    "check_hostname": (True,),
    "server_hostname": (None,),
}

_warned: dict[str, object] = {}


def warn_of_ignored(connection: Any, known: Sequence[str]) -> None:
    """Warns once in a process of each setting. `known` are the options of the transport."""
    ignored = *_options(connection.transport_options, known), *_tls(connection.ssl), *_others(connection)
    for setting, advice in ignored:
        # Of several threads, one stores its mark.
        if _warned.setdefault(setting, mark := object()) is mark:
            log.warning("Quorate ignores %s; %s", setting, advice)


def _options(options: Mapping[str, object], known: Sequence[str]) -> Iterator[tuple[str, str]]:
    for key in list(options):
        # The cluster confirms each message.
        if key not in (*known, *_OF_KOMBU, "confirm_publish"):
            similar = get_close_matches(str(key), known, 1, 0.8)
            advice = f"did you mean {similar[0]}?" if similar else "remove it"
            yield f"{key} in broker_transport_options", _ADVICE.get(key, advice)


def _tls(setting: object) -> Iterator[tuple[str, str]]:
    if not isinstance(setting, Mapping):
        return
    _, cert, _ = tls_files(setting)
    for key, value in setting.items():
        name, subject = str(key).removeprefix("ssl_"), f"{key} in broker_use_ssl"
        if name in _VERIFYING:
            if value not in _VERIFYING[name]:
                yield subject, "it always verifies the host of broker_url, so set ca_certs for a private CA"
        elif name == "keyfile" and value and not cert:
            yield subject, "also set certfile"
        elif name not in TLS_FILES and value is not None:
            yield subject, "remove it, or set broker_use_ssl to an ssl.SSLContext"


def _others(connection: Any) -> Iterator[tuple[str, str]]:
    if connection.login_method:
        yield "broker_login_method", "a client presents the token in broker_url, or the certfile of broker_use_ssl"
    if len(connection.alt) > 1 and connection.failover_strategy is not connection.failover_strategies["round-robin"]:
        yield "broker_failover_strategy", "it tries the servers in the order of broker_url"
    url = connection.hostname or ""
    if "://" in url and connection.port not in (None, PORT) and not urlsplit(url).port:
        yield "broker_port", "write the port in broker_url"
