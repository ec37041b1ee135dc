"""Receives alerts on port 9000, in the test script's directory. Files that are named after a request's path steer it.

NAME.key     the signing key; a request with another signature gets status 401 and is not noted
NAME.status  the status to answer with
NAME.hold    while it exists, requests are noted but not answered
NAME.is-old  while it exists, alerts may lack the fields that 0.1.0 did not have
NAME.log     a line per request: method, id, status, authorization and body
NAME.alerts  a line per alert of a webhook that was not refused: change, kind, name, severity and the message's id
NAME.texts   for each of those, a line with its change, reason, meaning and command, with tabs between them
"""
import base64, hmac, json, pathlib, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# These are promised in docs/reference/stability.md.
ALERT_FIELDS = {"change", "key", "kind", "severity", "subject", "since", "until", "reason", "quote", "meaning", "command"}
SUBJECT_FIELDS = {"kind", "id", "name", "stack"}


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        file = lambda ending: pathlib.Path(self.path.split("/")[1] + "." + ending)
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        id, seconds = self.headers["webhook-id"], self.headers["webhook-timestamp"]
        if file("key").exists() and (key := file("key").read_text().strip()):
            mac = hmac.digest(base64.b64decode(key.removeprefix("whsec_")), f"{id}.{seconds}.".encode() + body, "sha256")
            if self.headers["webhook-signature"] != "v1," + base64.b64encode(mac).decode() or abs(int(seconds) - time.time()) > 60:
                return self.send_error(401)
        status = int(file("status").read_text() or 500) if file("status").exists() else 200
        with file("log").open("a") as log:
            log.write(f"{self.command} {id} {status} {self.headers['authorization']} {self.headers['x-title']} {body.decode()!r}\n")
        if status == 200 and body.startswith(b'{"type"'):
            message = json.loads(body)
            assert "timestamp" in message and {"cluster", "title"} <= message["data"].keys(), message
            with file("alerts").open("a") as log, file("texts").open("a") as texts:
                for it in message["data"]["alerts"]:
                    if file("is-old").exists():
                        it = {"quote": None, "meaning": ""} | it
                    assert ALERT_FIELDS <= it.keys() and SUBJECT_FIELDS <= it["subject"].keys(), it
                    log.write(f"{it['change']} {it['kind']} {it['subject']['name']} {it['severity']} {id}\n")
                    texts.write("\t".join(it[field] for field in ("change", "reason", "meaning", "command")) + "\n")
        while file("hold").exists():
            time.sleep(0.05)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(self.path.encode())

    do_GET = do_POST


ThreadingHTTPServer(("", 9000), Receiver).serve_forever()
