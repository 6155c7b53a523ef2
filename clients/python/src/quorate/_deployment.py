"""The rule for a job that this worker does not understand, but that a worker with newer code may."""

from ._client import log
from ._errors import Dead, Retry

# During a deployment, an old worker can receive a new kind of job. It returns the job with a delay that doubles up to
# this limit, which gives the new workers about ten minutes.
DELAY_MAX = 60
ATTEMPTS_MAX = 16


def leave_to_newer_worker(job_id: str, attempt: int, error: str, ability: str) -> Dead | Retry:
    """Returns the exception that ends the attempt. `ability` says in the log what the other worker must have or do."""
    if attempt >= ATTEMPTS_MAX:
        return Dead(error)
    log.warning("job %s waits for a worker that %s: %s", job_id, ability, error)
    return Retry(error, delay=min(2 ** (attempt - 1), DELAY_MAX))
