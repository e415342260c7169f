"""Acknowledges `POST /NUMBER` once the broker and the database have it. `GET /rows` lists the numbers."""

from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2
from paho.mqtt import publish


def query(sql, *values):
    with closing(psycopg2.connect("")) as database, database, database.cursor() as cursor:
        cursor.execute(sql, values)
        return cursor.fetchall() if cursor.description else []


class Handler(BaseHTTPRequestHandler):
    def answer(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        self.answer(" ".join(str(number) for (number,) in query("select number from sales")) if self.path == "/rows" else "well")

    def do_POST(self):
        # Each sale resolves the name again.
        publish.single("sales", self.path, qos=1, hostname="broker.front.internal")
        query("insert into sales values (%s)", int(self.path[1:]))
        self.answer("stored")


query("create table if not exists sales (number integer primary key)")
ThreadingHTTPServer.request_queue_size = 64
ThreadingHTTPServer(("", 80), Handler).serve_forever()
