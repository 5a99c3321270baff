"""Mock HTTPS authentication backend on port 8443 with one account, kim. Arguments: certificate and key."""

import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Service(BaseHTTPRequestHandler):
    def do_POST(self):
        question = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        is_found = question["name"] == "kim" and question["action"] == "lookup"
        answer = json.dumps({"result": "accepted" if is_found else "unknown"}).encode()
        self.send_response(200 if self.headers["Authorization"] == "Bearer service-secret" else 401)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(*sys.argv[1:])
server = ThreadingHTTPServer(("127.0.0.1", 8443), Service)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
