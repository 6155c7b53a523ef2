"""The producer and the handler with Celery, on Redis or on Quorate."""

import celery
import clock

app = celery.Celery("bench", broker=clock.BROKER)
app.conf.update(task_acks_late=True, task_ignore_result=True, worker_pool="threads", worker_concurrency=clock.SLOTS)
if clock.BROKER.startswith("quorate:"):
    app.conf.broker_transport = "quorate.celery:Transport"

handle = app.task(clock.handle, name="handle")

if __name__ == "__main__":
    clock.produce(handle.delay)
