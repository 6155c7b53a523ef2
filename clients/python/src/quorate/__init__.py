"""Workers, producers and leader election for Quorate. Start with `Queue` or `Election`."""

from ._election import Election, Guard, Leader
from ._errors import (
    Cancelled,
    Dead,
    JobFailed,
    LeadershipLost,
    NotFound,
    OutcomeUnknown,
    OverQuota,
    QuorateError,
    Rejected,
    Retry,
    Unavailable,
)
from ._queue import JobStatus, Progress, Queue
from ._worker import Job, Worker

__all__ = [
    "Cancelled",
    "Dead",
    "Election",
    "Guard",
    "Job",
    "JobFailed",
    "JobStatus",
    "Leader",
    "LeadershipLost",
    "NotFound",
    "OutcomeUnknown",
    "OverQuota",
    "Progress",
    "Queue",
    "QuorateError",
    "Rejected",
    "Retry",
    "Unavailable",
    "Worker",
]
