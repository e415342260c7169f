"""Calls the outside by TCP, UDP and DNS. Then runs its argument as a statement, or serves as a till."""

import os, signal, socket, sys
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
import psycopg2


def query(sql):
    with closing(psycopg2.connect(host="db", user="postgres")) as db, db:
        db.cursor().execute(sql)


class Till(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/sell":
            query("insert into orders select coalesce(max(receipt), 0) + 1 from orders")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ["RELEASE"].encode())


with suppress(OSError):
    socket.create_connection(("10.9.0.1", 9000), 2).close()
with suppress(OSError):
    socket.socket(type=socket.SOCK_DGRAM).sendto(b"payment", ("10.9.0.1", 9000))
with suppress(OSError):
    socket.gethostbyname("payment.test.")
if sys.argv[1:]:
    sys.exit(query(sys.argv[1]))
query("create table if not exists orders (receipt int); create table if not exists settings (currency text); select currency from settings")
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
HTTPServer(("", 80), Till).serve_forever()
