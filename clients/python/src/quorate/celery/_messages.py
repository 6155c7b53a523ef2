"""Sends and receives messages, each in the first of three forms that the cluster accepts.

1. The payload is the JSON document of `_jobs.py`. The dashboard can show it, and a search can find it.
2. The payload is the packed document, whose body is neither escaped nor encoded.
3. The packed document is a file in the blob store, and the input of the job. The cleanup deletes it after the job.

The cluster decides what fits, because the quota of a queue and the copies of a broadcast have limits too.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Any
from weakref import WeakKeyDictionary

from .. import _blobs
from .._attempt import Attempt, Outcome, limited
from .._client import Client, log, new_key
from .._errors import QuorateError, Rejected, Unavailable
from .._io import run
from .._json import to_json, unpack
from .._large import INLINE_BYTES_MAX, is_lost, return_delay, store
from .._options import JobOptions, NewJob, document
from .._time import now
from ._jobs import from_document, options_of, packed, to_document, unpacked
from ._options import Settings

# Celery tries to publish a task four times, and connects again in between.
PUBLISH_TIMEOUTS = 8
# The property that stores the requests for a message, from one of these tries to the next.
REQUESTS = "_quorate_requests"
# A request up to this size is not worth a file.
SMALL_BYTES_MAX = 64 * 1024
# The payload of the third form. Queued jobs contain this text, so it cannot change.
STORED = {"message": "in the input, which needs a worker of Quorate 0.1.2"}
# A consumer delivers nothing while it waits for the store. After a failure, it works this many times as long without it.
PAUSE_FACTOR = 3

_paused_until: WeakKeyDictionary[Client, float] = WeakKeyDictionary()


def send(
    client: Client, settings: Settings, message: Mapping[str, Any], path: str, options: JobOptions | None = None
) -> Any:
    """Posts a message to `queues/NAME/jobs` or `broadcasts/NAME`, and returns the response.

    kombu passes the same properties when it tries again, and the same request then adds no second job. `options`
    replace those that the message implies.
    """
    properties = message["properties"]
    if REQUESTS not in properties:
        properties[REQUESTS] = _Requests(to_document(message))
    return properties[REQUESTS].send(client, path, options_of(message, settings) | (options or {}))


class _Requests:
    """The requests for one message. That for a path changes only when the cluster has rejected it."""

    def __init__(self, content: dict[str, Any]) -> None:
        self._content = content
        self._file: _blobs.Blob | None = None
        # The form, the idempotency key and the body of the latest request for each path.
        self._latest: dict[str, tuple[int, str, bytes]] = {}

    def send(self, client: Client, path: str, options: JobOptions) -> Any:
        if path not in self._latest:
            self._latest[path] = self._request(client, 1, options)
        while True:
            form, key, body = self._latest[path]
            try:
                return run(client.call("POST", path, body, key=key, retried_for=PUBLISH_TIMEOUTS * client.timeout)).body
            except Rejected as error:
                # A small request has exceeded another limit, such as the quota of its queue.
                if error.code != "too_large" or form == 3 or len(body) <= SMALL_BYTES_MAX:
                    raise
            self._latest[path] = self._request(client, form + 1, options)

    def _request(self, client: Client, form: int, options: JobOptions) -> tuple[int, str, bytes]:
        """Returns the request in this form, or in a later one if no cluster accepts this one."""
        if form == 1:
            body = to_json(document(NewJob(self._content, **options)))
            if len(body) <= INLINE_BYTES_MAX or len(to_json(self._content)) <= INLINE_BYTES_MAX:
                return 1, new_key(), body
        if form <= 2 and len(self._packed) <= INLINE_BYTES_MAX:
            return 2, new_key(), to_json(document(NewJob(self._packed, **options)))
        self._file = self._file or run(store(client, "message", self._packed, "message"))
        return 3, new_key(), to_json(document(NewJob(STORED, **options)) | {"inputs": [self._file]})

    @cached_property
    def _packed(self) -> bytes:
        return packed(self._content)


def receive(client: Client, attempt: Attempt) -> dict[str, Any] | Outcome:
    """Returns the message of a job. If that is impossible, logs why, and returns the outcome for the attempt."""
    try:
        content = unpack("payload", attempt.grant)
        if content == STORED:
            content = _download(client, _blobs.blobs_of(attempt.grant["inputs"])[0])
        return from_document(unpacked(content) if isinstance(content, bytes) else content, attempt)
    except QuorateError as error:
        reason = limited(f"cannot read the message from the blob store: {error}")
        log.warning("job %s has not started: %s", attempt.job_id, reason)
        if is_lost(error):
            return Outcome.of("fail", error=reason)
        return Outcome.of("fail", error=reason, uncounted=True, delay_ms=1000 * return_delay(attempt.grant["attempt"]))
    except Exception as error:
        reason = limited(f"the payload is not a message of Celery ({error!r}); use a separate queue for such jobs")
        log.error("job %s is dead: %s", attempt.job_id, reason)
        return Outcome.of("fail", error=reason, retry=False)


def _download(client: Client, file: _blobs.Blob) -> bytes:
    if (start := now()) < _paused_until.get(client, 0):
        raise Unavailable("it has failed a moment ago", "unavailable")
    try:
        return run(_blobs.read(client, file, is_urgent=True))
    except Unavailable:
        _paused_until[client] = now() + PAUSE_FACTOR * (now() - start)
        raise
