#!/usr/bin/env python3
"""test_endpoint.py QUORATE: checks the flags for endpoints with real processes: HTTPS with a token, and files in a local run."""

import json
import ssl
import sys
import tempfile
import threading
from contextlib import ExitStack, chdir
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

from support import Server, run, spawn, until


class Application(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        if source := self.headers["Work-Input"]:
            text = Path(unquote(source)).read_text()
            (Path(unquote(self.headers["Work-Output-Dir"])) / "upper.txt").write_text(text.upper())
        body = b"" if source else json.dumps({"authorization": self.headers["Authorization"]}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def serve(stack, context=None):
    server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Application))
    if context:
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
    stack.callback(server.shutdown)
    return server.server_port


def https_needs_a_known_authority(stack, quorate):
    run(quorate, "cluster", "certs", "--dir", "certs", "--cluster", "test", "--nodes", "1", "--host", "localhost")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("certs/api.crt", "certs/api.key")
    Path("token").write_text("secret\n")
    server = Server(stack, "work-queue", Path("queue").resolve()).start(quorate)
    job = server.enqueue("q", payload=1, max_attempts=1)
    work = [quorate, "work", "q", "--http", f"https://localhost:{serve(stack, context)}/", "--http-token-file", "token"]

    distrustful = spawn(stack, work, Path("first.log"), {"QUORATE_SERVERS": server.url})
    until("the worker names the remedy", lambda: "set SSL_CERT_FILE" in Path("first.log").read_text())
    distrustful.terminate()
    distrustful.wait()
    spawn(stack, work, Path("second.log"), {"QUORATE_SERVERS": server.url, "SSL_CERT_FILE": "certs/ca.crt"})
    done = server.api(f"GET /v1/jobs/{job}?wait_ms=60000")
    # The response has no type.
    assert done.get("result") == {"authorization": "Bearer secret"} and not done.get("result_base64"), done


def a_local_run_gives_files_by_default(stack, quorate):
    Path("p.toml").write_text(f'[[stages]]\nname = "upper"\nhttp = "http://127.0.0.1:{serve(stack)}/"\n')
    Path("Müller.txt").write_text("abc")
    command = [quorate, "pipeline", "run", "p.toml", "--local", "Müller.txt"]
    for out, options in (("default", []), ("explicit", ["--http-files"])):
        run(*command, *options, "--to", out)
        assert [path.read_text() for path in Path(out).rglob("*upper.txt")] == ["ABC"]
    assert "--local" in run(quorate, "pipeline", "run", "p.toml", "Müller.txt", "--http-files", code=2)
    assert "--http-files" in run(quorate, "work", "q", "--http-files", "--", "true", code=2)


def main():
    quorate = Path(sys.argv[1]).resolve()
    for test in (https_needs_a_known_authority, a_local_run_gives_files_by_default):
        with ExitStack() as stack:
            stack.enter_context(chdir(stack.enter_context(tempfile.TemporaryDirectory())))
            test(stack, quorate)
            print(f"ok: {test.__name__}")


if __name__ == "__main__":
    main()
