"""Everyday uses of Docker's SDK for Python: a container, and then a service."""
import time

import docker

client = docker.from_env()
events = client.events(decode=True, filters={"event": "die"})
box = client.containers.run("busybox", "sleep 1000", detach=True, mem_limit="32m", labels={"by": "sdk"})
assert client.containers.list(filters={"label": "by=sdk"}) == [box]
assert box.exec_run(["sh", "-c", "echo out; echo err >&2; exit 3"], demux=True) == (3, (b"out\n", b"err\n"))
assert box.stats(stream=False)["memory_stats"]["limit"] == 32 << 20
box.put_archive("/tmp", b"".join(box.get_archive("/etc/passwd")[0]))
assert {"Path": "/tmp/passwd", "Kind": 1} in box.diff()
box.remove(force=True)
assert next(events)["Actor"]["Attributes"]["exitCode"] == "137"

client.swarm.init()
service = client.services.create("busybox", "sleep 1000", name="sleepers", stop_signal="SIGKILL")
service.reload()
service.scale(2)
deadline = time.monotonic() + 60
while (states := [task["Status"]["State"] for task in service.tasks({"desired-state": "running"})]) != ["running", "running"]:
    assert time.monotonic() < deadline, states
    time.sleep(0.05)
service.remove()
client.swarm.leave(force=True)
