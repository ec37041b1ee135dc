"""Everyday uses of testcontainers."""
import socket

import docker
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network
from testcontainers.core.wait_strategies import LogMessageWaitStrategy

client = docker.from_env()

with Network() as network:
    redis = DockerContainer("example/redis").with_exposed_ports(6379).with_network(network).with_network_aliases("store")
    with redis.waiting_for(LogMessageWaitStrategy("Ready to accept connections")):
        with socket.create_connection((redis.get_container_host_ip(), redis.get_exposed_port(6379))) as peer:
            peer.sendall(b"SET key value\r\n")
            assert peer.recv(16) == b"+OK\r\n"
        said = client.containers.run("example/redis", "redis-cli -h store get key", network=network.name, remove=True)
        assert said == b"value\n", said
