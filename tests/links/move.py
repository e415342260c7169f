"""The recipe of docs/docker.md: `examples/compose` moves from a real Docker to muster with its data, and back."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from dockerd import WEB, add_image, compose, dockerd, run
from world import MUSTER, begin, done, finish, is_in_contact, join, muster, start_node, until, world

SERVER, PAGE = "10.0.0.1:7400", "http://127.0.0.1:8080/"
IMPORT = ["volume", "import-docker", "readings", "--cluster", "north", "--host", "till"]
# /cache is anonymous, and /state is the VOLUME of the image.
OVERRIDE = """
services:
  notes:
    image: notes:debian
    command: [busybox, sleep, "86400"]
    init: true
    restart: always
    volumes: [/cache]
"""


def page():
    return subprocess.run(["curl", "-fsm", "5", PAGE], capture_output=True, text=True, check=False).stdout.strip()


def add_reading(before):
    until(f"the site has {before} readings", 120, lambda: page() == f"release 1: {before} readings")
    run("curl", "-fsS", "-d", "21.5", PAGE)
    until("the reading is stored", 60, lambda: page() == f"release 1: {before + 1} readings")


def refused(words, *command):
    process = begin(*command)
    assert process.wait(120) != 0 and words in process.errors(), f"{command}: {process.errors()}"


def start_agent(settings, *flags):
    Path("till.toml").write_text(settings)
    command = [MUSTER, "agent", "run", "--data", os.path.abspath("till"), "--host", "till", "--server", SERVER, "--config", "till.toml", *flags]
    with open("till.log", "a") as log:
        agent = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    until("the agent is in contact", 120, lambda: is_in_contact("till"))
    return agent


def kill(agent):
    agent.kill()
    agent.wait()
    until("the agent is out of contact", 120, lambda: not is_in_contact("till"))


def listed(kind):
    return json.loads(muster("get", kind, "-o", "json"))["items"]


def data_of_docker():
    return run("sh", "-c", "tar --sort=name --exclude=metadata.db -c docker/volumes shop | sha256sum")


def run_under_docker():
    shutil.copytree(Path(__file__).parent / "../../examples/compose", "shop")
    Path("shop/.env").write_text("DB_PASSWORD=horse-battery\n")
    Path("shop/compose.override.yaml").write_text(OVERRIDE)
    shutil.copytree("shop", "desk")
    for name in ["nginx", "python", "postgres", "mosquitto"]:
        add_image(name)
    run("docker", "create", "--name", "base", "nginx:debian")
    run("docker", "commit", "--change", "VOLUME /state", "base", "notes:debian")
    run("docker", "save", "--output", "notes.tar", "notes:debian")
    add_image("notes", "docker-archive:notes.tar")
    compose("shop", "up", "--detach")
    add_reading(0)
    compose("shop", "exec", "-T", "notes", "sh", "-c", "echo anonymous >/cache/note; echo image >/state/note")
    with open("shop/mosquitto/mosquitto.conf", "a") as file:
        file.write("# of this site\n")
    Path("shop/broker-data/large").write_bytes(os.urandom(1 << 20) * 256)
    done("the stack runs under Docker")


def prepare():
    """The cluster has a second host, which the jobs must not choose."""
    agent = start_agent("", "--join", muster("token", "create", "--kind", "agent").strip())
    join("a-spare", SERVER)
    muster("cluster", "remove-host", "a-spare", "a-spare")
    muster("cluster", "create", "north", "--members", "a-spare,till")
    muster("deploy", "desk", "--cluster", "north", "--stopped")
    refused("muster agent allow docker_paths=", *IMPORT, "--dry-run")
    kill(agent)
    settings = f"containers.docker_paths = {json.dumps([os.path.abspath('docker'), os.path.abspath('shop')])}"
    agent = start_agent(settings)
    assert "would be copied to readings/north/data" in muster(*IMPORT, "--dry-run")
    refused("name the one with Docker's data", *IMPORT[:-2])
    refused("still runs under Docker", *IMPORT)
    assert not listed("jobs") and not listed("volumes")
    done("the deployment waits, and a running project is refused")
    return agent, settings


def move(agent, settings):
    compose("shop", "stop")
    run("docker", "update", "--restart=no", *compose("shop", "ps", "--all", "--quiet").split())
    before, interrupted = data_of_docker(), begin(*IMPORT)
    while not list(Path("till/data/+tmp").glob("*/large")):
        assert interrupted.poll() is None, interrupted.errors()
    kill(agent)
    assert interrupted.wait(120) != 0
    start_agent(settings)
    until("the partial copy is removed", 60, lambda: not list(Path("till/data/+tmp").iterdir()))
    assert not listed("volumes")
    done("an agent that is killed during the copy leaves no volume")

    copy = begin(*IMPORT)
    table = finish(copy).decode()
    assert table.count("copied to") == 5 and table.count("shipped with the same files") == 2, table
    assert "warning" not in copy.errors(), copy.errors()
    muster("start", "readings", "--cluster", "north", "--wait=5m")
    add_reading(1)
    assert muster("exec", "readings/north/notes/0", "--", "cat", "/cache/note", "/state/note") == "anonymous\nimage\n"
    assert "# of this site" in muster("exec", "readings/north/broker/0", "--", "cat", "/mosquitto/config/mosquitto.conf")
    assert {volume["host"] for volume in listed("volumes")} == {"till"}
    assert data_of_docker() == before
    done("the stack runs under muster with its data")

    muster("deploy", "desk", "--cluster", "north", "--cluster", "a-spare", "--stopped")
    assert listed("deployments")[0]["spec"]["stopped_on"] == {"a-spare": True}
    refused("is not stopped", *IMPORT, "--replace")
    muster("stop", "readings", "--cluster", "north", "--wait")
    refused("the volume is not empty", *IMPORT)
    done("neither a second deploy nor a second import harms the site")


def go_back():
    muster("volume", "export", "readings/north/data", "data.tar")
    unpack = "cd /var/lib/postgresql && busybox rm -rf ./* ./.[!.]* && busybox tar x"
    with open("data.tar") as archive:
        subprocess.run(["docker", "run", "--rm", "-i", "--volumes-from", "readings-db-1", "nginx:debian", "sh", "-c", unpack], stdin=archive, check=True)
    compose("shop", "up", "--detach", "--force-recreate")
    add_reading(2)
    assert compose("shop", "exec", "-T", "notes", "cat", "/cache/note", "/state/note") == "anonymous\nimage\n"
    compose("shop", "stop")
    muster(*IMPORT, "--replace")
    muster("start", "readings", "--cluster", "north", "--wait=5m")
    add_reading(3)
    done("the data goes back to Docker, and moves again")


with world(), dockerd():
    start_node(1, "10.0.0.1", WEB)
    run_under_docker()
    move(*prepare())
    go_back()
