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
from ._broadcasts import MissingRoles, do_without
from ._delayed import QUEUES

DRIVER = "quorate"


def install() -> None:
    """Affects only the workers that use this transport."""
    mingle: Any = Mingle
    mingle.compatible_transports.add(DRIVER)
    steps: Any = Consumer.Blueprint.default_steps
    if (name := f"{__name__}:Remote") not in steps:
        steps.append(name)


class Remote(bootsteps.StartStopStep):
    requires = (Events,)

    def include_if(self, consumer: Any) -> bool:
        return bool(consumer.conninfo.transport.driver_type == DRIVER)

    def create(self, consumer: Any) -> None:
        steps = consumer.blueprint.order
        step: Any
        for step in [it for it in steps if isinstance(it, Control)]:
            step.box.node.reply = partial(_reply, consumer, step.box.node)
        for step in [it for it in steps if isinstance(it, Mingle)]:
            step.sync = partial(_mingle, step.sync)

    def start(self, consumer: Any) -> None:
        """Without heartbeats, the first event would connect, and would wait for the end of an outage."""
        if consumer.event_dispatcher:
            consumer.event_dispatcher.connection.connect()


def _reply(consumer: Any, node: Any, data: object, exchange: str, routing_key: str, ticket: str, **_: object) -> None:
    """Uses the channel of the command, because a producer of the pool may have to connect first."""
    settings, tasks = node.channel.connection.settings, consumer.task_consumer
    queues = [settings.queue(queue.name) for queue in tasks.queues] if tasks else []
    headers = {"ticket": ticket, "clock": node.mailbox.clock.forward(), QUEUES: queues}
    producer = Producer(node.channel, serializer=node.mailbox.serializer)
    producer.publish(data, exchange=exchange, routing_key=routing_key, headers=headers)


def _mingle(sync: Any, consumer: Any) -> None:
    """A worker also starts without the roles for broadcasts, and in a cluster that is full."""
    try:
        if consumer.app.conf.worker_enable_remote_control:
            sync(consumer)
    except (MissingRoles, OverQuota) as error:
        do_without(error)
    except (Rejected, OperationalError) as error:
        log.warning("this worker starts without the revocations that the others know: %s", error)
