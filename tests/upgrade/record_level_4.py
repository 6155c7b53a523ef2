"""Adds the commands and rows of machine level 4 to a work queue. None of them needs a blob store."""

from pathlib import Path

from stores import Postgres
from support import Server, run

DAY_MS = 86_400_000


def add_retries(server: Server) -> None:
    """Adds jobs that were selected by their cause, payload and origin, and one whose backoff was ended."""
    backoff = {"initial_ms": DAY_MS, "max_ms": DAY_MS}
    server.api("PUT /v1/queues/orders", {"dead_retention_ms": 300 * DAY_MS, "backoff": backoff})
    for order, error in ("A-1", "port 443 refused"), ("A-2", "port 80 refused"), ("A-3", "no amount"):
        server.enqueue("orders", payload={"order": order})
        server.settle("orders", "fail", error=error, retry=False)
    for order in "A-4", "A-5":
        server.enqueue("orders", payload={"order": order})
        server.settle("orders", "fail", error="too slow")
    [refused] = (cause for cause in server.api("GET /v1/queues/orders/causes")["items"] if "refused" in cause["text"])
    assert server.api("POST /v1/queues/orders/redrive", {"cause": refused["id"], "max": 1})["count"] == 1
    assert server.api("POST /v1/queues/orders/cancel", {"payload_contains": "A-5"})["count"] == 1
    assert server.api("POST /v1/queues/orders/redrive", {"state": "delayed"})["count"] == 1

    server.api("PUT /v1/queues/mail", {"dead_letter": "undelivered"})
    for payload in "returned", "left":
        server.enqueue("mail", payload=payload)
        server.settle("mail", "fail", error="unknown recipient", retry=False)
    assert server.api("POST /v1/queues/undelivered/redrive", {"to_origin": True, "max": 1})["count"] == 1


def add_isolated_attempt(server: Server) -> None:
    """Adds a job that has lost its worker, and has another one to itself in its last attempt."""
    server.enqueue("crashing", payload="crashes", max_attempts=2)
    server.lease("crashing", lease_ms=1000)
    request = {"worker": "alone", "lease_ms": DAY_MS, "wait_ms": 30_000}
    response = server.api("POST /v1/queues/crashing/leases", request)
    [lease] = response["leases"]
    assert lease["attempt"] == 2, lease
    server.api("POST /v1/workers/alone/heartbeat", {"session": response["session"], "leases": [lease["lease_id"]]})


def add(server: Server) -> None:
    add_retries(server)
    add_isolated_attempt(server)
    stage = {"name": "date", "bash": "date -r $WORK_INPUT", "keep_times": True}
    server.api("PUT /v1/pipelines/dated", {"edition": 2, "stages": [stage]})
    # record_level_3.py has moved this queue.
    assert server.api("GET /v1/queues/moved")["moved_to"]


def add_aged_job(server: Server, database: Postgres, quorate: Path) -> None:
    """Creates the tables with a job that died two days ago. Only a database can give a release another time."""
    schema = server.data.with_name("schema.sql")
    schema.write_text(run(quorate, "store", "schema"))
    database.psql("--file", schema)
    database.sql(
        """
        CREATE SCHEMA past;
        CREATE FUNCTION past.clock_timestamp() RETURNS timestamptz LANGUAGE sql
            AS $$SELECT pg_catalog.clock_timestamp() - interval '2 days'$$;
        ALTER ROLE postgres SET search_path = past, pg_catalog
        """
    )
    server.start(quorate)
    server.enqueue("aged", payload="aged", dedupe_key="freed")
    server.settle("aged", "fail", error="broken", retry=False)
    server.stop()
    database.sql("ALTER ROLE postgres RESET search_path; DROP SCHEMA past CASCADE")
