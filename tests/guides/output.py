"""Compares the output that a guide shows with the real one.

Runs of spaces count as one, and empty lines do not count. `…` stands for any text in a line, and a line of only `…` for
any number of lines. IDs, times and durations may differ, but an ID of the guide always stands for the same real one.
"""

import re

# The ID of a job, batch, run, lease or session, or a fencing token.
ID = r"\b(?:[a-z]1[0-9a-f]{16}|\d{16})\b"
TIME = r"\b(?:\d{4}-\d\d-\d\d[T ])?\d\d:\d\d:\d\d(?:\.\d+)?Z?"
AMOUNT_OF_TIME = r"\d+(?:\.\d+)? ?(?:ms|min|s|m|h)"
DURATION = rf"\b{AMOUNT_OF_TIME}(?: ?{AMOUNT_OF_TIME})*\b"
VARYING = re.compile(rf"(?P<gap>…)|(?P<id>{ID})|(?P<time>{TIME})|(?P<duration>{DURATION})")


def normalize(lines: list[str]) -> list[str]:
    return [" ".join(line.split()) for line in lines if line.strip()]


class Ids:
    """The real value of each ID that the guide has shown so far."""

    def __init__(self) -> None:
        self.real: dict[str, str] = {}

    def replace_in(self, command: str) -> str:
        return re.sub(ID, lambda shown: self.real.get(shown[0], shown[0]), command)

    def match(self, shown: list[str], output: str) -> bool:
        """Returns whether the output is as shown. If it is, remembers its new IDs."""
        new_ids: list[str] = []
        pattern = "".join(self._line_pattern(line, new_ids) for line in normalize(shown))
        found = re.fullmatch(pattern, "".join(f"{line}\n" for line in normalize(output.splitlines())))
        if found:
            self.real |= {shown_id: found[f"id_{shown_id}"] for shown_id in new_ids}
        return bool(found)

    def _line_pattern(self, line: str, new_ids: list[str]) -> str:
        if line == "…":
            return r"(?:.*\n)*?"
        pattern = ""
        end = 0
        for part in VARYING.finditer(line):
            pattern += re.escape(line[end : part.start()])
            if part["id"]:
                pattern += self._id_pattern(part["id"], new_ids)
            else:
                pattern += {"gap": ".*", "time": TIME, "duration": DURATION}[str(part.lastgroup)]
            end = part.end()
        return pattern + re.escape(line[end:]) + r"\n"

    def _id_pattern(self, shown: str, new_ids: list[str]) -> str:
        if shown in self.real:
            return self.real[shown]
        if shown in new_ids:
            return f"(?P=id_{shown})"
        new_ids.append(shown)
        return f"(?P<id_{shown}>{ID})"
