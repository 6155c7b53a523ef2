"""The process that renews leases while the interpreter is blocked."""

import os
import signal
from pathlib import Path

from support import QUORATE, TIMEOUT, Test, api, until

import quorate

WORKER = """
import ctypes, os, ssl, sys, quorate
from quorate._keeper import keeper

context = None
{setup}

@quorate.Queue("q", ssl_context=context).worker(lease=3)
def work(job):
    if not job.payload:
        return keeper._child and keeper._child.process.pid
    print("blocking")
    ctypes.PyDLL(None).sleep(job.payload)
    job.check()
    return job.attempt

work.run()
"""


class KeeperTest(Test):
    def work(self, setup=""):
        self.server, _ = self.dev()
        self.queue = quorate.Queue("q", self.server)
        return self.python("-c", WORKER.format(setup=setup), QUORATE_SERVERS=self.server)

    def result(self, seconds):
        return self.queue.wait(self.queue.enqueue(seconds, max_attempts=1), TIMEOUT)

    def test_a_killed_keeper_is_replaced_and_the_handler_sees_its_renewals(self):
        # The keeper must not import a file of the project.
        worker = self.work("open('pickle.py', 'w').write('raise SystemExit(1)')")
        os.kill(first := self.result(0), signal.SIGKILL)
        second = until(lambda: (it := self.result(0)) != first and it)
        until(lambda: len(os.listdir(f"/proc/{second}/task")) > 1)
        self.assertEqual(self.result(5), 1)
        worker.signal(signal.SIGTERM)
        self.assertEqual(worker.finish(), "blocking\n")
        self.assertFalse(Path(f"/proc/{second}").exists())

    def test_a_worker_without_a_keeper_warns_and_works(self):
        worker = self.work("sys.executable = '/nonexistent/python'")
        self.assertIsNone(self.result(0))
        self.assertEqual(worker.output.count("renews leases cannot start"), 1)

    def test_a_temporary_queue_outlasts_a_blocked_interpreter_but_not_its_process(self):
        worker = self.work(
            "from quorate._temporary import TemporaryQueue; TemporaryQueue(quorate.Queue('t')._client, 't', 3)"
        )
        self.result(0)
        message = quorate.Queue("t", self.server).enqueue(1)
        self.result(5)
        self.assertEqual(self.queue.status(message).state, "ready")
        worker.signal(signal.SIGKILL)
        until(lambda: [it["name"] for it in api(self.server, "GET", "/v1/queues")["items"]] == ["q"])

    def test_the_keeper_has_the_credentials_of_the_worker_or_warns(self):
        certs = "cluster certs --dir certs --cluster test --nodes 1 --host 127.0.0.1 --client app"
        self.start(QUORATE, *certs.split()).finish()
        secure = "--token-file certs/token --tls-cert certs/api.crt --tls-key certs/api.key"
        own = "context = ssl.create_default_context(cafile='certs/ca.crt')"
        pair = "'certs/client-app.crt', 'certs/client-app.key'"
        files = f"context = quorate._tls.context_from_files('certs/ca.crt', {pair})"
        report = """
import threading
queue = quorate.Queue("q", ssl_context=context)
threading.Thread(target=lambda: print("attempt", queue.wait(queue.enqueue(5, max_attempts=1)))).start()
"""
        workers = []
        for setup, options, expected in (
            (own, "", "attempt 1"),
            (files, " --tls-ca certs/ca.crt", "attempt 1"),
            (f"{own}; context.load_cert_chain({pair})", " --tls-ca certs/ca.crt", "replace ssl_context"),
        ):
            server = f"https://{self.dev(*(secure + options).split())[0]}"
            env = {"QUORATE_SERVERS": server, "QUORATE_SERVERS_TOKEN_FILE": "certs/token"}
            workers.append((self.python("-c", WORKER.format(setup=setup + report), **env), expected))
        for worker, expected in workers:
            worker.expect(expected)
