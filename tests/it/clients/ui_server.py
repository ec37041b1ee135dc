"""Plays the page, and its attackers, against `shoal ui`. ui_server.sh has deployed the stack `shop`."""

import contextlib
import gzip
import http.client
import http.server
import json
import os
import socket
import socketserver
import struct
import subprocess
import threading
import time

SHOAL = os.environ["SHOAL"]


def equal(found, expected):
    assert found == expected, f"expected {expected!r}, got {found!r}"


def shoal(*words):
    return subprocess.check_output([SHOAL, "--host", os.environ["DOCKER_HOST"], *words], text=True)


def logins():
    with open("logins") as file:
        return set(file.read().split())


def soon(holds, complaint):
    deadline = time.monotonic() + 30
    while not holds():
        assert time.monotonic() < deadline, complaint
        time.sleep(0.05)


class Page:
    def __init__(self, server):
        self.server, self.token = server, None
        self.origin, self.code = self.next_link()
        self.host = self.origin.removeprefix("http://")

    def next_link(self):
        return self.server.stdout.readline().strip().split("/#code=")

    def headers(self, changes):
        usual = {"Host": self.host, "Origin": self.origin, "Authorization": f"Bearer {self.token}"}
        return {name: value for name, value in (usual | changes).items() if value}

    def ask(self, method, path, body=None, **changes):
        connection = http.client.HTTPConnection(self.host, timeout=30)
        changes["Content-Type"] = body and "application/json"
        connection.request(method, path, body and json.dumps(body), self.headers(changes))
        answer = connection.getresponse()
        answer.body = answer.read()
        return answer

    def json(self, method, path, body=None, status=200, **changes):
        answer = self.ask(method, path, body, **changes)
        assert answer.status == status, f"{method} {path} {changes}: {answer.status} {answer.body}"
        return json.loads(answer.body or "null")

    def log_in(self):
        self.token = self.json("POST", "/ui/login", {"Code": self.code})["Token"]


class Socket:
    def __init__(self, page, path, status=101, **changes):
        self.socket = socket.create_connection(page.host.split(":"), timeout=30)
        handshake = {
            "Authorization": None,
            "Connection": "Upgrade",
            "Upgrade": "websocket",
            "Sec-WebSocket-Version": "13",
            "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
            "Sec-WebSocket-Protocol": f"shoal, bearer.{page.token}",
        }
        lines = "".join(f"{name}: {value}\r\n" for name, value in page.headers(handshake | changes).items())
        self.socket.sendall(f"GET {path} HTTP/1.1\r\n{lines}\r\n".encode())
        self.file, self.output = self.socket.makefile("rb"), b""
        equal(int(self.file.readline().split()[1]), status)
        http.client.parse_headers(self.file)

    def send(self, value):
        line = json.dumps(value).encode() + b"\n"
        self.socket.sendall(struct.pack("!BBI", 0x81, 0x80 | len(line), 0) + line)

    def message(self):
        """Returns a notice, or else adds to the output."""
        kind, length = self.file.read(2)
        length = int.from_bytes(self.file.read({126: 2, 127: 8}[length]), "big") if length > 125 else length
        payload = self.file.read(length)
        if kind == 0x81:
            return json.loads(payload)
        assert kind == 0x82, f"closed after {self.output}"
        self.output += payload

    def notice(self):
        while not (notice := self.message()):
            pass
        return notice

    def wait_for(self, text):
        while text not in self.output:
            notice = self.message()
            assert notice in (None, {"Type": "open"}), f"{notice} after {self.output}"

    def close(self):
        self.socket.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def ui(host, *flags):
    server = subprocess.Popen([SHOAL, "--host", host, "ui", "--no-open", *flags], stdout=subprocess.PIPE, text=True)
    try:
        yield Page(server)
    finally:
        server.kill()
        server.wait()


