"""The alerts about a standby, with a real learner on a small volume."""

import signal
import subprocess
import unittest

from support import Container, call, wait_for
from world import World

UNSHARE = ["unshare", "--map-root-user", "--mount"]


class OnSmallVolume(Container):
    def start(self) -> None:
        mount = 'mkdir small && mount -t tmpfs -o size=192m,mode=700 volume small && exec "$@"'
        self.process = self.processes.start(*UNSHARE, "sh", "-c", mount, "sh", *self.command)


class WithStandby(World):
    def begin(self) -> None:
        serve, peer = ["serve", "work-queue", "--data-dir"], self.address()
        self.voter = Container(self, *serve, "large", "--node-id", 1, "--peers", f"1={self.address()}").ready()
        self.standby = OnSmallVolume(self, *serve, "small", "--node-id", 11, "--peer-listen", peer, "--join", self.voter.api)
        wait_for("the standby is added", lambda: call(self.voter.api, "POST", "/v1/cluster/members", {"peer": peer, "role": "learner"}))
        self.standby.ready()
        self.start_prometheus()

    def targets(self) -> dict[str, list[str]]:
        return {"work-queue": [self.voter.ops, self.standby.ops]}

    def expect(self, *names: str) -> None:
        """Waits until exactly these alerts about the standby fire."""
        firing = lambda: {it["metric"]["alertname"] for it in self.query('ALERTS{alertstate="firing",alertname=~"QuorateStandby.*"}')}
        wait_for(f"the alerts are {names}", lambda: firing() == {f"QuorateStandby{name}" for name in names})

    def enqueue_mib(self, count: int) -> None:
        for _ in range(4 * count):
            call(self.voter.api, "POST", "/v1/queues/q/jobs", {"payload": "x" * (256 << 10)})


class Standby(unittest.TestCase):
    def test_a_standby_that_lacks_space_lags_or_is_gone_raises_its_alert(self) -> None:
        if subprocess.run([*UNSHARE, "true"]).returncode:
            self.skipTest("a small volume needs user namespaces")
        world = self.enterContext(WithStandby())
        world.begin()
        # An idle cluster has no lag.
        world.standby.process.send_signal(signal.SIGSTOP)
        world.expect("Missing")
        world.standby.process.send_signal(signal.SIGCONT)
        world.expect()
        call(world.voter.api, "PUT", "/v1/queues/q", {"max_bytes": 1 << 30})
        world.enqueue_mib(24)
        world.expect("LacksSpace")
        world.enqueue_mib(170)
        world.expect("LacksSpace", "Lags")
