"""The client for Celery's settings `broker_url` and `broker_use_ssl`."""
import os
import ssl
from collections.abc import Mapping
from functools import lru_cache
from typing import Any
from urllib.parse import SplitResult, unquote, urlsplit
from .._client import Client
from .._time import seconds
from .._tls import context_from_files
PORT = 7072
SCHEMES = {'quorate': 'http', 'quorates': 'https'}
INVALID = 'broker_url is invalid; write quorate://HOST:PORT, or quorates://:TOKEN@HOST:PORT with TLS and a token, without a query, and with ; between servers'
TLS_FILES = ('ca_certs', 'certfile', 'keyfile')
DEFAULT_HOSTS = ('/', '0')

def urls_of(connection: Any) -> list[str]:
    ...

def _parse(text: str) -> SplitResult:
    ...

def virtual_host(connection: Any) -> str:
    ...

def _unless_default(host: str) -> str:
    ...

def client_for(connection: Any) -> Client:
    ...

def tls_files(setting: Mapping[str, Any]) -> list[Any]:
    ...

def _tls(setting: object) -> ssl.SSLContext | None:
    ...

@lru_cache(16)
def _context(paths: tuple[str | None, ...], _versions: tuple[int, ...]) -> ssl.SSLContext:
    ...