def only_the_page_gets_in(page):
    index = page.ask("GET", "/", Origin=None, Authorization=None)
    assert b"<script" in gzip.decompress(index.body)
    assert "script-src 'self';" in index.headers["Content-Security-Policy"]
    page.json("POST", "/ui/login", {"Code": page.code}, 403, Origin="http://127.0.0.1:1")
    page.json("POST", "/ui/login", {"Code": "0" * len(page.code)}, 401)
    page.log_in()
    page.json("POST", "/ui/login", {"Code": page.code}, 401)
    page.code = page.next_link()[1]
    page.log_in()
    equal(page.json("GET", "/ui/session")["Command"], "shoal --host ssh://far")
    for path in ["/api/services", "/ui/session", "/ui/terminal?container=plain&rows=9&columns=9"]:
        for token in [None, "Bearer ", f"Bearer {page.code}"]:
            equal(page.ask("GET", path, Authorization=token).headers["WWW-Authenticate"], "Bearer")
        Socket(page, path, 401, **{"Sec-WebSocket-Protocol": "shoal"})
        for stranger in [{"Origin": "http://127.0.0.1:1"}, {"Origin": "null"}, {"Host": "rebound.example"}]:
            page.json("GET", path, status=403, **stranger)
            Socket(page, path, 403, **stranger)
        Socket(page, path, 403, Origin=None)
    page.json("POST", "/ui/stacks/shop", {"File": ""}, 401, Authorization=None)
    page.json("DELETE", "/api/services/shop_web", status=403, Origin=None)


def connections():
    """Counts the open files of the only relay. Each connection to the daemon is one."""
    (pid,) = logins()
    return len(os.listdir(f"/proc/{pid}/fd"))


def connections_are_reused(page):
    page.json("GET", "/api/v1.51/nodes")
    before = connections()
    for _ in range(20):
        equal(len(page.json("GET", "/api/v1.51/nodes")), 2)
    assert connections() <= before + 1


def silent_streams_share_a_session_and_end_with_their_socket(page):
    before = connections()
    streams = [Socket(page, "/api/containers/plain/logs?stdout=1&follow=1") for _ in range(30)]
    for stream in streams:
        equal(stream.notice(), {"Type": "open"})
    assert connections() > before
    equal(len(page.json("GET", "/api/v1.51/nodes")), 2)
    for stream in streams:
        stream.close()
    soon(lambda: connections() <= before + 1, "the daemon still serves the streams")


def secrets_stay_away(page):
    for method, path in [
        ("GET", "/swarm"),
        ("GET", "/v1.44/swarm"),
        ("GET", "/swarm/unlockkey"),
        ("GET", "/shoal/v1/swarm/backup"),
        ("POST", "/shoal/v1/tokens/single-use?role=manager"),
        ("POST", "/shoal/v1/tokens/rotate?role=manager"),
        ("GET", "/containers/plain/archive?path=/bin"),
        ("GET", "/containers/plain/export"),
    ]:
        said = page.json(method, "/api" + path, status=403, **{"Shoal-Limit": "none"})
        assert "permission denied" in said["message"], said
    stream = Socket(page, "/api/swarm")
    equal(stream.notice()["Status"], 403)
    for path in ["/secrets", "/secrets/shop_inline", "/services", "/info", "/shoal/v1/stacks/shop/content?version=1"]:
        said = json.dumps(page.json("GET", "/api" + path))
        # The second is the first in base64.
        assert not any(secret in said for secret in ["sesame", "c2VzYW1l", "SHTKN"]), said


def streams_flow_and_end(page):
    watch = Socket(page, "/api/shoal/v1/watch?kinds=config")
    watch.wait_for(b'"synced"')
    page.json("POST", "/api/configs/create", {"Name": "fresh", "Data": "eA=="}, 201)
    watch.wait_for(b'"fresh"')
    watch.close()
    logs = Socket(page, "/api/services/shop_web/logs?stdout=1")
    logs.wait_for(b"hello")
    equal(logs.notice(), {"Type": "end", "ExitCode": None})
    equal(Socket(page, "/api/services/none/logs?stdout=1").notice()["Code"], "not_found")


