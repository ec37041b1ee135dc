"""Stands in for Cloudflare's API (below /client/v4) and Hetzner's Cloud API (below /v1), on port 8099.

Usage: provider_api.py [ZONE…]. Both APIs have these zones, behind 60 others, so that a client has to turn pages.
Each change is passed on to the DNS server on port 5353, if there are zones. Files in the working directory steer it:

  api.token     the one token that is accepted
  api.trouble   a status, and perhaps a Retry-After, for every request. A redirect points to /elsewhere.
  api.cloud     JSON with the lists `servers` and `floating_ips`. An assignment rewrites the file.
  api.requests  gets a line for each request: the status, the method and the path
  api.records   always has a line for each record: NAME TYPE VALUE TTL, and `proxied` if it is

Errors repeat the token that was sent, as a careless server might.
"""
import http.server, ipaddress, itertools, json, os, re, subprocess, sys, threading, urllib.parse

ZONES = [f"other{number}.example" for number in range(60)] + sys.argv[1:]
records, actions, ids, lock = [], {}, itertools.count(1), threading.Lock()


class Refusal(Exception):
    """The status, Cloudflare's code, Hetzner's code, and a message."""


def demand(condition, message):
    if not condition:
        raise Refusal(400, 1004, "invalid_input", message)


def missing(what):
    return Refusal(404, 81044, "not_found", f"{what} does not exist")


def read(name):
    return open(name).read() if os.path.exists(name) else ""


def replace(name, text):
    with open(name + ".new", "w") as file:
        file.write(text)
    os.rename(name + ".new", name)


def named(name, kind=None):
    return [record for record in records if record["name"] == name and kind in (None, record["type"])]


def publish(zone, name, kind):
    lines = ["server 127.0.0.1 5353", "check-names off", f"zone {zone}", f"update delete {name} {kind}"]
    for record in named(name, kind):
        lines.append(f"update add {name} {300 if record['ttl'] == 1 else record['ttl']} {kind} {record['content']}")
    subprocess.run(["nsupdate", "-v"], input="\n".join(lines + ["send", ""]), text=True, check=True)
    line = lambda r: f"{r['name']} {r['type']} {r['content']} {r['ttl']}{' proxied' * r['proxied']}\n"
    replace("api.records", "".join(sorted(map(line, records))))


def check_ttl(ttl):
    demand(type(ttl) is int and 60 <= ttl <= 86400, "the TTL must be at least 60")


def add(name, kind, content, ttl, proxied=False):
    if kind in ("A", "AAAA"):
        demand(ipaddress.ip_address(content).version == (4 if kind == "A" else 6), "the address is of another family")
    elif kind == "TXT":
        demand(re.fullmatch(r'("([^"\\]|\\.){0,255}" ?)+', content), "a text must be in quotes")
    else:
        demand(kind == "CNAME", "unknown type")
    if any(record["content"] == content for record in named(name, kind)):
        raise Refusal(400, 81058, "invalid_input", "An identical record already exists.")
    if named(name) if kind == "CNAME" else named(name, "CNAME"):
        raise Refusal(400, 81053, "invalid_input", "A CNAME tolerates no other record.")
    records.append({"id": f"{next(ids):032x}", "name": name, "type": kind, "content": content, "ttl": ttl, "proxied": proxied})
    return records[-1]


