"""The producer and the handler with Dramatiq, which acknowledges after the task and stores no results by default."""

import clock
import dramatiq
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(url=clock.BROKER))

handle = dramatiq.actor(clock.handle)

if __name__ == "__main__":
    clock.produce(handle.send)
