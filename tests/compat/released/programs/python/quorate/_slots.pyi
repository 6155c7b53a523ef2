"""The number of jobs that a process runs at the same time, for one queue or for several."""
import threading
from collections import deque
from collections.abc import Callable

class Slots:
    """Holders take free slots in turn, so that a full queue does not starve the others.

    `changed` protects these fields and those of the holders. `used` can exceed the limit: a long poll reserves nothing,
    because an empty queue would block the others, so jobs of several queues can arrive for one slot.
    """

    def __init__(self, limit: int) -> None:
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)
        self.limit = limit
        self.used = 0
        self.holders = 0
        self._turns: deque[object] = deque()

    def resize(self, limit: int) -> None:
        ...

    def free(self, count: int) -> None:
        ...

    def wait(self, holder: object, must_stop: Callable[[], bool]) -> int:
        ...
