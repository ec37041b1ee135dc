"""A hook for floating IPs on port 8098. It "routes" an address by a route of the host that it runs on.

It writes a line to `hook.calls` for each request, and refuses with 503 while the file `hook.busy` exists. Like a provider's
network, it insists that the node has the address already.
"""
import http.server, json, os, subprocess


class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        node = ["nsenter", f"--net={os.environ['NETNS']}/{order['node']}"]
        configured = subprocess.run(node + ["ip", "-o", "address"], capture_output=True, text=True).stdout
        if (self.path, self.headers["Authorization"]) != ("/hidden-path", "Bearer hunter2"):
            status = 401
        elif f" {order['address']}/" not in configured:
            status = 409
        elif os.path.exists("hook.busy"):
            status = 503
        else:
            subprocess.run(["ip", "route", "replace", order["address"], "via", order["node_addresses"][0]], check=True)
            status = 204
        with open("hook.calls", "a") as calls:
            print(status, order["node"], file=calls)
        self.send_response(status)
        self.end_headers()


http.server.HTTPServer(("", 8098), Hook).serve_forever()
