"""Moves the values that are too large for a job to the blob store.

As in the Rust library, the job then has an empty value, and a file of JSON as its last input or output, which
`_blobs.value` reads. A value that fits stays in the job, where clients without the store can read it.
"""

from collections.abc import Mapping
from typing import Any

from . import _blobs
from ._attempt import RETRY_SECONDS
from ._client import Client, Outage
from ._errors import Cancelled, QuorateError, Rejected
from ._job import BaseJob
from ._json import pack, to_json

# The limit of a payload or result.
INLINE_BYTES_MAX = 512 * 1024
# The limit of a value in the store, because its readers keep it in memory. The Rust library has the same.
VALUE_BYTES_MAX = 256 * 1024 * 1024
# A job is dead after 1,000 returns, so this delay lets it outlast an outage of three days.
RETURN_SECONDS_MAX = 300


async def encode_job(client: Client, job: Mapping[str, Any]) -> bytes:
    """Returns the JSON of a new job, after its payload has moved to the store if necessary."""
    encoded = to_json(job)
    if len(encoded) <= INLINE_BYTES_MAX or len(content := to_json(job.get("payload"))) <= INLINE_BYTES_MAX:
        return encoded
    file = await store(client, "payload", content, "payload.json")
    others = {name: value for name, value in job.items() if name != "payload"}
    return to_json(others | pack("payload", b"") | {"inputs": [*job.get("inputs", ()), file]})


async def fit_result(job: BaseJob[Any], result: object) -> object:
    """Returns the result, or an empty one after it has become an output of the job.

    The work is done, so this waits for the store until the lease ends, and then raises `Cancelled`. Any `Exception`
    means that the result cannot be stored.
    """
    if isinstance(result, bytes) or len(content := to_json(result)) <= INLINE_BYTES_MAX:
        return result
    _check_size("result", content)
    outage = Outage(f"the large result of job {job.id}")
    while True:
        try:
            await _attach_result(job, content)
            outage.succeeded()
            return b""
        except QuorateError as error:
            if _is_final(error):
                raise _no_room("result", content, error) from None
            outage.failed(error)
        if reason := job._lease.reason():
            raise Cancelled(reason)
        await job._client.io.sleep(RETRY_SECONDS)


async def _attach_result(job: BaseJob[Any], content: bytes) -> None:
    """The folder of the attempt needs no further role, but the handler may have used the name in it."""
    if any(file.uri.endswith(f"/{job.fencing_token}/result.json") for file in job.outputs):
        job.outputs.append(await _blobs.upload_value(job._client, content, "result.json"))
    else:
        await job._attach(content, "result.json")


async def store(client: Client, subject: str, content: bytes, name: str) -> _blobs.Blob:
    """Uploads what a producer sends. Raises `Rejected` with the code `too_large` if the store does not take it."""
    _check_size(subject, content)
    try:
        return await _blobs.upload_value(client, content, name)
    except Rejected as error:
        raise (_no_room(subject, content, error) if _is_final(error) else error) from None


def _is_final(error: QuorateError) -> bool:
    """A token can be replaced."""
    return isinstance(error, Rejected) and error.code != "unauthenticated"


def _check_size(subject: str, content: bytes) -> None:
    if len(content) > VALUE_BYTES_MAX:
        raise _no_room(subject, content, f"its limit for a value is {VALUE_BYTES_MAX} bytes; make it smaller")


def _no_room(subject: str, content: bytes, reason: object) -> Rejected:
    return Rejected(
        f"the {subject} is too large: it has {len(content)} bytes, a job holds {INLINE_BYTES_MAX}, and the blob "
        f"store does not take it: {reason}, or store the data elsewhere and pass a reference",
        "too_large",
    )


def is_lost(error: QuorateError) -> bool:
    """Returns whether a download has failed because its file is missing or damaged, which waiting rarely corrects."""
    return error.code in ("not_found", "invalid_argument")


def return_delay(attempt: int) -> int:
    """Returns the seconds for which a job waits after the store has failed."""
    return min(1 << min(attempt - 1, 16), RETURN_SECONDS_MAX)
