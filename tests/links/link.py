"""A bad link between two network namespaces. It needs no netem: this process carries the packets between two tun devices."""

import fcntl
import heapq
import itertools
import os
import select
import struct
import threading
import time

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
TCP, SYN, RST, ACK = 6, 0x02, 0x04, 0x10


def open_tun(name):
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, name.encode().ljust(16, b"\0") + struct.pack("H", IFF_TUN | IFF_NO_PI).ljust(24, b"\0"))
    return device


def checksum(data):
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    return struct.pack("!H", 0xFFFF - total % 0xFFFF)


class Segment:
    """The headers of a TCP segment in an IPv4 packet."""

    def __init__(self, packet):
        header = packet[(packet[0] & 15) * 4 :]
        self.source, self.target = (packet[12:16], header[0:2]), (packet[16:20], header[2:4])
        self.acknowledged, self.flags = header[8:12], header[13]
        self.connection = frozenset([self.source, self.target])

    def reset(self):
        """The answer of a router that does not know this connection."""
        addresses = self.target[0] + self.source[0]
        tcp = self.target[1] + self.source[1] + self.acknowledged + struct.pack("!IBBH", 0, 5 << 4, RST, 0)
        tcp += checksum(addresses + struct.pack("!HH", TCP, 20) + tcp) + bytes(2)
        ip = struct.pack("!BBHIBB", 0x45, 0, 40, 0, 64, TCP)
        return ip + checksum(ip + addresses) + addresses + tcp


class Link:
    """Each direction sends at a rate, and drops packets when its queue is full. A break is that of a router that forgets its connections."""

    def __init__(self, names, kbit_per_s, round_trip_s, queue_s):
        self.devices = [open_tun(name) for name in names]
        self.set_quality(kbit_per_s, round_trip_s, queue_s)
        self.known, self.breaks, self.bytes_to_site = set(), 0, 0
        self.break_every_s, self.break_at, self.stalled_until = None, None, 0
        self.free_at, self.arrivals, self.numbers = [0, 0], [], itertools.count()
        threading.Thread(target=self.run, daemon=True).start()

    def set_quality(self, kbit_per_s, round_trip_s, queue_s):
        self.bytes_per_s, self.delay_s, self.queue_s = kbit_per_s * 125, round_trip_s / 2, queue_s

    def break_now(self):
        self.known = set()
        self.breaks += 1

    def break_every(self, seconds):
        """`None` ends the breaks."""
        self.break_every_s, self.break_at = seconds, seconds and time.monotonic() + seconds

    def stall(self, seconds):
        """Loses all packets for this time."""
        self.stalled_until = time.monotonic() + seconds

    def run(self):
        while True:
            wait_s = max(0, self.arrivals[0][0] - time.monotonic()) if self.arrivals else 1
            ready, _, _ = select.select(self.devices, [], [], wait_s)
            now, break_at = time.monotonic(), self.break_at
            if break_at and now >= break_at:
                self.break_now()
                self.break_every(self.break_every_s)
            for device in ready:
                self.send(self.devices.index(device), os.read(device, 65536), now)
            while self.arrivals and self.arrivals[0][0] <= now:
                _, _, side, packet = heapq.heappop(self.arrivals)
                self.bytes_to_site += len(packet) * side
                os.write(self.devices[side], packet)

    def send(self, side, packet, now):
        if packet[0] >> 4 != 4 or packet[9] != TCP or now < self.stalled_until:
            return
        segment = Segment(packet)
        if segment.flags & (SYN | ACK) == SYN:
            self.known.add(segment.connection)
        if segment.connection not in self.known:
            if not segment.flags & RST:
                heapq.heappush(self.arrivals, (now + self.delay_s, next(self.numbers), side, segment.reset()))
        elif self.free_at[side] < now + self.queue_s:
            self.free_at[side] = max(self.free_at[side], now) + len(packet) / self.bytes_per_s
            heapq.heappush(self.arrivals, (self.free_at[side] + self.delay_s, next(self.numbers), 1 - side, packet))
