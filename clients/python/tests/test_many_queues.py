"""The session and the wait for jobs that the queues of a process share."""

import json
import threading
from contextlib import ExitStack
from unittest.mock import patch

from support import QUORATE, TIMEOUT, Test, api, free_addresses, until

import quorate
from quorate._http import Connection


class ManyQueuesTest(Test):
    def work(self, server, count=12):
        self.addCleanup((stack := ExitStack()).close)
        self.queues = [quorate.Queue(f"q{index}", server) for index in range(count)]
        workers = [stack.enter_context(queue.worker()(lambda job: job.queue)) for queue in self.queues]
        stack.callback(lambda: [worker.stop() for worker in workers])

    def check_each_queue(self):
        for queue in self.queues:
            self.assertEqual(queue.wait(queue.enqueue(1), TIMEOUT), queue.name)

    def wait_until_idle(self):
        until(lambda: not any(thread.name.startswith("quorate-q") for thread in threading.enumerate()))

    def test_idle_queues_share_their_requests(self):
        self.work(self.dev()[0])
        self.wait_until_idle()
        with patch.object(Connection, "exchange", autospec=True, side_effect=Connection.exchange) as exchange:
            until(lambda: sum("heartbeat" in call.args[1].path for call in exchange.call_args_list) > 2)
        requests = [call.args[1] for call in exchange.call_args_list]
        self.assertEqual({it.path.rpartition("/")[2] for it in requests}, {"wait", "heartbeat"})
        self.assertEqual(len({json.loads(it.body)["session"] for it in requests}), 1)
        self.check_each_queue()

    def test_more_queues_than_one_request_can_name(self):
        with patch("quorate._watch.QUEUES_MAX", 3):
            self.work(self.dev()[0])
            self.check_each_queue()

    def test_a_rejected_wait_is_logged_and_stops_no_queue(self):
        exchange = Connection.exchange

        def with_invalid_wait(connection, request, *rest):
            is_wait = request.path.endswith("/wait")
            return exchange(connection, request._replace(body=b'{"queues":[]}') if is_wait else request, *rest)

        with patch.object(Connection, "exchange", with_invalid_wait), self.assertLogs("quorate", "WARNING") as logs:
            self.work(self.dev()[0])
            until(lambda: "the wait for jobs" in str(logs.output))
            self.check_each_queue()

    def test_idle_queues_continue_after_the_server_has_lost_its_state(self):
        server, election, ops = free_addresses(3)
        command = QUORATE, "dev", "--listen", server, "--election-listen", election, "--ops-listen", ops
        (first := self.start(*command)).expect("the work queue is ready")
        self.work(server)
        self.wait_until_idle()
        first.kill()
        self.start(*command).expect("the work queue is ready")
        until(lambda: len(api(server, "GET", "/v1/queues")["items"]) == len(self.queues))
        self.check_each_queue()
