"""Mock ACME CA that creates accounts but rejects every order with 429 and Retry-After.

It also rejects requests for the /closed directory and requests without Hearth's User-Agent.
"""
import http.server
import json
import ssl
import sys

port, chain, key = int(sys.argv[1]), sys.argv[2], sys.argv[3]
base = f"https://localhost:{port}"


class RateLimited(http.server.BaseHTTPRequestHandler):
    def answer(self, status, body, **headers):
        text = json.dumps(body).encode()
        self.send_response(status)
        kind = "application/json" if status < 400 else "application/problem+json"
        for name, value in {"Content-Type": kind, "Replay-Nonce": "bm9uY2U", "Content-Length": len(text)}.items():
            self.send_header(name, str(value))
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(text)

    def refuse(self, status, kind, detail, **headers):
        self.answer(status, {"type": f"urn:ietf:params:acme:error:{kind}", "detail": detail}, **headers)

    def is_named(self):
        # RFC 8555 section 6.1
        if self.headers.get("User-Agent", "").startswith("hearth/"):
            return True
        self.refuse(400, "malformed", "a request has no User-Agent")
        return False

    def do_GET(self):
        if not self.is_named():
            return
        if self.path == "/closed":
            self.refuse(403, "unauthorized", "this directory is closed")
            return
        self.answer(200, {name: f"{base}/{name}" for name in ("newNonce", "newAccount", "newOrder", "revokeCert")})

    do_HEAD = do_GET

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        print(self.path, flush=True)
        if not self.is_named():
            return
        if self.path == "/newAccount":
            self.answer(201, {"status": "valid"}, Location=f"{base}/account/1")
        else:
            self.refuse(429, "rateLimited", "too many new orders recently", Retry_After="7200")

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", port), RateLimited)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(chain, key)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
