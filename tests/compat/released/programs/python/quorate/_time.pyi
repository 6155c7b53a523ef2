"""The clock of leases, and the durations and times that callers pass."""
import math
import sys
import time
from datetime import datetime, timedelta, timezone
Duration = float | timedelta
'A number of seconds, or a `timedelta`.'

def now() -> float:
    ...

def seconds(duration: Duration, name: str) -> float:
    ...

def milliseconds(duration: Duration, name: str) -> int:
    ...

def end_of(timeout: Duration | None) -> float:
    ...

def instant(moment: datetime, name: str) -> str:
    ...
