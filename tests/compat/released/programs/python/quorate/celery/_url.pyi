"""The client for Celery's settings `broker_url` and `broker_use_ssl`."""
import ssl
from collections.abc import Mapping
from typing import Any
from urllib.parse import unquote, urlsplit
from .._client import Client
PORT = 7072
SCHEMES = {'quorate': 'http', 'quorates': 'https'}
INVALID = 'broker_url is invalid; write quorate://HOST:PORT, or quorates://:TOKEN@HOST:PORT with TLS and a token, without a path or a query, and with ; between servers'

def urls_of(connection: Any) -> list[str]:
    ...

def client_for(connection: Any) -> Client:
    ...

def _tls(setting: object) -> ssl.SSLContext | None:
    ...
