"""A till for `lan.py`. It sells at one address all the time, and notes which machines answer for that address."""

import ctypes
import itertools
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from threading import Thread

PERIOD = 0.2
ARP = 0x0806


@dataclass
class Sale:
    number: int
    began: float
    ended: float | None = None
    is_acknowledged: bool = False


def enter_till():
    """Moves the calling thread, and the threads that it will start, into the till's network."""
    with open("/run/netns/till") as namespace:
        assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0


def at_till(function, *arguments):
    with ThreadPoolExecutor(1, initializer=enter_till) as thread:
        return thread.submit(function, *arguments).result()


def is_open(address, port):
    """Whether the port accepts a connection, and does not hang up without a word."""
    with suppress(ConnectionError), socket.create_connection((address, port), 10) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return bool(connection.recv(1))
    return False


class Till:
    def __init__(self, address):
        self.address = address
        self.sales = []
        self.answers = []
        """The MAC addresses that have answered each ARP probe."""
        for work in self._sell_all_the_time, self._probe_all_the_time:
            Thread(target=work, daemon=True).start()

    def call(self, method, path):
        """The body of a successful answer. Kernels make the connection, so only the answer needs patience on a busy machine."""
        with suppress(OSError, HTTPException), closing(HTTPConnection(self.address, timeout=0.9)) as http:
            http.connect()
            http.sock.settimeout(20)
            http.request(method, path)
            answer = http.getresponse()
            return answer.read().decode() if answer.status == 200 else None
        return None

    def _sell(self, sale):
        sale.is_acknowledged = self.call("POST", f"/{sale.number}") == "stored"
        sale.ended = time.monotonic()

    def _sell_all_the_time(self):
        enter_till()
        for number in itertools.count(1):
            # More open sales would use up the connections of the database.
            if sum(not sale.ended for sale in self.sales) < 30:
                self.sales.append(Sale(number, time.monotonic()))
                Thread(target=self._sell, args=[self.sales[-1]], daemon=True).start()
            time.sleep(PERIOD)

    def _probe_all_the_time(self):
        enter_till()
        link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ARP))
        link.bind(("eth0", ARP))
        link.settimeout(PERIOD / 2)
        mac, address = link.getsockname()[4], socket.inet_aton(self.address)
        while True:
            link.sendto(bytes.fromhex("0001 0800 06 04 0001") + mac + bytes(10) + address, ("eth0", ARP, 0, 0, b"\xff" * 6))
            machines = set()
            with suppress(TimeoutError):
                while packet := link.recv(64):
                    # A reply to a probe has no target address.
                    if packet[6:8] == b"\0\2" and packet[14:28] == address + mac + bytes(4):
                        machines.add(packet[8:14].hex(":"))
            self.answers.append(machines)

    def since(self, moment):
        return [sale for sale in self.sales if sale.began >= moment]

    def acknowledged(self, since=0):
        return [sale for sale in self.since(since) if sale.is_acknowledged]
