"""Token files as editors save them, and the warning about their mode."""

import os
from unittest import mock

from support import Test

import quorate

TOKEN = "00112233445566778899aabbccddeeff"


class TokenTest(Test):
    def setUp(self) -> None:
        super().setUp()
        self.file = self.dir / "token"
        self.file.touch(0o600)
        self.file.write_text(TOKEN)
        variables = mock.patch.dict(os.environ, QUORATE_SERVERS_TOKEN_FILE=f"{self.file}\r")
        variables.start()
        self.addCleanup(variables.stop)

    def test_the_server_accepts_the_token_in_each_form(self) -> None:
        (self.dir / "accepted").write_text(TOKEN)
        with mock.patch.dict(os.environ, QUORATE_SERVERS_TOKEN_FILE=""):
            server, _ = self.dev("--token-file", "accepted")
        queue = quorate.Queue("q", server)
        for encoding, mark in ("utf-8", ""), ("utf-8", "\ufeff"), ("utf-16-le", "\ufeff"), ("utf-16-be", "\ufeff"):
            for end in "", "\n", "\r\n", "\rsecond\r":
                self.file.write_bytes(f"{mark}{TOKEN}{end}".encode(encoding))
                self.assertEqual(queue.status(queue.enqueue(1)).state, "ready")

    def test_other_bytes_get_a_message_with_the_cause_and_without_the_token(self) -> None:
        for content, cause in [
            (f"{TOKEN}\né".encode("latin-1"), "neither UTF-8 nor UTF-16"),
            (TOKEN.encode("utf-16") + b"\n", "neither UTF-8 nor UTF-16"),
            (TOKEN.encode("utf-16-le"), "NUL"),
            (TOKEN.encode("utf-16-be"), "NUL"),
            (TOKEN.encode("utf-32"), "NUL"),
            (f"{TOKEN}\n\0".encode(), "NUL"),
        ]:
            self.file.write_bytes(content)
            with self.assertRaisesRegex(ValueError, f"token .*{cause}.*; save it as UTF-8") as caught:
                quorate.Queue("q")
            self.assertNotIn(TOKEN[:8], repr(caught.exception))
            self.assertIsNone(caught.exception.__context__)

    def test_a_file_that_everyone_can_read_is_reported_once_unless_its_mount_is_read_only(self) -> None:
        with self.assertNoLogs("quorate"):
            quorate.Queue("q")
            self.file.chmod(0o644)
            with mock.patch("os.fstatvfs", return_value=mock.Mock(f_flag=os.ST_RDONLY)):
                quorate.Queue("q")
        with self.assertLogs("quorate") as logs:
            quorate.Queue("q")
            quorate.Queue("other")
        self.assertEqual(len(logs.output), 1)
        self.assertIn("chmod o-r", logs.output[0])
