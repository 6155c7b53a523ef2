"""Records the series on which unit tests replay the rules of the hints. It takes 13 minutes, and needs `cc` and `openssl`.

    QUORATE=$PWD/target/release/quorate unshare --map-root-user --mount python3 tests/observability/record.py healthy

The other argument is `faulty`. Every ten seconds, the script writes the values that real processes return, and converts only times.
Each action of the plan becomes a comment in the file that it concerns. Afterward, the tests need the new times and numbers.
"""

import contextlib
import os
import random
import signal
import ssl
import subprocess
import sys
import threading
import time
from datetime import datetime

from support import QUORATE, ROOT, Container, Processes, call, replicas, send

SECONDS, MIB = 780, 1 << 20
FILES = {
    "queue": ("work-queue/src/server/recorded/waiting-{}.csv", "paused,rule,since_ms,jobs,detail"),
    "disks": ("core/src/runtime/cluster/recorded/{}.csv", "node,write_us,free_bytes,total_bytes"),
    "certificate": ("core/src/runtime/monitor/recorded/{}.csv", "not_before_s,not_after_s"),
    "election": ("leader-election/src/api/dashboard/recorded/{}.csv", "leader,token,began_ms,ended_ms,cause"),
    "shards": ("scatter-gather/src/api/dashboard/recorded/{}.csv", "shard,health,calls,failures_in_a_row,average_us,p50_us"),
}
# Delays the syncs of a process while the file slow-PID exists.
SHIM = r"""
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static int delayed(int call, int fd) {
    char name[32];
    sprintf(name, "slow-%d", getpid());
    if (access(name, F_OK) == 0) usleep(20000 + rand() % 40000);
    return syscall(call, fd);
}
int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
"""
AUTHORITY = """
[ca]
default_ca = own
[own]
database = index
unique_subject = no
rand_serial = yes
new_certs_dir = .
default_md = sha256
copy_extensions = copy
policy = names
[names]
commonName = supplied
"""


def ms(text):
    return round(datetime.fromisoformat(text).timestamp() * 1000)