def terminals_work(page):
    for target in ["task=shop_web", "container=plain"]:
        terminal = Socket(page, f"/ui/terminal?{target}&rows=24&columns=80")
        terminal.send({"Input": "stty size\r"})
        terminal.wait_for(b"24 80")
        terminal.send({"Resize": {"Rows": 40, "Columns": 120}})
        terminal.send({"Input": "stty size; exit 7\r"})
        terminal.wait_for(b"40 120")
        equal(terminal.notice(), {"Type": "end", "ExitCode": 7})
    terminal = Socket(page, "/ui/terminal?task=shop_web&rows=24&columns=80&command=sh+-is")
    terminal.wait_for(b"# ")
    terminal.send({"Input": "half a line"})
    terminal.wait_for(b"half a line")
    assert "sh -is" in shoal("svc", "exec", "shop_web", "ps")
    terminal.close()
    soon(lambda: "sh -is" not in shoal("svc", "exec", "shop_web", "ps"), "the closed terminal's shell still runs")


def stacks_are_edited(page):
    follows = page.json("GET", "/api/shoal/v1/stacks/shop")["Versions"][-1]["DeploymentID"]
    text = page.json("GET", "/api/shoal/v1/stacks/shop/content?version=1")["File"]

    def edit(text, status=200, **options):
        return page.json("POST", "/ui/stacks/shop", {"File": text, "Follows": follows, "Options": options}, status)

    plan = edit(text, Plan=True, Prune=True)
    equal((plan["Changes"], [service["Changes"] for service in plan["Services"]]), ([], [[]]))
    said = edit(text.replace("    image:", f"    env_file: {os.getcwd()}/filed\n    image:"), 400)["message"]
    assert "only the Compose file itself is available" in said, said
    said = edit(text.replace("inline", "other"), 400)["message"]
    assert "`shop_other` does not exist" in said, said
    equal(edit(text.replace("hello", "'hi-${OPERATOR}'"))["Version"], 2)
    edit(text, 409)
    shoal("stack", "wait", "shop")
    said = shoal("svc", "exec", "shop_web", "sh", "-c", "echo $GREETING; cat /run/secrets/*")
    equal(said.split(), ["hi-", "sesame-filed", "sesame-inline"])


def read_only_changes_nothing(page):
    equal(page.json("GET", "/ui/session")["ReadOnly"], True)
    page.json("GET", "/api/shoal/v1/services/shop_web/explain")
    said = page.json("DELETE", "/api/services/shop_web", status=403, **{"Shoal-Limit": "no-secrets"})
    assert "needs the permission `write`" in said["message"], said
    page.json("POST", "/ui/stacks/new", {"File": "services: {}", "Follows": ""}, 403)
    for target in ["task=shop_web", "container=plain"]:
        equal(Socket(page, f"/ui/terminal?{target}&rows=24&columns=80").notice()["Status"], 403)


def a_daemon_that_ignores_the_limit_gets_no_request():
    paths, knows_limit = [], True

    class Daemon(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            paths.append(self.path)
            self.send_response_only(200)
            if knows_limit:
                self.send_header("Shoal-Limit", self.headers["Shoal-Limit"])
            self.send_header("Content-Length", "0")
            if self.path != "/_ping":
                self.send_header("Connection", "close")
            self.end_headers()

        do_DELETE = do_GET

    socketserver.ThreadingTCPServer.daemon_threads = True
    daemon = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Daemon)
    threading.Thread(target=daemon.serve_forever, daemon=True).start()
    with ui(f"tcp://127.0.0.1:{daemon.server_address[1]}", "--read-only") as page:
        page.log_in()
        # The daemon is replaced by an older one while the page is open.
        paths, knows_limit = [], False
        assert "upgrade it" in page.json("DELETE", "/api/services/web", status=400)["message"]
        equal(paths, ["/_ping"])


with ui("ssh://far") as page:
    only_the_page_gets_in(page)
    connections_are_reused(page)
    silent_streams_share_a_session_and_end_with_their_socket(page)
    secrets_stay_away(page)
    streams_flow_and_end(page)
    stacks_are_edited(page)
    terminals_work(page)
with ui(os.environ["DOCKER_HOST"], "--read-only") as page:
    page.log_in()
    secrets_stay_away(page)
    read_only_changes_nothing(page)
a_daemon_that_ignores_the_limit_gets_no_request()
