"""Records the directory of `quorate dev --data-dir`, with fan-outs that use each part of a definition."""

import json
import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support import Server, free_address, send, spawn, until

# No test sends a query, so nothing calls these leaves.
SHARDS = {"count": 3, "replicas": ["http://leaf-${shard}.invalid:8080", "http://spare-${shard}.invalid:8080"]}
RANGES = [
    {"id": "east", "replicas": ["http://east.invalid"], "range": ["a", "m"]},
    {"id": "west", "replicas": ["http://west.invalid"], "range": ["m", "z"]},
]
FANOUTS: dict[str, dict[str, Any]] = {
    "defaults": {"shards": SHARDS, "merge": "concat"},
    "search": {
        "shards": SHARDS,
        "routes": [{"path": "/search", "methods": ["GET"]}],
        "page": {
            "limit": {"query": "limit", "default": 20},
            "offset": {"query": "offset"},
            "max": 1000,
            "sort": [{"query": "sort", "orders": {"price": [{"score": "/price", "order": "asc"}]}}],
            "refuse": [{"query": "cursor"}],
            "drop": ["/next_cursor"],
            "more": {"pointer": "/has_more", "total": "/total"},
        },
        "merge": {
            "each": [
                {"top_k": {"pointer": "/hits", "score": "/score", "then": [{"score": "/id", "order": "asc"}]}},
                {"sum": {"pointer": "/total"}},
                {"group_by": {"pointer": "/facets", "optional": True}},
                {"max": {"pointer": "/truncated"}},
                "first",
            ]
        },
        "policy": {"coverage": 0.9},
        "hedge": {"quantile": 0.95},
        "partial_status": 206,
    },
    "ranges": {
        "shards": RANGES,
        "request": {
            "method": "GET",
            "path": "/n.json?${query}",
            "headers": {"x-shard": "${shard}"},
            "forward_headers": ["authorization"],
        },
        "merge": {"count": {"answers": True}},
        "policy": {"required": ["east"]},
        "timeout_ms": 2000,
        "reserve_ms": 20,
        "attempt_timeout_ms": 500,
        "retry": {"attempts_max": 2, "budget": 0.1},
        "limits": {"calls": 16},
    },
    "tied": {"shards": SHARDS, "tied": True, "policy": {"quorum": 2}, "merge": "majority"},
    "writes": {"shards": SHARDS, "leaves": "grpc", "idempotent": False, "merge": "json"},
    "sizes": {"shards": SHARDS, "policy": "deadline", "merge": {"histogram": {"bounds": [1, 10]}}},
}


def record(quorate: Path, out: Path) -> None:
    with ExitStack() as stack:
        data = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "data"
        queue = Server(stack, "work-queue", data)
        addresses = {"queue": queue.address, "election": free_address(stack), "root": free_address(stack)}
        command = [quorate, "dev", "--data-dir", data, "--listen", queue.address, "--ops-listen", queue.ops]
        command += ["--election-listen", addresses["election"], "--scatter-listen", addresses["root"]]

        def start() -> None:
            queue.process = spawn(stack, command, queue.log)
            until("the server is ready", queue.is_ready)
            until("the root is ready", lambda: send(addresses["root"], "GET /v1/fanouts")[0] == 200)
            until("elections are ready", lambda: send(addresses["election"], "GET /v1/elections")[0] == 200)

        def api(server: str, request: str, body: object = None) -> Any:
            status, text = send(addresses[server], request, body)
            assert status < 300, f"{request}: {status} {text.decode()}"
            return json.loads(text or "null")

        start()
        for name, definition in (FANOUTS | {"deleted": FANOUTS["defaults"]}).items():
            api("root", f"PUT /v1/fanouts/{name}", definition)
        api("root", "DELETE /v1/fanouts/deleted")
        job = queue.enqueue("mail", payload="waiting")
        api("election", "PUT /v1/elections/lasting", {"preferred": "z"})
        queue.process.kill()
        queue.process.wait()
        shutil.copytree(data, out, ignore=shutil.ignore_patterns("lock"))

        start()
        recording = {
            "fanouts": {name: api("root", f"GET /v1/fanouts/{name}")["definition"] for name in FANOUTS},
            "job": {name: api("queue", f"GET /v1/jobs/{job}")[name] for name in ("id", "state", "payload")},
            "election": api("election", "GET /v1/elections/lasting")["settings"],
        }
        out.with_suffix(".json").write_text(json.dumps(recording, indent=1) + "\n")
