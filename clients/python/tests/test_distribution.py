"""The name of the distribution. Nothing is published, so an index can only have the code of others under our names."""

import re
import shutil
import subprocess
import zipfile
from pathlib import Path

from support import Test

ROOT = Path(__file__).resolve().parents[3]
PACKAGE = ROOT / "clients/python"
INSTALL = r"(pip[3x]?|uv|poetry|pdm)\W+(tool )?(install|download|add)|uvx"
# A path or a URL before the name is safe, and so is a URL after it.
BY_NAME = re.compile(rf"""({INSTALL})[^`;&]*[ "']quorate([-_](client|cli))?(?![\w/-]|\.\w|(\[[^]]*\])? *@)""")


def asks_an_index(line: str) -> bool:
    return bool(BY_NAME.search(line)) and "--no-index" not in line


class DistributionTest(Test):
    def test_no_file_installs_one_of_our_names_from_an_index(self) -> None:
        unsafe = ["quorate", "-U 'quorate-client[celery]'", "celery quorate-cli==1"]
        safe = ["./quorate", "--no-index quorate-client", "'quorate-client[celery] @ git+file:///quorate'"]
        self.assertEqual([it for it in unsafe + safe if asks_an_index(f"pip install {it}")], unsafe)
        if not (ROOT / ".git").exists():
            self.skipTest("this is no checkout")
        # Only the readers of the published package see this page.
        search = ["git", "grep", "-InE", INSTALL, "--", ":!deploy/dist/python-install.md"]
        lines = subprocess.check_output(search, cwd=ROOT, text=True).splitlines()
        self.assertEqual(list(filter(asks_an_index, lines)), [])

    def test_a_copy_builds_a_wheel_that_requires_none_of_our_names(self) -> None:
        shutil.copytree(PACKAGE, self.dir / "copy", symlinks=True, ignore=shutil.ignore_patterns(".*", "__pycache__"))
        self.python("-m", "flit_core.wheel", "--outdir", ".", "copy").finish()
        [file] = self.dir.glob("quorate_client-*.whl")
        with zipfile.ZipFile(file) as wheel:
            files = {name.split(".dist-info/")[-1]: wheel.read(name).decode() for name in wheel.namelist()}
        self.assertIn("quorate/__init__.py", files)
        self.assertIn("quorate=quorate.pytest_plugin", files["entry_points.txt"])
        self.assertIn("Provides-Extra: cli", files["METADATA"])
        self.assertNotIn("Requires-Dist: quorate", files["METADATA"])
        for name in "LICENSE-APACHE", "LICENSE-MIT":
            self.assertEqual(files[f"licenses/{name}"], (ROOT / name).read_text())
