"""Plays unauthenticated clients at the access port, from several loopback addresses. Arguments: ROOT-FILE TOKEN DAEMON-PID."""

import contextlib
import http.client
import os
import resource
import select
import socket
import ssl
import sys
import time

root, token, daemon = sys.argv[1:]
PLACE = ("127.0.0.1", 7443)
STRANGERS_MAX = 256
LOGIN = {"Authorization": f"Bearer {token}"}
tls = ssl.create_default_context(cafile=root)
resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096))


def connect(source="127.0.0.1"):
    return http.client.HTTPSConnection(*PLACE, context=tls, timeout=20, source_address=(source, 0))


def ask(method, path, headers=None, body=None, over=None):
    over = over or connect()
    over.request(method, path, body, headers or {})
    answer = over.getresponse()
    return answer.status, f"{answer.headers}{answer.read().decode(errors='replace')}"


def expect(status, *request, **options):
    got, text = ask(*request, **options)
    assert got == status, f"{request[:2]}: {got} {text}"
    return text


def raw(source):
    return socket.create_connection(PLACE, 20, (source, 0))


def secured(source):
    return tls.wrap_socket(raw(source), server_hostname=PLACE[0])


def still_open(connections):
    poll = select.poll()
    for connection in connections:
        poll.register(connection, select.POLLRDHUP)
    return len(connections) - len(poll.poll(0))


def soon(what, holds, seconds=20):
    deadline = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < deadline, what
        time.sleep(0.1)


def memory_mib():
    with open(f"/proc/{daemon}/status", encoding="ascii") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("RssAnon")) // 1024


def descriptors():
    return len(os.listdir(f"/proc/{daemon}/fd"))


def nothing_is_told():
    assert "api-version" in expect(200, "GET", "/_ping", LOGIN).lower()
    paths = "/_ping /version /v1.51/info /shoal/v1/access /shoal/v1/openapi.json /no/such /api/v1.51/info /ui/session"
    requests = [("GET", path) for path in paths.split()] + [("POST", "/grpc"), ("OPTIONS", "/info")]
    requests += [("GET", f"/info?{name}={token}") for name in ("token", "access_token")]
    requests += [("GET", "/info", {"Cookie": f"token={token}"}), ("GET", "/info", {"Authorization": f"Bearer {token}x"})]
    for request in requests:
        text = expect(401, *request).lower()
        assert "www-authenticate: bearer" in text and "connection: close" in text, text
        assert not any(word in text for word in ("api-version", "server:", "manager1")), text
    for path in ("/shoal/v1/login/../status", "/shoal/v1/login/%2e%2e/status"):
        assert "api-version" not in expect(404, "GET", path).lower()
    expect(403, "GET", "/info", {**LOGIN, "Origin": "https://127.0.0.1"})
    # A login counts for its own request, and not for the connection.
    kept = connect()
    expect(200, "GET", "/info", LOGIN, over=kept)
    expect(401, "GET", "/info", over=kept)
    grpc = secured("127.0.0.1")
    grpc.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0")
    assert grpc.recv(64) == b"", "HTTP/2 is served without a login"


def requests_are_bounded():
    expect(431, "GET", "/", {"Filler": "x" * 70_000})
    json = {"Content-Type": "application/json"}
    expect(413, "POST", "/shoal/v1/login/link", json, "x" * 20_000)
    guess = ("POST", "/shoal/v1/login/link", json, '{"Code": "guess"}')
    statuses = []
    while 429 not in statuses:
        assert len(statuses) < 400, set(statuses)
        statuses.append(ask(*guess, over=connect("127.0.0.9"))[0])
    assert len(statuses) > 60 and min(statuses) >= 400, statuses
    assert ask(*guess, over=connect("127.0.0.10"))[0] == statuses[0]
    expect(200, "GET", "/_ping", LOGIN, over=connect("127.0.0.9"))


def floods_are_bounded():
    memory, files = memory_mib(), descriptors()
    member = connect("127.0.0.2")
    expect(200, "GET", "/_ping", LOGIN, over=member)
    slow = []
    for _ in range(400):
        slow.append(secured("127.0.0.2"))
        slow[-1].sendall(b"GET / HTTP/1.1\r\nFiller: " + b"x" * 60_000)
    soon("slow strangers keep their places", lambda: still_open(slow) <= STRANGERS_MAX)
    assert still_open(slow) > STRANGERS_MAX // 2, "the flood has ended by itself"
    assert memory_mib() - memory < 100, f"{memory} MiB became {memory_mib()}"
    # An unauthenticated client may stay for 30 s, which the handshakes above can use up on a busy machine.
    bystander = secured("127.0.0.3")
    silent = [raw("127.0.0.2") for _ in range(1500)]
    soon("silent strangers keep their places", lambda: still_open(silent + slow) < STRANGERS_MAX)
    expect(200, "GET", "/_ping", LOGIN, over=member)
    expect(200, "GET", "/_ping", LOGIN, over=connect("127.0.0.2"))
    assert still_open([bystander]) == 1, "the flood of one address has pushed out another"
    soon("a handshake may take for ever", lambda: still_open(silent) == 0)
    for connection in slow:
        connection.close()
    soon("descriptors are left", lambda: descriptors() < files + 30)


def a_member_gets_in_when_all_places_have_just_been_taken():
    # The server does its part of all handshakes first, so that they all end at nearly the same time.
    sources = [f"127.0.1.{number}" for number in range(STRANGERS_MAX)]
    crowd = [tls.wrap_socket(raw(source), server_hostname=PLACE[0], do_handshake_on_connect=False) for source in sources]
    waiting, unfinished = select.poll(), 0
    for connection in crowd:
        connection.setblocking(False)
        try:
            connection.do_handshake()
        except OSError:
            waiting.register(connection, select.POLLIN)
            unfinished += 1
    soon("handshakes get no answer", lambda: len(waiting.poll(0)) == unfinished)
    for connection in crowd:
        connection.settimeout(20)
        # On a busy machine, the time for the first handshakes may be over.
        with contextlib.suppress(OSError):
            connection.do_handshake()
    for _ in range(3):
        expect(200, "GET", "/_ping", LOGIN, over=connect("127.0.0.4"))
        crowd.append(secured(f"127.0.2.{len(crowd) - STRANGERS_MAX}"))
    # A browser opens six connections before it logs in on any of them.
    browser = [connect("127.0.0.5") for _ in range(6)]
    for connection in browser:
        connection.connect()
    for connection in browser:
        expect(200, "GET", "/_ping", LOGIN, over=connection)
    for connection in crowd:
        connection.close()


nothing_is_told()
requests_are_bounded()
floods_are_bounded()
a_member_gets_in_when_all_places_have_just_been_taken()
