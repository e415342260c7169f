"""A site for `world.py` whose machines share a bridge. The device `router` is its uplink, and each machine's cable has the machine's name."""

import os
import subprocess

from world import MUSTER, background, is_in_contact, muster, shell, until

NODE = "10.0.0.1"


def add_lan(machines):
    """Takes the machines' names, with their addresses in 192.168.7.0/24."""
    shell("ip link add lan type bridge; ip link add to-site type veth peer name router; ip link set router master lan up; ip link set lan up")
    shell("ip address add 192.168.7.1/24 dev to-site; ip link set to-site up; echo 1 >/proc/sys/net/ipv4/conf/lan/arp_ignore")
    for name, address in machines.items():
        shell(f"ip netns add {name}; ip link add {name} type veth peer name eth0 netns {name}; ip link set {name} master lan up")
        shell(f"ip -n {name} link set lo up; ip -n {name} link set eth0 up; ip -n {name} address add {address}/24 dev eth0")
        shell(f"ip -n {name} route add {NODE} via 192.168.7.1")


def start_agent(host, *flags):
    background(host, [MUSTER, "agent", "run", "--data", os.path.abspath(host), "--host", host, "--server", f"{NODE}:7400", *flags], host)


def join_all(hosts, *flags):
    for host in hosts:
        start_agent(host, "--join", muster("token", "create", "--kind", "agent").strip(), *flags)
    until("all hosts are in contact", 180, lambda: all(map(is_in_contact, hosts)))


def pids_in(host):
    return subprocess.check_output(["ip", "netns", "pids", host], text=True).split()


def kill(host, pattern):
    for pid in pids_in(host):
        shell(f"! grep -aq '{pattern}' /proc/{pid}/cmdline 2>/dev/null || kill -KILL {pid} || true")
