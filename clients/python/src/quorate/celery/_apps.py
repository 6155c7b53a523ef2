"""Finds the applications of a connection, because kombu passes none of their settings to a transport."""

from contextlib import suppress
from typing import Any

from celery._state import _get_active_apps  # type: ignore[attr-defined]  # The current app differs between threads.

from ._broadcasts import EVENTS
from ._options import Settings
from ._url import urls_of


def all_apps() -> list[Any]:
    return [app for app in list(_get_active_apps()) if app.configured]


class Apps:
    """The applications of this process that have the cluster and the namespace of a `kombu.Connection`."""

    def __init__(self, connection: Any, settings: Settings) -> None:
        self.url, self._namespace = urls_of(connection)[0], settings.namespace

    def task_queues(self) -> list[Any]:
        return [queue for app in all_apps() if self._matches(app) for queue in list(app.amqp.queues.values())]

    def has_events(self, exchange: str) -> bool:
        return exchange == EVENTS or any(
            app.conf.event_exchange == exchange and self._matches(app) for app in all_apps()
        )

    def _matches(self, app: Any) -> bool:
        for urls in app.conf.broker_write_url, app.conf.broker_read_url:
            # The settings of another application can be invalid.
            with suppress(TypeError, ValueError):
                if self.url in str(urls) and Settings(app.connection_for_write(urls)).namespace == self._namespace:
                    return True
        return False
