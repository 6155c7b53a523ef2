"""The clock of leases, and the durations and times that callers pass."""

import math
import sys
import time
from datetime import datetime, timedelta, timezone

Duration = float | timedelta
"""A number of seconds, or a `timedelta`."""


def now() -> float:
    """Returns the seconds of a clock that never goes back, and that continues while the host is suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()


def seconds(duration: Duration, name: str) -> float:
    """Converts the argument with this name."""
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if not hasattr(duration, "__float__"):
        raise TypeError(f"the {name} is a {type(duration).__name__}; use a number of seconds or a timedelta")
    if math.isnan(duration):
        raise ValueError(f"the {name} is not a number; use a number of seconds or a timedelta")
    return float(duration)


def milliseconds(duration: Duration, name: str) -> int:
    """Rounds up, because 0 often means no limit."""
    return math.ceil(round(seconds(duration, name) * 1000, 6))


def end_of(timeout: Duration | None) -> float:
    """Returns the reading of `now` at which a wait ends."""
    return math.inf if timeout is None else now() + seconds(timeout, "timeout")


def parse_instant(text: str) -> datetime:
    """Reads a time of the API. Python 3.10 does not read its Z."""
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


def instant(moment: datetime, name: str) -> str:
    """Returns a time in RFC 3339."""
    if not isinstance(moment, datetime):
        raise TypeError(f"{name} is a {type(moment).__name__}; use a datetime with a time zone")
    if moment.utcoffset() is None:
        raise ValueError(f"{name} has no time zone; use for example datetime.now(timezone.utc)")
    return moment.astimezone(timezone.utc).isoformat()
