"""Finds the applications of a connection, because kombu passes none of their settings to a transport."""
from contextlib import suppress
from typing import Any
from celery._state import _get_active_apps
from ._broadcasts import EVENTS
from ._options import Settings
from ._url import urls_of

def all_apps() -> list[Any]:
    ...

class Apps:
    """The applications of this process that have the cluster and the namespace of a `kombu.Connection`."""

    def __init__(self, connection: Any, settings: Settings) -> None:
        self.url, self._namespace = (urls_of(connection)[0], settings.namespace)

    def task_queues(self) -> list[Any]:
        ...

    def has_events(self, exchange: str) -> bool:
        ...

    def _matches(self, app: Any) -> bool:
        ...