def page(elements, query, size_max):
    number, size = int(query.get("page", 1)), int(query.get("per_page", 20))
    demand(number >= 1 and 1 <= size <= size_max, "the page is out of range")
    return elements[(number - 1) * size : number * size], number, max(1, -(-len(elements) // size))


def cloudflare(method, path, query, body):
    def listed(elements, size_max):
        elements = [element for element in elements if query.get("name") in (None, element["name"])]
        result, number, last = page(elements, query, size_max)
        return {"result": result, "result_info": {"page": number, "total_pages": last, "total_count": len(elements)}}

    def life(kind, settings):
        demand(not settings["proxied"] or kind != "TXT", "a text can't be proxied")
        if settings["ttl"] != 1:
            check_ttl(settings["ttl"])
        return {"ttl": 1 if settings["proxied"] else settings["ttl"], "proxied": settings["proxied"]}

    zones = {f"{number:032x}": name for number, name in enumerate(ZONES)}
    match method, path:
        case "GET", ["zones"]:
            return listed([{"id": id, "name": name, "status": "active"} for id, name in zones.items()], 50)
        case "GET", ["zones", id, "dns_records"] if id in zones:
            return listed([record for record in records if f".{record['name']}".endswith(f".{zones[id]}")], 5000)
        case "POST", ["zones", id, "dns_records"] if id in zones:
            demand(set(body) <= {"name", "type", "content", "ttl", "proxied", "comment"}, "unknown field")
            demand(f".{body['name']}".endswith(f".{zones[id]}"), "the name is outside of the zone")
            record = add(body["name"], body["type"], body["content"], **life(body["type"], {"ttl": 1, "proxied": False} | body))
        case "PATCH" | "DELETE", ["zones", id, "dns_records", record_id] if id in zones:
            record = next((record for record in records if record["id"] == record_id), None)
            if not record:
                raise missing("the record")
            if method == "DELETE":
                records.remove(record)
            else:
                record.update(life(record["type"], record | body))
        case _:
            raise Refusal(404, 7003, "", "no such route")
    publish(zones[id], record["name"], record["type"])
    return {"result": record}


def change_set(name, kind, action, body):
    present = named(name, kind)
    if not present and action != "add_records":
        raise missing("the RRSet")
    if action == "change_ttl":
        check_ttl(body["ttl"])
        for record in present:
            record["ttl"] = body["ttl"]
        return
    values = [record["value"] for record in body["records"]]
    demand(values and len(set(values)) == len(values), "the records must be distinct, and not none")
    if action == "add_records":
        ttl = body.get("ttl") or (present[0]["ttl"] if present else 3600)
        check_ttl(ttl)
        demand(all(record["ttl"] == ttl for record in present), "the TTL differs from the RRSet's")
        for value in values:
            add(name, kind, value, ttl)
    else:
        demand(action == "remove_records", "unknown action")
        demand(set(values) <= {record["content"] for record in present}, "a value is not in the RRSet")
        records[:] = [record for record in records if record not in present or record["content"] not in values]


def hetzner(method, path, query, body):
    def listed(field, elements):
        elements = [element for element in elements if query.get("name") in (None, element.get("name"))]
        result, number, last = page(elements, query, 50)
        pagination = {"page": number, "last_page": last, "next_page": number + 1 if number < last else None}
        return {field: result, "meta": {"pagination": pagination}}

    def one(field, id):
        found = [element for element in cloud.get(field, []) if str(element["id"]) == str(id)]
        if not found:
            raise missing(field)
        return found[0]

    zones = {str(number + 1): name for number, name in enumerate(ZONES)}
    cloud = json.loads(read("api.cloud") or "{}")
    match method, path:
        case "GET", ["zones"]:
            return listed("zones", [{"id": int(id), "name": name, "mode": "primary", "ttl": 3600} for id, name in zones.items()])
        case "GET", ["zones", id, "rrsets"] if id in zones:
            sets = {}
            for record in records:
                if f".{record['name']}".endswith(f".{zones[id]}"):
                    name, kind = record["name"][: -len(zones[id]) - 1] or "@", record["type"]
                    empty = {"id": f"{name}/{kind}", "name": name, "type": kind, "ttl": record["ttl"], "records": []}
                    sets.setdefault(empty["id"], empty)["records"].append({"value": record["content"], "comment": ""})
            return listed("rrsets", list(sets.values()))
        case "POST", ["zones", id, "rrsets", name, kind, "actions", action] if id in zones:
            demand(name == name.lower() and not name.endswith((".", zones[id])), "the name must be relative")
            name = zones[id] if name == "@" else f"{name}.{zones[id]}"
            change_set(name, kind, action, body)
            publish(zones[id], name, kind)
        case "GET", ["servers" | "floating_ips" as field]:
            return listed(field, cloud.get(field, []))
        case "GET", ["servers" | "floating_ips" as field, id]:
            return {field[:-1]: one(field, id)}
        case "POST", ["floating_ips", id, "actions", "assign"]:
            demand(type(body["server"]) is int, "the server must be a number")
            one("floating_ips", id)["server"] = one("servers", body["server"])["id"]
            replace("api.cloud", json.dumps(cloud))
        case "GET", ["actions", id] if id in actions:
            return {"action": actions[id] | {"status": "success", "progress": 100}}
        case _:
            raise missing("the route")
    action = {"id": next(ids), "status": "running", "progress": 0, "error": None}
    actions[str(action["id"])] = action
    return {"action": action}


class Api(http.server.BaseHTTPRequestHandler):
    def decide(self, api, path, query, body):
        sent = self.headers["Authorization"]
        if self.trouble:
            status = int(self.trouble[0])
            raise Refusal(status, 971, "rate_limit_exceeded" if status == 429 else "unavailable", f"not now, {sent}")
        if sent != "Bearer " + read("api.token").strip():
            raise Refusal(403 if api is cloudflare else 401, 9109, "unauthorized", f"invalid token {sent}")
        demand(not body or self.headers["Content-Type"] == "application/json", "the body must be JSON")
        try:
            return api(self.command, path, query, json.loads(body or "{}"))
        except (KeyError, TypeError, ValueError) as error:
            demand(False, f"malformed request: {error!r}")

    def serve(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        url = urllib.parse.urlsplit(self.path)
        api, base = (cloudflare, "/client/v4/") if url.path.startswith("/client/") else (hetzner, "/v1/")
        path = urllib.parse.unquote(url.path).removeprefix(base).split("/")
        self.trouble = read("api.trouble").split()
        with lock:
            try:
                answer = self.decide(api, path, dict(urllib.parse.parse_qsl(url.query)), body)
                status = 201 if (api, self.command) == (hetzner, "POST") else 200
                answer |= {"success": True, "errors": []} if api is cloudflare else {}
            except Refusal as refusal:
                status, number, word, message = refusal.args
                answer = {"success": False, "result": None, "errors": [{"code": number, "message": message}]}
                answer = answer if api is cloudflare else {"error": {"code": word, "message": message}}
            text = json.dumps(answer).encode()
            with open("api.requests", "a") as log:
                print(status, self.command, self.path, file=log)
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        if status // 100 == 3:
            self.send_header("Location", "/elsewhere")
        if self.trouble[1:]:
            self.send_header("Retry-After", self.trouble[1])
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_PATCH = do_DELETE = serve


replace("api.records", "")
http.server.ThreadingHTTPServer(("", 8099), Api).serve_forever()
