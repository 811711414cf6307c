"""
An HTTPS server that answers a webhook's questions as such services do, for tests to run on a node. It prints who was asked about.

usage: webhook_server.py ADDRESS PORT CERTIFICATE KEY
"""

import http.server
import json
import ssl
import sys


class Webhook(http.server.BaseHTTPRequestHandler):
    """Has no opinion on a SubjectAccessReview."""

    protocol_version = "HTTP/1.1"

    def do_POST(self):
        """Answer one question."""
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        print(review["kind"], review["spec"].get("user"), flush=True)
        answer = json.dumps({**review, "status": {"allowed": False}}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        """Say no more than that."""


if __name__ == "__main__":
    server = http.server.ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Webhook)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*sys.argv[3:])
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()
