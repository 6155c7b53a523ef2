"""Payloads and results: their JSON, their types, and results that cannot be stored."""

import json
import math
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import date, datetime, timezone
from decimal import Decimal
from enum import Enum
from typing import Any, Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar
from uuid import UUID

import pydantic
from support import QUORATE, TIMEOUT, Test, api, until
from typing_extensions import NotRequired

import quorate

NOON = datetime(2031, 1, 1, 12, tzinfo=timezone.utc)
T = TypeVar("T")
Name = NewType("Name", str)


class Color(Enum):
    RED = "red"


class Size(TypedDict):
    width: float


class Mail(TypedDict):
    at: datetime
    cc: "NotRequired[str]"


MailJob = quorate.Job[Mail]


class Customer(pydantic.BaseModel, strict=True):
    full_name: str = pydantic.Field(alias="fullName")
    since: datetime


@dataclass
class Item:
    count: int
    parts: "list[Item]" = field(default_factory=list)


@dataclass
class Box(Generic[T]):
    items: list[T]


@dataclass
class Crate(Box[datetime]):
    weight: int


class Point(NamedTuple):
    at: datetime
    value: int


class User(pydantic.BaseModel):
    user_id: int = pydantic.Field(serialization_alias="userId")


@dataclass
class Order:
    id: UUID
    at: datetime
    days: tuple[date, ...]
    price: Decimal | None
    color: Color
    kind: Literal["gift", 7]
    items: dict[int, Item]
    size: Size
    pair: tuple[Name, bool]
    customer: Customer


ORDER = Order(
    *(UUID(int=1), NOON, (NOON.date(),), Decimal("0.10"), Color.RED, 7, {3: Item(1, [Item(2)])}),
    *({"width": 1.5}, (Name("a"), True), Customer(fullName="Ada", since=NOON)),
)


class ValuesTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.server, _ = self.dev()
        self.queue = quorate.Queue("q", self.server)

    def worker_for(self, annotation: Any, queue: str = "q") -> quorate.Worker[str]:
        def work(job: quorate.Job) -> str:
            return repr(job.payload)

        work.__annotations__["job"] = annotation
        return quorate.Queue(queue, self.server).worker(work)

    def test_a_value_comes_back_as_json_would_return_it(self) -> None:
        values: list[object] = [
            *("\ud800", "\ud83d\ude00", "\0\u2028ü", 'Infinity "NaN', 10**400, -0.0, 5e-324, (1, (2,))),
            *({1: 2, None: 3, 1.5: 4, "1": 5}, [math.inf, -math.inf, "NaN", "\\"], {"payload": {"result": []}}),
        ]

        def work(job: quorate.Job) -> object:
            if job.attempt == 1:
                job.save_checkpoint(job.payload)
                raise quorate.Retry(delay=0)
            return [job.payload, job.checkpoint]

        with self.queue.worker(slots=4)(work):
            for value, job_id in zip(values, self.queue.enqueue_many(values), strict=True):
                self.assertEqual(repr(self.queue.wait(job_id, TIMEOUT)), repr([json.loads(json.dumps(value))] * 2))
        for refused in math.nan, ["\ud800", math.nan]:
            self.assertRaisesRegex(ValueError, "NaN", self.queue.enqueue, refused)

    def test_a_result_that_cannot_be_stored_does_not_run_the_handler_again(self) -> None:
        results = {"set": {1}, "nan": math.nan, "large": "x" * 600_000, "huge": "x" * 5_000_000}
        runs = Counter[str]()

        @self.queue.worker(slots=8)
        def work(job: quorate.Job[str]) -> object:
            runs[job.payload] += 1
            return results.get(job.payload, "healthy")

        self.queue.configure(backoff=(0.01, 0.01))
        ids = self.queue.enqueue_many([*results, "a", "b"])
        with work:
            for job_id in ids[:4]:
                self.assertRaisesRegex(quorate.JobFailed, "cannot be stored", self.queue.wait, job_id, TIMEOUT)
            self.assertEqual([self.queue.wait(job_id, TIMEOUT) for job_id in ids[4:]], ["healthy"] * 2)
        self.assertEqual(set(runs.values()), {1})

    def test_the_annotation_converts_the_payload(self) -> None:
        @self.queue.worker
        def work(job: "quorate.Job[Order]") -> Order:
            assert job.payload == ORDER
            return job.payload

        with work:
            job_id = self.queue.enqueue(ORDER, max_attempts=1)
            self.assertEqual(self.queue.wait(job_id, TIMEOUT, result_type=Order), ORDER)
        self.assertEqual(self.queue.wait(job_id)["at"], "2031-01-01T12:00:00+00:00")
        with self.assertRaisesRegex(ValueError, "count is missing"):
            self.queue.wait(job_id, result_type=Item)

    def test_a_payload_of_another_type_waits_for_a_newer_worker(self) -> None:
        job_id = self.queue.enqueue({"count": 1}, max_attempts=1)
        with self.worker_for(quorate.Job[Customer]):
            until(lambda: "fullName" in self.queue.status(job_id).error)
        self.assertEqual(self.queue.status(job_id).details["failures"], 0)
        with self.worker_for(quorate.Job[Item]):
            self.assertEqual(self.queue.wait(job_id, TIMEOUT), repr(Item(1)))

    def test_a_payload_that_no_worker_can_read_is_dead_in_the_end(self) -> None:
        cases = [
            ({"count": 1, "parts": [{"count": "2"}]}, r"parts\[0\].count is of type str instead of int"),
            ({"count": True}, "count is of type bool instead of int"),
            (b"\xff", "not text"),
        ]
        ids = self.queue.enqueue_many([payload for payload, _ in cases])
        for _ in range(15):
            for lease in api(self.server, "POST", "/v1/queues/q/leases", {"worker": "old", "max": 3})["leases"]:
                api(self.server, "POST", f"/v1/leases/{lease['lease_id']}/release", {})
        with self.worker_for(quorate.Job[Item | None]):
            for job_id, (_, error) in zip(ids, cases, strict=True):
                self.assertRaisesRegex(quorate.JobFailed, error, self.queue.wait, job_id, TIMEOUT)
                self.assertEqual(self.queue.status(job_id).attempts, 16)
            self.assertEqual(self.queue.wait(self.queue.enqueue({"count": 1, "new": 2}), TIMEOUT), repr(Item(1)))

    def test_an_empty_payload_is_none_unless_the_type_is_text(self) -> None:
        for kind, expected in (None, None), (Item | None, None), (str, ""), (bytes, b""):
            with self.worker_for(quorate.Job[kind]):
                self.assertEqual(self.queue.wait(self.queue.enqueue(b""), TIMEOUT), repr(expected))

    def test_postponed_annotations_can_be_aliases_and_mark_optional_keys(self) -> None:
        with self.worker_for("MailJob"):
            job_id = self.queue.enqueue({"at": "2031-01-01t12:00:00.123456789z"})
            self.assertEqual(self.queue.wait(job_id, TIMEOUT), repr({"at": NOON.replace(microsecond=123456)}))

    def test_generic_classes_unions_named_tuples_and_aliases_arrive_as_they_were_sent(self) -> None:
        cases = [
            (Box[Item], Box([Item(1)])),
            (Crate, Crate([NOON], 1)),
            (Box[datetime] | Crate, Crate([NOON], 1)),
            (list[float | int], [1, 1.5]),
            (Point, Point(NOON, 2)),
            (User, User(user_id=1)),
        ]
        workers = [self.worker_for(quorate.Job[kind], f"q{number}") for number, (kind, _) in enumerate(cases)]
        with ExitStack() as stack:
            for number, (_, value) in enumerate(cases):
                stack.enter_context(workers[number])
                job_id = quorate.Queue(f"q{number}", self.server).enqueue(value)
                self.assertEqual(self.queue.wait(job_id, TIMEOUT), repr(value))
            for worker in workers:
                worker.stop()

    def test_an_annotation_is_checked_at_the_start_only_if_it_has_a_type(self) -> None:
        for annotation, error in (quorate.Job[set[int]], "type set"), ("quorate.Job[Absent]", "Absent"):
            self.assertRaisesRegex(TypeError, error, self.worker_for(annotation).run)
        for ignored in "Absent", "quorate.Job", Item:
            with self.worker_for(ignored):
                self.assertEqual(self.queue.wait(self.queue.enqueue(b"a"), TIMEOUT), "b'a'")

    def test_text_from_the_command_line_gets_the_declared_type(self) -> None:
        def submit(script: str) -> list[str]:
            output = self.start("sh", "-c", script, Q=QUORATE, QUORATE_SERVERS=self.server).finish()
            return [self.queue.wait(word, TIMEOUT) for word in output.split() if word.startswith("j1")]

        with self.worker_for(quorate.Job[str]):
            texts = submit(
                """for a in wörld 1.10 '{"a": 1}'; do $Q submit q "$a"; done; echo 17 | $Q submit q --lines"""
            )
        self.assertEqual(texts, [repr(text) for text in ["wörld", "1.10", '{"a": 1}', "17"]])
        with self.worker_for(quorate.Job[Item | date]):
            lines = submit("""printf '{"count":1}\\n2031-01-01\\n' | $Q submit q --lines""")
        self.assertEqual(lines, [repr(Item(1)), repr(NOON.date())])
