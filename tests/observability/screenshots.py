"""Takes the screenshots of the docs with Chromium, and prints what the command line shows. It takes about six minutes.
Shrink the files with pngquant afterwards."""

import subprocess
import time

from support import QUORATE, ROOT
from world import World

with World() as world:
    world.begin()
    # The charts need some minutes before and after the problems begin.
    time.sleep(150)
    world.plant_problems()
    time.sleep(210)
    queue, election, root = world.queue[0].api, world.election[0].api, world.root.api
    for name, url, height in [
        ("overview", f"{queue}/ui", 690),
        ("stuck-queue", f"{queue}/ui/queues/thumbnails", 890),
        ("slow-shard", f"{root}/ui/fanouts/search", 440),
        ("unstable-leader", f"{election}/ui/elections/scheduler", 734),
    ]:
        options = ["--headless", "--no-sandbox", "--hide-scrollbars", "--disable-lcd-text", f"--window-size=1180,{height}"]
        file = ROOT / f"docs/pictures/dashboard-{name}.png"
        subprocess.run(["chromium", *options, f"--screenshot={file}", f"http://{url}"], check=True, capture_output=True)
    subprocess.run([QUORATE, "why", "thumbnails", "--servers", queue])
    for api in queue, root, election:
        subprocess.run([QUORATE, "doctor", "--servers", api])
