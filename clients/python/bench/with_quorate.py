"""The producer and the handler with this package."""

import clock

import quorate

queue = quorate.Queue("bench", clock.BROKER)


@queue.worker(slots=clock.SLOTS)
def handle(job: quorate.Job) -> None:
    clock.handle(job.payload)


if __name__ == "__main__":
    clock.produce(queue.enqueue)
