"""Adapts the steps of a worker for remote control, events and mingle.

Gossip stays off, because it sends each event of each worker to all others.
"""
from functools import partial
from typing import Any
from celery import bootsteps
from celery.worker.consumer import Consumer, Control, Events, Mingle
from kombu import Producer
from kombu.exceptions import OperationalError
from .._client import log
from .._errors import OverQuota, Rejected
from ._broadcasts import Unsupported, do_without
from ._delayed import QUEUES
DRIVER = 'quorate'

def install() -> None:
    ...

class Remote(bootsteps.StartStopStep):
    requires = (Events,)

    def include_if(self, consumer: Any) -> bool:
        ...

    def create(self, consumer: Any) -> None:
        ...

    def start(self, consumer: Any) -> None:
        ...

def _reply(consumer: Any, node: Any, data: object, exchange: str, routing_key: str, ticket: str, **_: object) -> None:
    ...

def _mingle(sync: Any, consumer: Any) -> None:
    ...
