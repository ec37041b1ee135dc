"""Stands in front of Pebble and makes trouble, and is a DNS hook. Files in the working directory steer it.

`refuse` holds a status, a Retry-After and a part of the path; 403 and 404 come without a problem document.
While `amnesia` exists, an order that names the certificate which it replaces gets an internal error.
`hold` holds a part of the path: the next such request
reaches Pebble, but its answer is lost. Every request's path is appended to `requests`.
"""
import base64, http.client, http.server, json, os, ssl, time


def words(name):
    try:
        return open(name).read().split()
    except FileNotFoundError:
        return []


class Front(http.server.BaseHTTPRequestHandler):
    def answer(self, status, headers=(), body=b""):
        self.send_response(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection", "date"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def hook(self, record):
        if self.headers["Authorization"] != "Bearer open":
            return self.answer(401)
        dns = http.client.HTTPConnection("127.0.0.1", 8055)
        action = "/set-txt" if self.path.endswith("present") else "/clear-txt"
        dns.request("POST", action, json.dumps({"host": record["fqdn"], "value": record["value"]}))
        self.answer(dns.getresponse().status)

    def serve(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        with open("requests", "a") as log:
            print(self.path, file=log)
        if self.path.startswith("/hook/"):
            return self.hook(json.loads(body))
        refuse, hold = words("refuse"), words("hold")
        if refuse and refuse[2] in self.path:
            if refuse[0] in ("403", "404"):
                return self.answer(int(refuse[0]), body=b"<html>")
            problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "not now"}
            return self.answer(int(refuse[0]), [("Retry-After", refuse[1])], json.dumps(problem).encode())
        if os.path.exists("amnesia") and "order-plz" in self.path:
            if b'"replaces"' in base64.urlsafe_b64decode(json.loads(body)["payload"] + "=="):
                with open("amnesia", "w") as file:
                    print("refused", file=file)
                return self.answer(500, body=b'{"type": "urn:ietf:params:acme:error:serverInternal"}')
        pebble = http.client.HTTPSConnection("127.0.0.1", 14000, context=ssl._create_unverified_context())
        pebble.request(self.command, self.path, body, dict(self.headers))
        response = pebble.getresponse()
        if hold and hold[0] in self.path and response.status < 300:
            os.rename("hold", "held")
            return time.sleep(120)
        self.answer(response.status, response.getheaders(), response.read())

    do_GET = do_HEAD = do_POST = serve


server = http.server.ThreadingHTTPServer(("", 14443), Front)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("api.crt", "api.key")
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
