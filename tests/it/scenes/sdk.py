"""Everyday uses of Docker's SDK for Python, and of testcontainers."""
import socket

import docker
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network
from testcontainers.core.wait_strategies import LogMessageWaitStrategy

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

with Network() as network:
    redis = DockerContainer("example/redis").with_exposed_ports(6379).with_network(network).with_network_aliases("store")
    with redis.waiting_for(LogMessageWaitStrategy("Ready to accept connections")):
        with socket.create_connection((redis.get_container_host_ip(), redis.get_exposed_port(6379))) as peer:
            peer.sendall(b"SET key value\r\n")
            assert peer.recv(16) == b"+OK\r\n"
        said = client.containers.run("example/redis", "redis-cli -h store get key", network=network.name, remove=True)
        assert said == b"value\n", said
