"""Prefixes and virtual hosts, which separate applications of Celery, and the settings that Quorate ignores."""

import hashlib
import queue
import ssl
from typing import Any
from unittest.mock import patch

from celery_app import create
from kombu import Connection
from support import TIMEOUT, Test

from quorate.celery import _ignored, queue_name
from quorate.celery._options import Settings
from quorate.celery._url import client_for

# No test connects to this address.
URL = "quorate://127.0.0.1:1"


def name_of(name: str = "celery", path: str = "", host: str | None = None, **options: object) -> str:
    return Settings(Connection(URL + path, virtual_host=host, transport_options=options)).queue(name)


class NamesTest(Test):
    def test_a_name_begins_with_its_prefix(self) -> None:
        starts = {"staging-": "staging-", "staging:": "staging-", "{tag}": "tag-", "shop.": "shop.", "Shop": "shop-"}
        for prefix, start in starts.items():
            self.assertRegex(name_of(global_keyprefix=prefix), rf"^{start}[0-9a-f]{{8}}\.celery$")
            self.assertTrue(name_of("É" * 200, "/2", global_keyprefix=prefix).startswith(f"{start}2-"))
        # Producers and workers of different versions must agree.
        self.assertEqual(name_of(global_keyprefix="staging:"), "staging-89ac0262.celery")

    def test_different_applications_share_no_name(self) -> None:
        prefixes = "", "a", "a-", "a:", "A:", "{a}", "a-b-", "é", "è", "x" * 200, "x" * 201
        queues = "c", "b-c", "a-c", "a.c", "ac", "C", "y" * 128, "y" * 129
        names = [name_of(q, path, global_keyprefix=p) for p in prefixes for path in ("", "/a", "/1") for q in queues]
        self.assertEqual(len(set(names)), len(names))
        for name in names:
            self.assertRegex(name, "^[a-z0-9][a-z0-9._-]{0,127}$")

    def test_the_spellings_of_a_virtual_host_agree(self) -> None:
        self.assertEqual({name_of("Mail", path) for path in ("", "/", "//", "/%2F", "/0")}, {queue_name("Mail")})
        connection = Connection(f"{URL}/a%20b;{URL}0/a%20b")
        connection.maybe_switch_next()
        names = {name_of(path="/a%20b", host="other"), Settings(connection.clone()).queue("celery")}
        self.assertEqual(names, {name_of(host="a b")})
        self.assertRaisesRegex(ValueError, "different virtual hosts", name_of, path=f"/a;{URL}")

    def test_a_wrong_value_is_reported_with_its_key(self) -> None:
        wrong = {"global_keyprefix": 1, "queue_name_prefix": b"a", "lease": "30", "max_attempts": 0, "timeout": None}
        for key, value in (wrong | {"consume_unprefixed": "false", "larger_priority_first": "no"}).items():
            connection = Connection(URL, transport_options={key: value})
            with self.assertRaisesRegex((TypeError, ValueError), f"{key} in broker_transport_options.*; use"):
                Settings(connection)
                client_for(connection)

    @patch.dict(_ignored._warned, clear=True)
    def test_each_ignored_setting_has_one_warning_without_its_value(self) -> None:
        options = {"visibility_timeout": 1, "global_key_prefix": "secret", "max_retries": 1, "confirm_publish": True}
        tls = {"ssl_cert_reqs": ssl.CERT_NONE, "ssl_check_hostname": True, "ssl_password": "secret"}
        others: dict[str, Any] = {"login_method": "EXTERNAL", "failover_strategy": "shuffle", "port": 2}
        with self.assertLogs("quorate") as logs:
            for _ in range(2):
                Settings(Connection(f"quorate://127.0.0.1;{URL}", transport_options=options, ssl=tls, **others))
        expected = "visibility_timeout", "global_key_prefix", "ssl_cert_reqs", "ssl_password"
        found = [record.getMessage().split()[2].rstrip(";") for record in logs.records]
        self.assertEqual(found, [*expected, *(f"broker_{name}" for name in others)])
        self.assertIn("did you mean global_keyprefix?", logs.output[1])
        self.assertNotIn("secret", str(logs.output))


class ApplicationsTest(Test):
    def simple(self, server: str, **options: object) -> Any:
        connection = Connection(f"quorate://{server}", transport_options={"global_keyprefix": "staging:", **options})
        self.addCleanup(connection.release)
        return connection.SimpleQueue("celery")

    def test_each_application_receives_and_purges_only_its_tasks(self) -> None:
        url = f"quorate://{self.dev()[0]}"
        apps = [create(url), create(f"{url}/a"), create(url, broker_vhost="b")]
        apps += [create(url, broker_transport_options={key: key}) for key in ("global_keyprefix", "queue_name_prefix")]
        with self.assertNoLogs("quorate", "WARNING"):
            for index, app in [*enumerate(apps)] * 2:
                self.addCleanup(app.close)
                app.send_task("note", [index])
        for index, app in reversed([*enumerate(apps)]):
            with app.connection() as connection:
                self.assertEqual(connection.default_channel.basic_get("celery", no_ack=True).payload[0], [index])
            self.assertEqual(app.control.purge(), 1)

    def test_tasks_without_the_prefix_need_an_option(self) -> None:
        server, _ = self.dev()
        self.simple(server, global_keyprefix=None).put("old")
        for choice in False, None:
            self.assertRaises(queue.Empty, self.simple(server, consume_unprefixed=choice).get, timeout=0.2)
        both = self.simple(server, global_keyprefix="production:", consume_unprefixed=True)
        both.put("new")
        self.assertEqual({both.get(timeout=TIMEOUT).payload for _ in range(2)}, {"old", "new"})

    def test_roles_for_the_prefix_are_enough_also_for_large_messages(self) -> None:
        token, roles = "a" * 40, self.dir / "roles.toml"
        digest = hashlib.sha256(token.encode()).hexdigest()
        roles.write_text(f'[app]\ntokens = ["sha256:{digest}"]\nproducer = ["staging-*"]\nworker = ["staging-*"]\n')
        (self.dir / "blobs").mkdir()
        server, _ = self.dev("--roles-file", str(roles), "--blobs", (self.dir / "blobs").as_uri())
        simple = self.simple(f":{token}@{server}")
        with self.assertNoLogs("quorate", "WARNING"):
            for size in 1, 600_000:
                simple.put("x" * size)
                self.assertEqual(len(simple.get(timeout=TIMEOUT).payload), size)
