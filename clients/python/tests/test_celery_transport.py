"""The transport for Celery, as producers and the consumers of kombu use it."""

import queue
import re
import ssl
import uuid
from datetime import datetime, timezone
from typing import Any

from celery import Celery
from celery_app import create
from kombu import Connection, Consumer, Exchange, Queue
from kombu.exceptions import OperationalError
from support import QUORATE, TIMEOUT, Test, api, free_addresses, until
from test_docs import blocks

import quorate
from quorate.celery import queue_name


class TransportTest(Test):
    def app(self, url: str, **settings: Any) -> Celery:
        app = create(url, **settings)
        self.addCleanup(app.close)
        return app

    def connect(self, server: str, **options: object) -> Any:
        connection = Connection(f"quorate://{server}", transport_options=options)
        self.addCleanup(connection.release)
        return connection

    def counts(self, server: str, state: str) -> dict[str, int]:
        return {it["name"]: it["counts"][state] for it in api(server, "GET", "/v1/queues")["items"]}

    def test_the_settings_of_the_documentation(self) -> None:
        certs = "cluster certs --dir certs --cluster test --nodes 1 --host 127.0.0.1"
        self.start(QUORATE, *certs.split()).finish()
        plain, _ = self.dev()
        secure, _ = self.dev("--token-file", "certs/token", "--tls-cert", "certs/api.crt", "--tls-key", "certs/api.key")
        token = (self.dir / "certs/token").read_text().strip()
        start, cluster = blocks("docs/celery.md", "python")
        cluster = re.sub(r"queue-\d:7072", secure, cluster).replace("TOKEN", token)
        program = "import celery; app = celery.Celery(); app.config_from_object('settings'); app.send_task('note')"
        for settings in start.replace("127.0.0.1:7072", plain), start + cluster:
            (self.dir / "settings.py").write_text(settings)
            self.python("-B", "-c", program).finish()
        self.assertEqual(self.counts(plain, "ready"), {"celery": 1})
        context = ssl.create_default_context(cafile=self.dir / "certs/ca.crt")
        jobs = quorate.Queue("celery", f"https://{secure}", token=token, ssl_context=context).jobs()
        self.assertEqual([job.labels["task"] for job in jobs], ["note"])

    def test_different_names_stay_different(self) -> None:
        server, _ = self.dev()
        names = ["mail", "Mail", "MAIL", "a b", "a:b", "_", "é", "a@h.dq2", "x" * 128, "x" * 129, queue_name("Mail")]
        app = self.app(f"quorate://{server}")
        for name in names:
            app.send_task("note", queue=name)
        self.assertEqual(self.counts(server, "ready"), dict.fromkeys(map(queue_name, names), 1))
        self.assertEqual([name for name in names if queue_name(name) == name], ["mail", "x" * 128])
        # Producers and workers of different versions must agree.
        self.assertEqual(queue_name("Mail"), "mail--07ed6ccf6bf6393d")

    def test_a_producer_routes_by_the_queues_in_its_settings(self) -> None:
        server, _ = self.dev()
        news = Exchange("news", "topic")
        queues = [Queue("all", news, "#"), Queue("sport", news, "sport.*"), Queue("film", Exchange("media"), "film")]
        app = self.app(f"quorate://{server}", task_queues=queues, task_default_queue="all")
        for exchange, key in ("news", "sport.golf"), ("news", "weather"), ("media", "film"):
            app.send_task("note", exchange=exchange, routing_key=key)
        with self.assertRaisesRegex(quorate.Rejected, "no queue is bound.*task_queues"):
            app.send_task("note", exchange="media", routing_key="radio")
        self.assertEqual(self.counts(server, "ready"), {"all": 2, "sport": 1, "film": 1})

    def test_queues_of_tasks_with_auto_delete_last_and_ignored_arguments_get_one_warning(self) -> None:
        server, _ = self.dev()
        queues = [
            Queue("a", Exchange("a"), "a", auto_delete=True, message_ttl=1, max_length=1),
            Queue("b", Exchange("b", "topic"), "b.*", auto_delete=True, message_ttl=1),
        ]
        app = self.app(f"quorate://{server}", task_queues=queues, task_default_queue="a")
        with self.assertLogs("quorate") as logs, app.connection() as connection:
            for name in "abab":
                app.send_task("note", queue=name, connection=connection)
        [warning] = logs.output
        self.assertIn("ignores x-max-length, x-message-ttl of the queue a", warning)
        self.assertEqual(self.counts(server, "ready"), {"a": 2, "b": 2})
        self.assertNotIn("temporary_ms", str(api(server, "GET", "/v1/queues")))
        with self.assertRaisesRegex(NotImplementedError, "declare it as exclusive"):
            Consumer(self.connect(server), [Queue("shared", Exchange("b", "topic"), "#", auto_delete=True)])

    def test_subscriptions_get_the_messages_of_their_topic_and_namespace_in_order(self) -> None:
        server, _ = self.dev()
        news, other = (Exchange("Neuigkeiten ü" * 20 + end, "topic") for end in "ab")
        connection, staging = self.connect(server), self.connect(server, global_keyprefix="staging:" * 20)
        bindings = (connection, news, "#"), (connection, news, "*.odd"), (connection, other, "#"), (staging, news, "#")
        queues: list[Any] = []
        for owner, exchange, key in bindings:
            with owner.channel() as channel:
                (declared := Queue("", exchange, key, exclusive=True)(channel)).declare()
            queues.append(declared(owner.default_channel))
        producer = self.connect(server).Producer(exchange=news)
        # This is more than a mailbox holds.
        for number in range(300):
            producer.publish(number, routing_key=f"number.{'odd' if number % 2 else 'even'}")
        until(queues[0].get).requeue()
        self.assertEqual([until(queues[0].get).payload for _ in range(300)], list(range(300)))
        self.assertEqual([until(queues[1].get).payload for _ in range(150)], list(range(1, 300, 2)))
        self.assertEqual([it.get() for it in queues], [None] * 4)
        connection.release()
        staging.release()
        until(lambda: not self.counts(server, "ready"))

    def test_an_invalid_url_is_reported_without_its_token(self) -> None:
        [server] = free_addresses(1)
        for url in "quorate://:secret@{}?a=1", "quorate://secret@{}", "quorate://:secret@{}x", "amqp://:secret@{}":
            with self.subTest(url), self.assertRaisesRegex(ValueError, "broker_url is invalid") as caught:
                self.app(url.format(server)).send_task("note")
            self.assertNotIn("secret", str(caught.exception))

    def test_tokens_and_tls(self) -> None:
        certs = "cluster certs --dir certs --cluster test --nodes 1 --host 127.0.0.1 --client app"
        self.start(QUORATE, *certs.split()).finish()
        secure = "--token-file certs/token --tls-cert certs/api.crt --tls-key certs/api.key --tls-ca certs/ca.crt"
        server, token = self.dev(*secure.split())[0], (self.dir / "certs/token").read_text().strip()
        names = {"ca_certs": "ca.crt", "certfile": "client-app.crt", "keyfile": "client-app.key"}
        files = {name: str(self.dir / "certs" / file) for name, file in names.items()}
        app = self.app(f"quorates://:{token}@{server}", broker_use_ssl=files)
        app.send_task("note")
        self.assertEqual(app.control.purge(), 1)
        self.assertNotIn(token, app.connection().as_uri())
        with self.assertRaisesRegex(quorate.Rejected, "token"):
            self.app(f"quorates://:{'a' * 40}@{server}", broker_use_ssl=files).send_task("note")
        with self.assertRaisesRegex(quorate.Unavailable, "CERTIFICATE_VERIFY_FAILED"):
            self.app(f"quorates://{server}").connection().transport.establish_connection()

    def test_the_retries_of_celery_add_no_second_job(self) -> None:
        """The responses are lost until kombu has turned to the next URL and connected again."""
        server, _ = self.dev()
        paths: list[str] = []

        def deliver(path: str, _: bytes) -> bool:
            paths.append(path)
            return not path.endswith("/jobs") or paths.count("/v1/info") > 1

        url = f"quorate://{self.proxy(server, deliver)};quorate://{free_addresses(1)[0]}"
        self.app(url, broker_transport_options={"timeout": 1}).send_task("note", countdown=0.5)
        self.assertEqual(paths.count("/v1/info"), 2)
        until(lambda: not self.counts(server, "delayed")["celery"])
        self.assertEqual(self.counts(server, "ready"), {"celery": 1})

    def test_bindings_outlast_a_new_connection_but_those_of_subscriptions_do_not(self) -> None:
        server, _ = self.dev()
        connection, news = self.connect(server), Exchange("news", "fanout")
        Consumer(connection, [Queue("lasting", news), Queue("own", news, exclusive=True)])
        connection.collect()
        connection.Producer().publish(1, exchange="news")
        self.assertEqual(self.counts(server, "ready"), {"lasting": 1})

    def test_a_full_queue_is_an_operational_error(self) -> None:
        server, _ = self.dev()
        quorate.Queue("celery", server).configure(max_jobs=1)
        app = self.app(f"quorate://{server}")
        app.send_task("note")
        self.assertRaises(OperationalError, app.send_task, "note")

    def test_single_messages_keep_their_headers_and_can_be_requeued(self) -> None:
        simple = self.connect(self.dev()[0], larger_priority_first=True).SimpleQueue("q")
        headers = {"at": datetime.now(timezone.utc), "id": uuid.uuid4()}
        simple.put("low", priority=1)
        simple.put("high", priority=200, headers=headers)
        simple.get_nowait().requeue()
        high, low = simple.get_nowait(), simple.get_nowait()
        self.assertEqual((high.payload, high.headers, high.delivery_info["redelivered"]), ("high", headers, True))
        self.assertEqual((low.payload, low.delivery_info["redelivered"]), ("low", False))
        self.assertRaises(queue.Empty, simple.get_nowait)

    def test_queues_share_the_prefetch_count_and_take_turns(self) -> None:
        server, _ = self.dev()
        connection, received = self.connect(server), list[Any]()
        with Consumer(connection, [Queue("a"), Queue("b")], on_message=received.append, prefetch_count=1):
            until(lambda: len(self.counts(server, "ready")) == 2)
            for name in "ab" * 5:
                connection.Producer().publish(name, routing_key=name)
            connection.drain_events(timeout=TIMEOUT)
            self.assertRaises(TimeoutError, connection.drain_events, timeout=0.1)
            # Both queues may have filled the slot, and one of these jobs must return.
            until(lambda: sum(self.counts(server, "leased").values()) == 1)
            while len(received) < 6:
                received[-1].ack()
                connection.drain_events(timeout=TIMEOUT)
        self.assertGreaterEqual(min(sum(it.payload == name for it in received) for name in "ab"), 2)
        connection.release()
        self.assertEqual([sum(self.counts(server, state).values()) for state in ("completed", "ready")], [5, 5])

    def test_a_consumer_continues_after_a_lost_lease(self) -> None:
        server, _ = self.dev()
        simple, jobs = self.connect(server).SimpleQueue("q"), quorate.Queue("q", server)
        simple.consumer.qos(prefetch_count=1)
        simple.put(1)
        simple.put(2)
        message = simple.get(timeout=TIMEOUT)
        [job] = jobs.jobs(state="leased")
        api(server, "POST", f"/v1/leases/{message.delivery_tag}/release", {})
        with self.assertLogs("quorate") as logs:
            message.ack()
            until(lambda: f"job {job.id} is not recorded" in str(logs.output))
        self.assertEqual(simple.get(timeout=TIMEOUT).payload, 1)

    def test_a_single_message_arrives_after_the_shared_session_has_expired(self) -> None:
        server, _ = self.dev()
        simple = self.connect(server).SimpleQueue("q")
        simple.put(1)
        simple.put(2)
        session = simple.channel.inbox.find(simple.get_nowait().delivery_tag).source.holder._session
        session.id = api(self.dev()[0], "POST", "/v1/queues/other/leases", {"worker": "w"})["session"]
        self.assertEqual(simple.get_nowait().payload, 2)

    def test_an_exclusive_queue_that_would_remain_is_refused_or_reported(self) -> None:
        connection = self.connect(self.dev()[0])
        with self.assertRaisesRegex(NotImplementedError, "outlasts its consumer"):
            Consumer(connection, [Queue(str(uuid.uuid4()), exclusive=True)]).consume()
        with self.assertLogs("quorate") as logs:
            Consumer(connection, [Queue("mine", exclusive=True)]).consume()
        self.assertIn("outlasts its consumer", str(logs.output))

    def test_a_consumer_reports_a_rejected_request(self) -> None:
        connection = self.connect(self.dev()[0], lease=0.1)
        with Consumer(connection, [Queue("q")]), self.assertRaisesRegex(quorate.Rejected, "lease"):
            connection.drain_events(timeout=TIMEOUT)

    def test_a_fork_leaves_the_leases_alone_and_an_exit_records_acknowledgments(self) -> None:
        server, _ = self.dev()
        program = f"""if True:
            import os, kombu, quorate.celery
            connection = kombu.Connection("quorate://{server}")
            simple = connection.SimpleQueue("q")
            simple.put(1)
            message = simple.get()
            if not os.fork():
                connection.release()
                raise SystemExit
            assert os.wait()[1] == 0
            message.ack()
        """
        self.assertEqual(self.python("-W", "ignore", "-c", program).finish(), "")
        self.assertEqual(self.counts(server, "completed"), {"q": 1})
