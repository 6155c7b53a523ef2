"""The images of the release from which the scenarios upgrade."""

import tempfile

from support import pack, run

OLD = "0.1.3"


def load_images(previous):
    """Packs the program in the result of build-commit.sh. Both images have the whole command line."""
    variables = ["QUORATE_DATA_DIR=/var/lib/quorate", "QUORATE_LOG_FORMAT=json"]
    with tempfile.TemporaryDirectory() as directory:
        program = f"{directory}/quorate"
        run("strip", "-o", program, previous / "bin/quorate")
        for image, path, more in [
            ("work-queue", "/quorate-work-queue", ["QUORATE_OPS_LISTEN=0.0.0.0:7172"]),
            ("quorate", "/quorate", []),
        ]:
            config = {"Entrypoint": [path], "User": "65532:65532", "Env": variables + more}
            pack(f"quorate/{image}:{OLD}", config, f"{program}={path}")
