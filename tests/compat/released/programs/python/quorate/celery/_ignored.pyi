"""The warnings about settings for other brokers. They never contain a value, which can be a secret."""
import ssl
from collections.abc import Iterator, Mapping, Sequence
from difflib import get_close_matches
from typing import Any
from urllib.parse import urlsplit
from .._client import log
from ._url import PORT, TLS_FILES, tls_files
_OF_KOMBU = (*('max_retries', 'interval_start', 'interval_step', 'interval_max', 'connect_retries_timeout'), *('callback', 'errback', 'on_revive', 'retry_errors', 'deadletter_queue'))
_ADVICE = {'visibility_timeout': 'a worker renews its leases, and the option lease sets when the tasks of a killed one return', 'queue_order_strategy': 'the queues of a worker take turns, so give urgent tasks a priority or their own worker', 'priority_steps': 'each priority from 0 to 15 is a step', 'socket_timeout': 'set the option timeout', 'socket_connect_timeout': 'set the option timeout'}
_VERIFYING: dict[str, tuple[object, ...]] = {'cert_reqs': (ssl.CERT_REQUIRED, 'required', 'CERT_REQUIRED'), 'check_hostname': (True,), 'server_hostname': (None,)}
_warned: dict[str, object] = {}

def warn_of_ignored(connection: Any, known: Sequence[str]) -> None:
    ...

def _options(options: Mapping[str, object], known: Sequence[str]) -> Iterator[tuple[str, str]]:
    ...

def _tls(setting: object) -> Iterator[tuple[str, str]]:
    ...

def _others(connection: Any) -> Iterator[tuple[str, str]]:
    ...
