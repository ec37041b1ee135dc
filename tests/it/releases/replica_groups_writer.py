"""Writes numbered rows to the members db1, db2 and db3 of etcd or Patroni, and watches their ports.

    replica_groups_writer.py etcd|patroni write     runs until it is ended
    replica_groups_writer.py etcd|patroni check     fails if a write is lost, or if two members were down at once
    replica_groups_writer.py etcd|patroni gap       prints the longest time without a write since its last call
"""

import base64
import itertools
import json
import socket
import sys
import threading
import time
import urllib.request
from pathlib import Path

import psycopg2

MEMBERS = ["db1", "db2", "db3"]
ACKNOWLEDGED, OUTAGES, REPORTED = Path("/tmp/acknowledged"), Path("/tmp/outages"), Path("/tmp/reported")


class Etcd:
    port = 2379

    def __init__(self):
        self.members = itertools.cycle(MEMBERS)
        self.member = next(self.members)

    def call(self, path, **fields):
        body = {name: base64.b64encode(value.encode()).decode() for name, value in fields.items()}
        try:
            with urllib.request.urlopen(f"http://{self.member}:2379/v3/kv/{path}", json.dumps(body).encode(), 2) as answer:
                return json.load(answer)
        except OSError:
            self.member = next(self.members)
            raise

    def write(self, number):
        self.call("put", key=f"n{number}", value=str(number))

    def read(self):
        return {int(base64.b64decode(row["value"])) for row in self.call("range", key="n", range_end="o")["kvs"]}


class Patroni:
    port = 8008
    connection = None

    def run(self, statement):
        try:
            if self.connection is None:
                self.connection = psycopg2.connect(
                    host=",".join(MEMBERS), user="postgres", password="secret", target_session_attrs="read-write",
                    connect_timeout=2, tcp_user_timeout=3000, keepalives_idle=1, keepalives_interval=1,
                )
                self.connection.autocommit = True
                self.connection.cursor().execute("create table if not exists numbers (n int)")
            cursor = self.connection.cursor()
            cursor.execute(statement)
            return cursor
        except psycopg2.Error:
            self.connection = None
            raise

    def write(self, number):
        self.run(f"insert into numbers values ({number})")

    def read(self):
        return {row[0] for row in self.run("select n from numbers")}


def is_up(member, port):
    try:
        socket.create_connection((member, port), 5).close()
        return True
    except OSError:
        return False


def watch(port):
    while True:
        down = [member for member in MEMBERS if not is_up(member, port)]
        # The first of them may have come back while the others were tried.
        if len(down) > 1 and not is_up(down[0], port):
            with OUTAGES.open("a") as file:
                print(time.strftime("%T"), *down, file=file)
        time.sleep(0.1)


def write(database):
    threading.Thread(target=watch, args=[database.port], daemon=True).start()
    with ACKNOWLEDGED.open("w", buffering=1) as file:
        for number in itertools.count():
            try:
                database.write(number)
                print(number, time.monotonic(), file=file)
            except (OSError, psycopg2.Error) as error:
                print(error, flush=True)
            time.sleep(0.05)


def acknowledged():
    return [(int(number), float(at)) for number, at in map(str.split, ACKNOWLEDGED.read_text().splitlines())]


def check(database):
    numbers = {number for number, _ in acknowledged()}
    lost = numbers - database.read()
    assert numbers and not lost, f"lost writes: {sorted(lost)}"
    assert not OUTAGES.exists(), f"two members were down:\n{OUTAGES.read_text()}"
    print(f"{len(numbers)} acknowledged writes, none lost")


def gap(_):
    times = [at for _, at in acknowledged()]
    assert time.monotonic() - times[-1] < 1, "nothing is written now"
    first = int(REPORTED.read_text()) if REPORTED.exists() else 0
    print(f"{max(later - earlier for earlier, later in itertools.pairwise(times[first:])):.1f} s")
    REPORTED.write_text(str(len(times) - 1))


{"write": write, "check": check, "gap": gap}[sys.argv[2]]({"etcd": Etcd, "patroni": Patroni}[sys.argv[1]]())