class Recording(Processes):
    def begin(self):
        self.stopped, self.slow_leaves, self.ended = threading.Event(), [], set()
        self.run("cc -shared -fPIC -o shim.so -x c -", SHIM)
        self.run("mkdir work-queue-3 && mount -t tmpfs -o size=512m,mode=700 volume work-queue-3")
        self.callback(self.run, "umount work-queue-3")
        os.environ["LD_PRELOAD"] = str(self.dir / "shim.so")
        self.nodes = replicas(self, "work-queue")
        del os.environ["LD_PRELOAD"]
        self.api = self.nodes[0].ready().api
        self.enqueue({}, 1)
        self.work()

        self.elections = Container(self, "serve", "leader-election", "--data-dir", "elections").ready()
        options = ["--servers", f"http://{self.elections.api}", "--election", "e", "--app-pid", os.getpid(), "--candidate-id"]
        self.candidates = {name: Container(self, "sidecar", "leader-election", *options, name).ready() for name in "abc"}

        self.root, leaves = Container(self, "serve", "scatter-gather").ready(), self.start_leaves(self.leaf_delay, b"[1]")
        paths = {"north": ["north"], "south": ["south-1", "south-2"], "west": ["west"]}
        shards = [{"id": shard, "replicas": [f"{leaves}/{path}" for path in paths[shard]]} for shard in paths]
        call(self.root.api, "PUT", "/v1/fanouts/f", {"shards": shards, "timeout_ms": 5000, "merge": "concat"})

        (self.dir / "ca.cnf").write_text(AUTHORITY)
        request = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        self.run(f"touch index && {request} -x509 -days 365 -subj /CN=ca -keyout ca.key -out ca.crt")
        self.run(f"{request} -subj /CN=api -addext subjectAltName=IP:127.0.0.1 -keyout api.key -out api.csr")
        self.renew()
        self.secure = Container(self, "serve", "scatter-gather", "--tls-cert", "api.crt", "--tls-key", "api.key").ready()

        self.repeat(3, lambda: self.enqueue({}, random.randint(1, 5)))
        self.repeat(0.25, lambda: send(self.root.api, "POST", "/v1/fanouts/f/query", {}))

    def run(self, command, text=None):
        return subprocess.run(command, shell=True, check=True, cwd=self.dir, input=text, capture_output=True, text=True).stdout

    def repeat(self, mean_pause, work):
        def loop():
            while not self.stopped.wait(random.expovariate(1 / mean_pause)):
                with contextlib.suppress(OSError):
                    work()

        threading.Thread(target=loop, daemon=True).start()
        self.callback(self.stopped.set)

    def leaf_delay(self, path):
        return random.lognormvariate(0, 0.6) * (0.15 if any(name in path for name in self.slow_leaves) else 0.015)

    def work(self, *options):
        options = ["--servers", f"http://{self.api}", "--work-dir", "work", "--slots", 2, *options]
        self.worker = self.start(QUORATE, "work", "q", *options, "--", "sleep", "0.5")

    def stop_worker(self):
        self.worker.terminate()
        self.worker.wait()

    def enqueue(self, requires, count):
        call(self.api, "POST", "/v1/queues/q/jobs", {"jobs": [{"payload": 1, "requires": requires}] * count})

    def renew(self):
        start, end = (time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + seconds)) for seconds in (0, 480))
        dates = f"-startdate {start} -enddate {end}"
        self.run(f"openssl ca -batch -notext -config ca.cnf -cert ca.crt -keyfile ca.key {dates} -in api.csr -out new && mv new api.crt")

    def fill(self, mib):
        self.run(f"fallocate -l {mib * MIB} work-queue-3/other")

    def leader(self):
        return self.candidates[call(self.elections.api, "GET", "/v1/elections/e/leaderships")["items"][0]["leader"]]

    def pause_leader(self):
        process = self.leader().process
        process.send_signal(signal.SIGSTOP)
        threading.Timer(4, process.send_signal, [signal.SIGCONT]).start()

    def restart(self, name):
        self.candidates[name].process.terminate()
        self.candidates[name].process.wait()
        self.candidates[name].start()

    def plan(self, is_faulty):
        """Returns the second, the file, the comment and the function of each action."""
        slow = self.dir / f"slow-{self.nodes[1].process.pid}"
        control = lambda action: call(self.api, "POST", f"/v1/queues/q/{action}", {})
        both = [
            (120, "queue", "The only worker stops.", self.stop_worker),
            (120, "disks", "Each sync of node 2 takes 20 to 60 ms longer.", slow.touch),
            (120, "shards", "The first replica of south becomes ten times slower.", lambda: self.slow_leaves.append("south-1")),
            (300, "shards", "All replicas are fast again.", self.slow_leaves.clear),
        ]
        healthy = [
            (160, "queue", "A worker starts.", self.work),
            (240, "queue", "The queue is paused, and its worker stops.", lambda: (control("pause"), self.stop_worker())),
            (360, "queue", "A worker that provides gpu=1 starts.", lambda: self.work("--provides", "gpu=1")),
            (370, "queue", "The queue is resumed.", lambda: control("resume")),
            (400, "queue", "200 jobs require gpu=1.", lambda: self.enqueue({"gpu": 1}, 200)),
            (170, "disks", "The syncs are fast again.", slow.unlink),
            (300, "disks", "Another file takes 250 MiB of the volume of node 3.", lambda: self.fill(250)),
            *[(at, "certificate", "It is renewed.", self.renew) for at in (300, 600)],
            *[(at, "election", f"Candidate {it} restarts.", lambda it=it: self.restart(it)) for at, it in zip((60, 80, 100), "abc")],
            (300, "election", "The leader is paused for 4 s.", self.pause_leader),
        ]
        faulty = [
            (260, "queue", "A worker starts.", self.work),
            (400, "queue", "3 jobs require gpu=1.", lambda: self.enqueue({"gpu": 1}, 3)),
            (520, "queue", "A worker that provides gpu=1 starts.", lambda: self.work("--provides", "gpu=1")),
            (420, "disks", "The syncs are fast again.", slow.unlink),
            (0, "disks", "Another file on the volume of node 3 grows by 5.5 MiB in ten seconds.", lambda: None),
            *[(at, "disks", "", lambda at=at: self.fill(at * 55 // 100)) for at in range(10, 750, 10)],
            (750, "disks", "That file is removed.", (self.dir / "work-queue-3/other").unlink),
            (540, "certificate", "It is renewed.", self.renew),
            *[(at, "election", "The leader is paused for 4 s.", self.pause_leader) for at in range(30, 170, 20)],
            (180, "shards", "So does the second one.", lambda: self.slow_leaves.append("south-2")),
        ]
        return both + (faulty if is_faulty else healthy)

    def sample_queue(self):
        queue = call(self.api, "GET", "/v1/queues/q")
        reasons = [[it["rule"], ms(it["since"]), it["jobs"], it["detail"]] for it in queue["waiting"]]
        return [[int(queue["paused"]), *reason] for reason in reasons or [[None] * 4]]

    def sample_disks(self):
        members = [it for it in call(self.api, "GET", "/v1/cluster")["members"] if it["disk"]]
        return [[it["node_id"], it["write_us"], it["disk"]["free_bytes"], it["disk"]["total_bytes"]] for it in members]

    def sample_certificate(self):
        dates = self.run("openssl x509 -noout -dates", ssl.get_server_certificate(self.secure.api.split(":")))
        return [[ssl.cert_time_to_seconds(line.split("=")[1]) for line in dates.splitlines()]]

    def sample_election(self):
        """Returns the leaderships that have ended since the last sample."""
        items = call(self.elections.api, "GET", "/v1/elections/e/leaderships")["items"]
        new = [it for it in items if it["ended_at"] and it["fencing_token"] not in self.ended]
        self.ended.update(it["fencing_token"] for it in new)
        return [[it["leader"], it["fencing_token"], ms(it["began_at"]), ms(it["ended_at"]), it["cause"]] for it in new] or [[None] * 5]

    def sample_shards(self):
        shards, columns = call(self.root.api, "GET", "/v1/fanouts/f/targets")["shards"], FILES["shards"][1].split(",")[1:]
        return [[shard["shard"], *(it[column] for column in columns)] for shard in shards for it in shard["replicas"]]

    def record(self, name):
        files = {}
        for subject, (path, columns) in FILES.items():
            path = ROOT / path.format(name)
            path.parent.mkdir(exist_ok=True)
            files[subject] = self.enter_context(path.open("w", buffering=1))
            print(f"# Recorded with `tests/observability/record.py {name}`.\ntime_ms,{columns}", file=files[subject])
        plan, began = self.plan(name == "faulty"), time.monotonic()
        for second in range(0, SECONDS, 10):
            time.sleep(max(0, began + second - time.monotonic()))
            # The rule for shards needs no long history.
            for subject in (it for it in files if it != "shards" or second < 400):
                rows, now_ms = getattr(self, f"sample_{subject}")(), time.time_ns() // 1_000_000
                for row in rows:
                    print(now_ms, *("" if value is None else value for value in row), sep=",", file=files[subject])
            for _, subject, comment, act in (it for it in plan if it[0] == second):
                act()
                if comment:
                    print(f"# {second} s: {comment}", file=files[subject])


if __name__ == "__main__":
    with Recording() as recording:
        recording.begin()
        time.sleep(20)
        recording.record(sys.argv[1])
