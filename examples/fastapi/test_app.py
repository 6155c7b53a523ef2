"""Tests of the application. Those with the fixture `quorate_server` have a private, empty server."""

import asyncio
from collections.abc import Iterator

import app
import pytest
from fastapi.testclient import TestClient

import quorate


@pytest.fixture
def client(quorate_server: object) -> Iterator[TestClient]:
    with TestClient(app.app) as client:
        yield client


def test_a_report_is_rendered(client: TestClient) -> None:
    job_id = client.post("/reports", json={"title": "May", "pages": 2}).json()["id"]
    assert quorate.Queue("reports").wait(job_id, timeout=30) == "May: 2 pages"
    assert client.get(f"/reports/{job_id}").json()["state"] == "completed"


def test_an_invalid_report_is_not_enqueued(client: TestClient) -> None:
    assert client.post("/reports", json={"title": "May", "pages": 0}).status_code == 422
    assert list(quorate.Queue("reports").jobs()) == []


def test_a_handler_needs_no_server() -> None:
    assert app.count_primes(quorate.Job((0, 100))) == 25


@pytest.mark.usefixtures("quorate_server")
def test_the_singleton_task_ends_with_its_leadership() -> None:
    guard = quorate.AsyncGuard.for_test(valid_for=0.2)
    asyncio.run(asyncio.wait_for(app.watch_backlog(guard), timeout=5))
    assert not guard.valid
