"""Tries every row of the table of routes with each role. routes.sh has made the objects.

Usage: routes.py PERMISSIONS.md ROOT-SOCKET IP:PORT, with the tokens in $VIEWER, $DEPLOYER and $MIXED.

* `viewer` and `deployer` have their role in the stack `shop`. `mixed` views `shop`, and deploys another stack.
* Every text of the stack `vault7` holds that word, and the environment of `shop` holds `hunter2`.
"""

import base64
import http.client
import json
import os
import re
import socket
import ssl
import sys
import time
import urllib.parse

TABLE, ROOT_SOCKET, ADDRESS = sys.argv[1:]
RANKS = {"no login": 0, "any login": 1, "viewer": 2, "deployer": 3, "admin": 4}
PASSWORDS = ["hunter2", base64.b64encode(b"hunter2").decode()[:9]]
OPERATION = "1" * 25
# These stream until the client disconnects. The last line of their first part holds this text.
STREAMS = {"/shoal/v1/watch": "synced", "/shoal/v1/status/watch": "\n"}
# The daemon closes connections that stay idle, so a client keeps one only for this many seconds.
IDLE_MAX = 5
TLS = ssl.create_default_context(cafile="team/ca.pem")
failures = []


class Client:
    def __init__(self, name, rank, token=None):
        self.name, self.rank, self.token, self.connection = name, rank, token, None
        self.used_at = 0

    def connect(self):
        if self.name != "root":
            return http.client.HTTPSConnection(ADDRESS, timeout=30, context=TLS)
        connection = http.client.HTTPConnection("shoal")
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(30)
        connection.sock.connect(ROOT_SOCKET)
        return connection

    def ask(self, method, target, body=None):
        is_fresh = self.connection and time.monotonic() - self.used_at < IDLE_MAX
        connection = self.connection if is_fresh else self.connect()
        self.connection, self.used_at = None, time.monotonic()
        headers = {"Content-Type": "application/json"}
        if self.token:
            headers["Authorization"] = "Bearer " + self.token
        if target.endswith("/tunnel"):
            headers.update({"Connection": "Upgrade", "Upgrade": "tcp"})
        connection.request(method, target, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        end = STREAMS.get(target.split("?")[0]) if response.status == 200 else None
        text = "" if end or response.status == 101 else response.read().decode(errors="replace")
        while end and (line := response.readline().decode()):
            text += line
            if end in line.lower():
                break
        if end or response.status == 101 or response.will_close:
            connection.close()
        else:
            self.connection = connection
        return response.status, text

    def get(self, target):
        status, text = self.ask("GET", target)
        assert status == 200, (target, status, text)
        return json.loads(text)


root = Client("root", RANKS["admin"])
stranger = Client("stranger", RANKS["no login"])
viewer = Client("viewer", RANKS["viewer"], os.environ["VIEWER"])
deployer = Client("deployer", RANKS["deployer"], os.environ["DEPLOYER"])
mixed = Client("mixed", RANKS["deployer"], os.environ["MIXED"])


def rows():
    for line in open(TABLE):
        if found := re.match(r"\| `(\S+) (/\S*)` \| .* \| (.*) \|$", line):
            yield found[1].replace("*", "PATCH"), found[2], RANKS[found[3]]


def objects(stack):
    """The objects of a stack, by the segment of a path that comes before their name."""
    def listed(target):
        return [one for one in root.get(target) if stack + "_" in json.dumps(one.get("Spec", one).get("Name", ""))]

    found = {kind: listed("/" + kind) for kind in ["services", "networks", "secrets", "configs"]}
    found["volumes"] = listed("/shoal/v1/volumes")
    services = [service["ID"] for service in found["services"]]
    found["tasks"] = [task for task in root.get("/tasks?shoalOneOffs=1") if task["ServiceID"] in services]
    assert all(found.values()), found
    return found


def spellings(stack, found):
    """Each object by name, by id, and by the beginning of its id."""
    names = {"stacks": [stack]}
    for kind, all_of_kind in found.items():
        names[kind] = []
        for one in all_of_kind:
            id_ = one.get("ID") or one["Id"]
            names[kind] += [id_, id_[:12]] + ([] if kind == "tasks" else [one.get("Spec", one)["Name"]])
    names["one-offs"] = names["tasks"]
    names["tasks"] = names["tasks"] + [f"{stack}_web", f"{stack}_web.1"]
    return names


def requests(method, path, names):
    """Pairs of a name, and a function that makes the request with a name."""
    def of_kind(kind, query, body=None):
        for name in names[kind]:
            yield name, lambda name: (path + "?" + query(name) if query else path, body and body(name))

    def filtered(key):
        return lambda name: "filters=" + urllib.parse.quote(json.dumps({key: [name]}))

    if placeholder := re.search(r"([^/]*)/(\{.*?\})", path):
        for name in names.get(placeholder[1], names["stacks"]):
            yield name, lambda name: (re.sub(r"\{.*?\}", name, path) + query_of(path), body_of(method, path, name))
        return
    yield None, lambda _: (path + query_of(path), body_of(method, path, "nothing"))
    match method, path.removeprefix("/shoal/v1"):
        case "GET", "/tasks":
            yield from of_kind("services", filtered("service"))
        case "GET", "/services" | "/networks" | "/secrets" | "/configs":
            yield from of_kind(path[1:], filtered("id"))
        case "GET", "/events" if path != "/events":
            yield from of_kind("stacks", lambda name: f"stack={name}")
            yield from of_kind("services", lambda name: f"service={name}&tail=1")
        case "GET", "/watch":
            yield from of_kind("services", lambda name: f"service={name}")
        case "GET", "/usage/history":
            for kind in ["stacks", "services", "tasks"]:
                yield from of_kind(kind, lambda name, key=kind[:-1]: f"{key}={name}&until={UNTIL}&seconds=120")
        case "GET", "/routes/traffic":
            yield from of_kind("services", lambda name: f"service={name}&until={UNTIL}")
        case "GET", "/requests":
            for kind in ["stacks", "services"]:
                yield from of_kind(kind, lambda name, key=kind[:-1]: f"{key}={name}")
        case "GET", "/backups":
            yield from of_kind("volumes", lambda name: f"volume={name}&from={REPOSITORY}")
        case "GET", "/backups/file":
            yield from of_kind("volumes", lambda name: f"volume={name}&path=rows&from={REPOSITORY}")
        case "POST", "/restores":
            yield from of_kind("volumes", None, lambda name: {"ID": OPERATION, "Volume": name, "From": REPOSITORY, "As": "shop_loot"})
        case "POST", "/rebalance" | "/plan/rebalance":
            yield from of_kind("services", None, lambda name: {"Services": [name]})
        case "POST", "/plan":
            yield from of_kind("services", None, lambda name: {"Remove": [name]})
            yield from of_kind("services", None, lambda name: {"RollBack": [name]})


def query_of(path):
    if path == "/events":
        return "?since=1&until=0s"
    if path in ["/services/{id}/logs", "/tasks/{id}/logs"]:
        return "?stdout=1&stderr=1&details=1"
    if path == "/networks/{id}":
        return "?verbose=1"
    if path.endswith("/rollout"):
        return "?action=pause"
    return "?version=1" if path.endswith(("/update", "/content", "/build-log")) else ""


def body_of(method, path, name):
    """A body that gets past the parser, so that the request reaches the check of its object."""
    if path == "/auth":
        return {"username": "user", "password": "words", "serveraddress": "127.0.0.1:1"}
    if method in ["GET", "HEAD", "DELETE"] or path.endswith("/tunnel"):
        return None
    if path == "/services/{id}/update":
        return {"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}}
    if path.endswith("}/update"):
        return {"Name": name, "Data": "bmV3"}
    if path.endswith("/one-offs"):
        return {"Args": ["true"]}
    if path.endswith("/operation"):
        return {"ID": OPERATION, "Kind": "reset", "Force": True}
    return {"ID": OPERATION} if path.endswith(("}/backups", "/checks", "/rehearsals")) else {}


def unknown_twin(name):
    """A name of the same form that nothing has."""
    return name.replace("vault7", "ghost7") if "vault7" in name else name[:3] + name[:2:-1]


def expect(is_met, what, client, method, target, answer):
    if not is_met:
        failures.append(f"{what}: {client.name}: {method} {target}: {str(answer)[:600]}")


def leaks(text, markers):
    return [text[max(0, text.find(marker) - 80):][:200] for marker in markers if marker in text]


def try_row(client, method, path):
    for name, make in requests(method, path, foreign_names):
        twin = name and unknown_twin(name)
        target, body = make(twin)
        status, text = client.ask(method, target, body)
        # As with Docker, a login to a registry that is out of reach has the status 500.
        is_refused_registry = target == "/auth" and "has no public address" in text
        expect(status not in [401, 500, 503] or is_refused_registry, "failed", client, method, target, (status, text))
        found = leaks(text, foreign_markers + ([] if client is deployer else PASSWORDS))
        expect(not found, "leak", client, method, target, found)
        if name:
            target, body = make(name)
            real_status, real = client.ask(method, target, body)
            real = real.replace(name.split(".")[0], twin.split(".")[0])
            is_same = (real_status, real) == (status, text)
            expect(is_same, "foreign differs from unknown", client, method, target, (real_status, real, status, text))
    # The deployer would succeed in changing its own stack.
    if client is deployer and method != "GET":
        return
    for name, make in requests(method, path, own_names):
        if name:
            target, body = make(name)
            status, text = client.ask(method, target, body)
            found = leaks(text, foreign_markers + ([] if client is deployer else PASSWORDS))
            expect(not found, "leak", client, method, target, found)
            expect(method == "GET" or 400 <= status < 500, "a viewer wrote", client, method, target, (status, text))
            if status == 200:
                answered.add((client.name, path))


def shown_to_root(markers, names):
    """The routes below `admin` on which root gets a marker that it has not sent."""
    found = set()
    for method, path, rank in rows():
        if method == "GET" and rank in [RANKS["viewer"], RANKS["deployer"]] and not re.search("images|distribution|registry", path):
            for name, make in requests(method, path, names):
                status, text = root.ask(method, *make(name))
                if status == 200 and leaks(text, markers):
                    found.add(path)
                    break
    return found


def versions():
    kinds = ["services", "networks", "secrets", "configs"]
    state = [(one.get("ID") or one["Id"], one.get("Spec")) for kind in kinds for one in root.get("/" + kind)]
    state += [(one["ID"], one["Epoch"], one["Policy"]) for one in root.get("/shoal/v1/volumes")]
    state += [(task["ID"], task["DesiredState"]) for task in root.get("/tasks?shoalOneOffs=1")]
    return sorted(state, key=lambda one: one[0]), [len(root.get(f"/shoal/v1/stacks/{name}")["Versions"]) for name in ["shop", "vault7"]]


UNTIL, REPOSITORY = os.environ["UNTIL"], os.environ["REPOSITORY"]
foreign = objects("vault7")
foreign_names, own_names = spellings("vault7", foreign), spellings("shop", objects("shop"))
foreign_markers = ["vault7"] + [(one.get("ID") or one["Id"])[:12] for kind in foreign.values() for one in kind]
answered = set()
before = versions()

for method, path, rank in rows():
    for client in [stranger, viewer, deployer, mixed]:
        if client.rank < rank:
            target = re.sub(r"\{.*?\}", "shop_web", path)
            status, text = answer = client.ask(method, target, body_of(method, path, "shop_web"))
            is_refused = status == 401 if client is stranger else status == 403 and (method == "HEAD" or "shoal user grant" in text)
            expect(is_refused, "not refused", client, method, target, answer)
        elif rank > RANKS["no login"] and not path.endswith("/logout"):
            try_row(client, method, path)

assert versions() == before, (before, versions())

# The markers are there for root, and the viewer gets its own stack. So their absence above was no accident.
for what, expected, found in [
    (
        "root sees no foreign marker",
        """/services /services/{id} /services/{id}/logs /tasks /tasks/{id} /networks /networks/{id} /secrets /configs /events
        v1/events v1/watch v1/status v1/status/watch v1/usage v1/usage/history v1/routes v1/routes/traffic v1/certificates
        v1/volumes v1/backups v1/backups/file v1/stacks/{name} v1/stacks/{name}/logs v1/stacks/{name}/content""",
        shown_to_root(["vault7"], foreign_names),
    ),
    (
        "root sees no password",
        """/services /services/{id} /services/{id}/logs /tasks /tasks/{id}/logs /configs v1/watch v1/status v1/services/{name}/logs
        v1/services/{name}/history v1/services/{name}/diff v1/services/{name}/explain v1/stacks/{name}/content""",
        shown_to_root(PASSWORDS, own_names),
    ),
    (
        "the viewer gets nothing",
        """/services/{id} /services/{id}/logs /tasks/{id} /networks/{id} /secrets/{id} /configs/{id} v1/usage/history
        v1/services/{name}/history v1/services/{name}/explain v1/stacks/{name} v1/stacks/{name}/logs v1/volumes/{name}""",
        {path for name, path in answered if name == "viewer"},
    ),
]:
    failures += [f"{what} on {path}" for path in expected.replace("v1/", "/shoal/v1/").split() if path not in found]

sys.exit("\n".join(failures) or None)
