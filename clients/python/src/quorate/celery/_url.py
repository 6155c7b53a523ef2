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
SCHEMES = {"quorate": "http", "quorates": "https"}
# The message does not repeat the URL, which can contain a token.
INVALID = (
    "broker_url is invalid; write quorate://HOST:PORT, or quorates://:TOKEN@HOST:PORT with TLS and a token, without a "
    "query, and with ; between servers"
)
TLS_FILES = ("ca_certs", "certfile", "keyfile")
# The default virtual host of RabbitMQ, and the default database of Redis.
DEFAULT_HOSTS = ("/", "0")


def urls_of(connection: Any) -> list[str]:
    """Returns all URLs of a `kombu.Connection`, which regards those after the first as separate brokers."""
    host = connection.hostname or ""
    single = host if "://" in host else f"quorate://{host}:{connection.port or ''}"
    return [url.strip() for url in connection.alt or [single] if url.strip()]


def _parse(text: str) -> SplitResult:
    try:
        url = urlsplit(text)
        _ = SCHEMES[url.scheme], url.port
    except (KeyError, ValueError):
        raise ValueError(INVALID) from None
    # A slash in a token moves its rest to the path.
    if "@" in url.path or url.query or url.fragment or (url.username and not url.password):
        raise ValueError(INVALID)
    return url


def virtual_host(connection: Any) -> str:
    """Returns the path of the URLs, or else `broker_vhost`. It is empty for the default."""
    paths = [unquote(_parse(url).path[1:]) for url in urls_of(connection)]
    if len({_unless_default(path) for path in paths}) > 1:
        raise ValueError("the URLs in broker_url have different virtual hosts; give each the same path")
    return _unless_default(max(paths, default="") or str(connection.virtual_host or ""))


def _unless_default(host: str) -> str:
    return "" if host in DEFAULT_HOSTS else host


def client_for(connection: Any) -> Client:
    """Without a host or a token, the variables of the package apply."""
    servers, token = [], connection.password
    if not isinstance(token, str | None):
        raise TypeError("broker_password is no str; for a token that changes, set QUORATE_SERVERS_TOKEN_FILE")
    for url in map(_parse, urls_of(connection)):
        scheme, port = SCHEMES[url.scheme], url.port or PORT
        token = token or unquote(url.password or "")
        scheme = "https" if connection.ssl else scheme
        if host := url.hostname:
            servers.append(f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}")
        elif scheme == "https" or url.port:
            raise ValueError("broker_url has TLS or a port, but no host; write quorates://HOST:PORT")
    timeout = seconds(connection.transport_options.get("timeout", 10.0), "timeout in broker_transport_options")
    return Client.create(servers or None, PORT, token or None, _tls(connection.ssl), timeout)


def tls_files(setting: Mapping[str, Any]) -> list[Any]:
    """Accepts the names of files that Celery has for RabbitMQ, and those for Redis."""
    return [setting.get(name) or setting.get(f"ssl_{name}") for name in TLS_FILES]


def _tls(setting: object) -> ssl.SSLContext | None:
    """The server is always verified."""
    if not isinstance(setting, Mapping):
        return setting if isinstance(setting, ssl.SSLContext) else None
    ca, cert, key = tls_files(setting)
    if not (ca or cert):
        return None
    try:
        paths = tuple(os.path.abspath(file) if file else None for file in (ca, cert, cert and key))
        return _context(paths, tuple(os.stat(path).st_mtime_ns for path in paths if path))
    except (OSError, TypeError) as error:
        files = ", ".join(str(file) for file in (ca, cert, key) if file)
        raise ValueError(f"cannot load the files of broker_use_ssl: {error}; check {files}") from error


@lru_cache(16)
def _context(paths: tuple[str | None, ...], _versions: tuple[int, ...]) -> ssl.SSLContext:
    """Connections share a session only if they share the context. A new connection still gets a renewed certificate."""
    return context_from_files(*paths)
