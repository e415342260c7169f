"""A fast link becomes slow during a download, as with a fallback to a mobile network. A `stop` job has to run on."""

from link import Link
from world import add_site, begin, done, image, join, shell, start_node, start_singleton, until, world

FAST, SLOW = (20_000, 0.03, 0.1), (256, 0.6, 2)


def fall(after_bytes):
    link.set_quality(*FAST)
    before = link.bytes_to_site
    until("the download is fast", 90, lambda: link.bytes_to_site - before > after_bytes)
    link.set_quality(*SLOW)
    before = link.bytes_to_site
    until("the download outlasts a lease", 90, lambda: link.bytes_to_site - before > 700_000)
    assert is_running(), "the job has ended"
    done(f"the job survives a fall after {after_bytes} bytes")


with world():
    start_node(1, "10.0.0.1")
    link = Link(["to-shop", "modem"], *FAST)
    add_site("shop", "modem", 1)
    shell("ip -n shop route add default via 192.168.1.1")
    join("shop", "10.0.0.1:7400", site="shop")
    is_running = start_singleton("shop")
    begin("deploy", image("1.0.0", 60_000_000), "--cluster", "shop")
    # Each fall meets another moment between two renewals.
    for megabytes in [4, 6, 8, 10]:
        fall(megabytes * 1_000_000)
