"""Applies commands to delayed tasks, which wait in the cluster and not in a worker.

The sender of a command does this. It therefore happens once, blocks no worker, and a revocation needs no running one.
"""

import threading
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from kombu import compression, serialization
from kombu.transport import virtual
from kombu.utils.functional import maybe_list

from .._attempt import Attempt, Outcome
from .._client import Client, log
from .._errors import Rejected
from .._io import run
from ._messages import receive, send

if TYPE_CHECKING:
    from ._transport import Transport

# The header of a reply with the queues of its worker, and that of a task that is revoked.
QUEUES, REVOKED = "quorate_queues", "quorate_revoked"
# A search for more IDs lists all delayed jobs, because the cluster examines these for each ID anyway.
SEARCHES_MAX = 20
# The number of jobs that one search in a queue returns for `scheduled`.
SCHEDULED_MAX = 10_000
# The priority of a delayed task in the timer of a worker.
TIMER_PRIORITY = 6


class _Question(threading.local):
    """The latest command of a thread, which then waits for the replies, and the queues that these have covered."""

    command: Mapping[str, Any] = {}
    queues: set[str]


_question = _Question()


def on_command(transport: "Transport", message: Mapping[str, Any]) -> None:
    """Takes a command that this process has serialized and sent."""
    body, kind = message["body"], message["content-type"]
    if method := message["headers"].get("compression"):
        body = compression.decompress(body, method)
    command: Any = None
    # With signed messages, a client may lack its own certificate.
    with suppress(Exception):
        command = serialization.loads(body, kind, message["content-encoding"], accept=[kind])
    if not isinstance(command, dict):
        return
    if command.get("ticket"):
        _question.command, _question.queues = command, set()
    if command.get("method") in ("revoke", "terminate") and not (command.get("destination") or command.get("pattern")):
        run(_revoke(transport, _ids(command, "task_id")))


def on_task(headers: dict[str, Any]) -> None:
    """Lets a worker report the copy of a revoked task as revoked, and not as expired."""
    if headers.get(REVOKED):
        from celery.worker.state import revoked

        revoked.add(headers["id"])
        headers["expires"] = None


def on_reply(client: Client, message: Any, reply: Any) -> None:
    """Adds the delayed tasks of a queue to the reply of the first worker that consumes it."""
    command = _question.command
    if command.get("method") not in ("scheduled", "query_task") or message.headers.get("ticket") != command["ticket"]:
        return
    queues = set(message.headers.get(QUEUES, ())) - _question.queues
    _question.queues |= queues
    [(worker, tasks)] = reply.items()
    ids = _ids(command, "ids") if command["method"] == "query_task" else None
    if not isinstance(tasks, list if ids is None else dict):
        return

    async def add() -> None:
        async for _, found in _search(client, queues.__contains__, ids):
            task = virtual.Message(found, channel=message.channel, accept=message.accept)
            request, eta = _request(task, worker), found["headers"].get("eta")
            if eta and isinstance(tasks, list):
                tasks.append({"eta": eta, "priority": TIMER_PRIORITY, "request": request})
            elif eta and isinstance(tasks, dict):
                tasks.setdefault(request["id"], ["scheduled", request])

    if queues:
        run(add())


def _ids(command: Mapping[str, Any], argument: str) -> set[str]:
    return set(map(str, maybe_list(command["arguments"].get(argument)) or ()))


def _request(task: Any, worker: str) -> dict[str, Any]:
    """Describes a task as a worker does."""
    headers = task.headers
    args, kwargs = headers.get("argsrepr"), headers.get("kwargsrepr")
    # This process may not accept the serializer, or lack a class.
    with suppress(Exception):
        args, kwargs, _ = task.decode()
    return {
        "id": headers["id"],
        "name": headers.get("shadow") or headers["task"],
        "type": headers["task"],
        "args": args,
        "kwargs": kwargs,
        "hostname": worker,
        "delivery_info": task.delivery_info | {"priority": task.properties.get("priority")},
        "acknowledged": False,
        "time_start": None,
        "worker_pid": None,
    }


async def _revoke(transport: "Transport", ids: set[str]) -> None:
    """Replaces each job by a ready copy that has expired.

    Workers forget a revocation after three hours, or when all of them restart. But any worker discards this copy, and
    then does the rest: it stores the result, sends the event and the signal, and informs the chord.
    """
    client, settings = transport.cluster, transport.settings
    async for job, message in _search(client, lambda queue: queue.startswith(settings.namespace), ids):
        # Applications can choose their IDs, and one without a namespace also finds the queues of the others.
        names = [
            message["properties"]["delivery_info"]["routing_key"],
            *(it.name for it in transport.apps.task_queues()),
        ]
        if not (settings.namespace or job["queue"] in map(settings.queue, names)):
            continue
        message["headers"] |= {"eta": None, "expires": "2000-01-01T00:00:00+00:00", REVOKED: True}
        if message["properties"].get("body_encoding") == "base64":
            message["body"] = virtual.Base64().decode(message["body"])
        try:
            # In this order, a retry of the command finds the job until the copy exists.
            send(client, settings, message, f"queues/{job['queue']}/jobs", {"dedupe_key": f"revoked-{job['id']}"})
            await client.change("POST", f"jobs/{job['id']}/cancel")
        except Rejected as error:
            log.warning("only running workers know that task %s is revoked: %s", message["headers"]["id"], error)


async def _search(
    client: Client, is_wanted: Callable[[str], bool], ids: set[str] | None
) -> AsyncIterator[tuple[Any, dict[str, Any]]]:
    """Yields the delayed jobs with their messages, in the queues that the client may read. None means all IDs."""
    labels = [None] if ids is None or len(ids) > SEARCHES_MAX else [f"task_id={it}" for it in ids]
    queues = [it["name"] async for it in client.items("queues") if it["counts"]["delayed"] and "temporary_ms" not in it]
    for queue, label in [(queue, label) for queue in queues if is_wanted(queue) for label in labels]:
        count = 0
        async for job in client.items(f"queues/{queue}/jobs", may_be_absent=True, state="delayed", label=label):
            if (count := count + 1) > SCHEDULED_MAX and ids is None:
                log.warning(
                    "the reply has only %d delayed tasks of queue %s; use `quorate jobs list`", count - 1, queue
                )
                break
            if (task_id := job["labels"].get("task_id")) and (ids is None or task_id in ids):
                # A job has the same fields for its content as a lease.
                grant = job | {"job_id": job["id"], "lease_id": "", "deadline_ms": 0, "attempt": 1}
                if not isinstance(message := receive(client, Attempt(grant, "", 0, b"", 0)), Outcome):
                    yield job, message
