"""The exceptions of the package. The class of a failed request states whether it may have been executed."""

import math
from dataclasses import dataclass
from typing import Literal

from ._time import Duration, seconds

CancelReason = Literal["cancelled", "revoked", "expired", "shutdown", "forked"]


@dataclass(frozen=True)
class Hint:
    """One piece of the advice in an error. It can name a command, a setting or a page of the manual."""

    text: str
    command: tuple[str, ...] = ()
    """The arguments of the program `quorate`."""
    on_cluster: bool = False
    """Whether the command must run against the cluster that has reported the error."""
    setting: str | None = None
    page: str | None = None


class QuorateError(Exception):
    """The base class of all errors. `code` is an error code of the API, such as `too_large`, or a similar name."""

    reason: str | None = None
    """The cause, if the server has named one that is more precise than the code."""
    hints: tuple[Hint, ...] = ()
    """The advice in the message, as data."""

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class Rejected(QuorateError):
    """The request was not executed, and the same request will be rejected again."""


class NotFound(Rejected):
    """The job does not exist, or was removed after its retention."""


class OverQuota(QuorateError):
    """The request was not executed, because the queue, or the memory or a disk of the cluster, is full."""


class Unavailable(QuorateError):
    """The request was not executed, because the cluster was unavailable until the timeout. Repeat it later."""


class OutcomeUnknown(QuorateError):
    """The request may have been executed, or may still be executed later."""


class JobFailed(QuorateError):
    """The job or batch has no result. `code` is its state: `dead` or `cancelled`, and for a batch also `held`."""


class LeadershipLost(QuorateError):
    """This process must no longer act as leader."""


class Cancelled(BaseException):
    """The handler must stop. Like `KeyboardInterrupt`, this is not caught by `except Exception`."""

    def __init__(self, reason: CancelReason) -> None:
        super().__init__(reason)
        self.reason = reason


class Retry(Exception):
    """Raised by a handler to return its job to the queue for `delay` seconds, without a failed attempt."""

    def __init__(self, message: str = "", *, delay: Duration = 1.0) -> None:
        delay = seconds(delay, "delay")
        if not math.isfinite(delay):
            raise ValueError("the delay is not finite; use a number of seconds")
        super().__init__(message)
        self.delay = delay


class Dead(Exception):
    """Raised by a handler if no attempt can succeed. The job is dead at once."""
