"""One server on loopback that stands in for a registry of images, PyPI and crates.io, with the rules that a release depends on."""

import hashlib
import json
import re
import ssl
import struct
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

Response = tuple[int, dict[str, str], bytes]
MISSING: Response = 404, {}, b""
# The user and the password are both `a`.
LOGIN = "Basic YTph"


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


class Registries(ThreadingHTTPServer):
    def __init__(self, certificate: Path, key: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.host = f"127.0.0.1:{self.server_port}"
        # The responses to GET, by their paths.
        self.stored: dict[str, Response] = {}
        # The names of the wheels and the crates, in the order of their arrival.
        self.permanent: list[str] = []
        # The names that the token may not publish.
        self.forbidden: set[str] = set()
        # The names whose next upload exceeds the rate limit.
        self.limited: set[str] = set()
        # Whether images can be pulled without a login.
        self.is_public = False
        self.partial_blobs: dict[str, bytes] = {}
        url = f"https://{self.host}"
        self.stored["/config.json"] = 200, {}, json.dumps({"dl": f"{url}/files", "api": url}).encode()
        self.stored["/v2/"] = 200, {}, b"{}"

    def upload_image(self, method: str, target: str, media_type: str, body: bytes) -> Response:
        """https://github.com/opencontainers/distribution-spec/blob/main/spec.md#push"""
        url = urlsplit(target)
        if "/manifests/" in url.path:
            headers = {"Content-Type": media_type, "Docker-Content-Digest": digest(body)}
            for path in url.path, f"{url.path.rpartition('/')[0]}/{digest(body)}":
                self.stored[path] = 200, headers, body
            return 201, headers, b""
        path = f"{url.path}{len(self.partial_blobs)}" if method == "POST" else url.path
        blob = self.partial_blobs[path] = self.partial_blobs.get(path, b"") + body
        if method != "PUT":
            return 202, {"Location": path}, b""
        [expected] = parse_qs(url.query)["digest"]
        self.stored[f"{path.partition('/uploads/')[0]}/{expected}"] = 200, {}, blob
        return 201 if digest(blob) == expected else 400, {}, b""

    def upload_wheel(self, body: bytes) -> Response:
        """PyPI accepts a name again only with the same content."""
        name = re.findall(rb'filename="(.*?)"', body)[0].decode()
        checksum = re.findall(rb'name="sha256_digest"\s+(\w+)', body)[0]
        if name in self.forbidden:
            return 403, {}, b""
        if name not in self.permanent:
            self.permanent.append(name)
            self.stored[f"/wheels/{name}"] = 200, {}, checksum
        return 200 if self.stored[f"/wheels/{name}"][2] == checksum else 400, {}, b""

    def upload_crate(self, body: bytes) -> Response:
        """https://doc.rust-lang.org/cargo/reference/registry-web-api.html#publish"""
        [length] = struct.unpack("<I", body[:4])
        crate, archive = json.loads(body[4 : 4 + length]), body[8 + length :]
        name = crate["name"]
        if name in self.forbidden | self.limited:
            self.limited.discard(name)
            return 403 if name in self.forbidden else 429, {}, b'{"errors": [{"detail": "refused"}]}'
        entry = {"name": name, "vers": crate["vers"], "features": {}, "cksum": hashlib.sha256(archive).hexdigest()}
        entry["deps"] = [dependency | {"req": dependency["version_req"]} for dependency in crate["deps"]]
        self.permanent.append(name)
        self.stored[f"/{name[:2]}/{name[2:4]}/{name}"] = 200, {}, json.dumps(entry).encode()
        self.stored[f"/files/{name}/{crate['vers']}/download"] = 200, {}, archive
        return 200, {}, b"{}"


class Handler(BaseHTTPRequestHandler):
    server: Registries

    def respond(self) -> None:
        status, headers, body = self.response(self.read_body())
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = respond

    def read_body(self) -> bytes:
        if self.headers["Transfer-Encoding"] != "chunked":
            return self.rfile.read(int(self.headers["Content-Length"] or 0))
        body = b""
        while length := int(self.rfile.readline(), 16):
            body += self.rfile.read(length + 2)[:-2]
        self.rfile.readline()
        return body

    def response(self, body: bytes) -> Response:
        is_read = self.command in ("GET", "HEAD")
        is_image = self.path.startswith("/v2/")
        is_open = is_read and self.server.is_public and self.path != "/v2/"
        if is_image and not is_open and self.headers["Authorization"] != LOGIN:
            return 401, {"WWW-Authenticate": 'Basic realm="images"'}, b""
        if is_read:
            return self.server.stored.get(self.path, MISSING)
        if is_image:
            return self.server.upload_image(self.command, self.path, self.headers["Content-Type"], body)
        if self.path == "/legacy/":
            return self.server.upload_wheel(body)
        return self.server.upload_crate(body)

    def log_message(self, format: str, *args: object) -> None:
        """The output of a test shows only its failures."""
