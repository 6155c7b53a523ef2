"""A guide that is wrong must fail, or the guides would prove nothing."""

import unittest
from pathlib import Path

from follow import GuideError, follow

JOB = "j10006b23edd200001"
OTHER_JOB = "j17cf6b3ccfa58f1ad"


def console(*lines, mark=""):
    return "\n".join([*([f"<!-- {mark} -->"] if mark else []), "```console", *lines, "```", ""])


class FollowTest(unittest.TestCase):
    def passes(self, *blocks):
        try:
            follow("".join(blocks), Path("/nonexistent"))
        except GuideError:
            return False
        return True

    def test_the_whole_output_counts(self):
        for shown, is_right in [
            (["1", "2", "3"], True),
            (["…", "3"], True),
            (["1", "…", "2", "3"], True),
            (["1", "3"], False),
            (["1", "2"], False),
            (["…", "2"], False),
            (["1", "2", "3", "4"], False),
            (["1…", "3"], False),
        ]:
            self.assertEqual(self.passes(console("$ seq 3", *shown)), is_right, shown)

    def test_a_duration_may_differ_but_a_count_may_not(self):
        self.assertTrue(self.passes(console("$ echo 2 jobs in 1m 5s", "2 jobs  in 0.3 s")))
        self.assertFalse(self.passes(console("$ echo 2 jobs in 0.3 s", "3 jobs in 0.3 s")))
        self.assertFalse(self.passes(console("$ echo 2 stages", "3 stages")))

    def test_an_id_of_the_guide_stands_for_one_real_id(self):
        first = [f"$ echo {OTHER_JOB} | tee id", JOB]
        self.assertTrue(self.passes(console(*first, f"$ grep -c {JOB} id", "1")))
        self.assertFalse(self.passes(console(*first, "$ tr d e < id", JOB)))

    def test_the_exit_code_counts(self):
        self.assertFalse(self.passes(console("$ echo no; false", "no")))
        self.assertFalse(self.passes(console("$ false | echo no", "no")))
        self.assertTrue(self.passes(console("$ true", "$ echo no >&2; false", "no", mark="fails")))
        self.assertFalse(self.passes(console("$ echo yes", "yes", mark="fails")))

    def test_files_variables_and_background_jobs_last_until_later_blocks(self):
        self.assertTrue(
            self.passes(
                console("$ mkdir project && cd project", "$ word='two", "lines'"),
                '```sh\n# late.sh\nsleep 0.3; echo "$1" > late\n```\n',
                console('$ sh late.sh \\\n"$word" &'),
                console("$ cat late", "two", "lines", mark="repeat"),
            )
        )


if __name__ == "__main__":
    unittest.main()
