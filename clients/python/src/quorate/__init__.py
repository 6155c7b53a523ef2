"""Workers, producers and leader election for Quorate. Start with `Queue` or `Election`, or with their async forms."""

from ._async_queue import AsyncQueue
from ._blobs import Blob
from ._causes import Cause, Causes
from ._election import AsyncElection, Election, Leader
from ._errors import (
    Cancelled,
    Dead,
    Hint,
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
from ._fanout import Answer, AnswerWarning, AsyncFanOut, FanOut, InsufficientShards, MissingShard
from ._filter import JobFilter
from ._guard import AsyncGuard, Guard
from ._hooks import Enqueue, Hook
from ._job import AsyncJob, BaseJob, Job
from ._options import JobOptions, NewJob, Schedule
from ._queue import Queue
from ._settings import QueueSettings
from ._status import BatchResult, BatchStatus, JobStatus, Progress, QueueStatus
from ._worker import Worker

__all__ = [
    "Answer",
    "AnswerWarning",
    "AsyncElection",
    "AsyncFanOut",
    "AsyncGuard",
    "AsyncJob",
    "AsyncQueue",
    "BaseJob",
    "BatchResult",
    "BatchStatus",
    "Blob",
    "Cancelled",
    "Cause",
    "Causes",
    "Dead",
    "Election",
    "Enqueue",
    "FanOut",
    "Guard",
    "Hint",
    "Hook",
    "InsufficientShards",
    "Job",
    "JobFailed",
    "JobFilter",
    "JobOptions",
    "JobStatus",
    "Leader",
    "LeadershipLost",
    "MissingShard",
    "NewJob",
    "NotFound",
    "OutcomeUnknown",
    "OverQuota",
    "Progress",
    "Queue",
    "QueueSettings",
    "QueueStatus",
    "QuorateError",
    "Rejected",
    "Retry",
    "Schedule",
    "Unavailable",
    "Worker",
]
