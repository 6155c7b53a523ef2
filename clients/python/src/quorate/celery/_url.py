"""The client for Celery's settings `broker_url` and `broker_use_ssl`."""

import ssl
from collections.abc import Mapping
from typing import Any
from urllib.parse import unquote, urlsplit

from .._client import Client

PORT = 7072
SCHEMES = {"quorate": "http", "quorates": "https"}
# The message does not repeat the URL, which can contain a token.
INVALID = (
    "broker_url is invalid; write quorate://HOST:PORT, or quorates://:TOKEN@HOST:PORT with TLS and a token, without a "
    "path or a query, and with ; between servers"
)


def urls_of(connection: Any) -> list[str]:
    """Returns all URLs of a `kombu.Connection`, which regards those after the first as separate brokers."""
    host = connection.hostname or ""
    single = host if "://" in host else f"quorate://{host}:{connection.port or ''}"
    return [url.strip() for url in connection.alt or [single] if url.strip()]


def client_for(connection: Any) -> Client:
    """Without a host or a token, the variables of the package apply."""
    servers, token = [], connection.password
    for text in urls_of(connection):
        try:
            url = urlsplit(text)
            scheme, port = SCHEMES[url.scheme], url.port or PORT
        except (KeyError, ValueError):
            raise ValueError(INVALID) from None
        if url.path.strip("/") or url.query or url.fragment or (url.username and not url.password):
            raise ValueError(INVALID)
        token = token or unquote(url.password or "")
        scheme = "https" if connection.ssl else scheme
        if host := url.hostname:
            servers.append(f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}")
        elif scheme == "https" or url.port:
            raise ValueError("broker_url has TLS or a port, but no host; write quorates://HOST:PORT")
    timeout = connection.transport_options.get("timeout", 10.0)
    return Client.create(servers or None, PORT, token or None, _tls(connection.ssl), timeout)


def _tls(setting: object) -> ssl.SSLContext | None:
    """Accepts the names of files that Celery has for RabbitMQ, and those for Redis. The server is always verified."""
    if not isinstance(setting, Mapping):
        return setting if isinstance(setting, ssl.SSLContext) else None
    ca, cert, key = (setting.get(name) or setting.get(f"ssl_{name}") for name in ("ca_certs", "certfile", "keyfile"))
    if not (ca or cert):
        return None
    try:
        context = ssl.create_default_context(cafile=ca)
        if cert:
            context.load_cert_chain(cert, key)
    except OSError as error:
        files = ", ".join(str(file) for file in (ca, cert, key) if file)
        raise ValueError(f"cannot load the files of broker_use_ssl: {error}; check {files}") from error
    return context
