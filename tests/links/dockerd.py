"""A Docker daemon for one story of `world.py`, and images that both it and muster have."""

import os
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

from world import muster, shell, until

IMAGES = os.environ["MUSTER_COMPOSE_IMAGES"]
REGISTRY = "10.0.0.1:7402"
# The settings of the control node that gets the images.
WEB = f'web.addr = "{REGISTRY}"'


def run(*words):
    """The output of a command that must succeed."""
    ended = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    assert ended.returncode == 0, f"{words}: {ended.stderr.decode()}"
    return ended.stdout.decode()


def compose(folder, *words):
    return run("docker-compose", "--project-directory", folder, *words)


@contextmanager
def dockerd():
    """Its data is in the folder `docker`. Its bridges, firewall rules and mounts end with the story's namespaces."""
    # dockerd and containerd write into these folders whatever their flags say. /run may have the machine's own daemon.
    shell("mount -t tmpfs none /run; for folder in /etc/docker /opt/containerd; do [ ! -d $folder ] || mount -t tmpfs none $folder; done")
    # With systemd-resolved, that file is a link into /run.
    shell('target=$(readlink -m /etc/resolv.conf); [ -e "$target" ] || [ "${target#/run/}" = "$target" ] || install -D /dev/null "$target"')
    for variable in [name for name in os.environ if name.startswith(("DOCKER_", "COMPOSE_"))]:
        del os.environ[variable]
    os.environ.update(DOCKER_HOST="unix:///run/docker.sock", DOCKER_CONFIG=os.path.abspath("docker-client"))
    # No namespace removes control groups.
    group = f"muster-story-{os.urandom(4).hex()}"
    with open("dockerd.log", "w") as log:
        daemon = subprocess.Popen(
            ["dockerd", "--data-root", os.path.abspath("docker"), "--cgroup-parent", f"/{group}", "--exec-opt", "native.cgroupdriver=cgroupfs"],
            stdout=log,
            stderr=log,
        )
    try:
        until("Docker answers", 120, lambda: subprocess.run(["docker", "info"], capture_output=True, check=False).returncode == 0)
        yield
    finally:
        daemon.terminate()
        daemon.wait()
        for folder in [*Path("/sys/fs/cgroup").glob(f"*/{group}"), Path("/sys/fs/cgroup", group)]:
            with suppress(FileNotFoundError):
                folder.rmdir()


def push_image(name, source=None):
    """Gives muster an image of `examples/compose/images.sh`, or from a `source` of skopeo, as NAME:debian. Returns the command without its target."""
    muster("role", "bind", "ci", "operator", "--tenant", "acme")
    login = "ci:" + muster("token", "create", "--kind", "api", "--name", "ci").strip()
    copy = ["skopeo", "copy", "--insecure-policy", source or f"oci:{os.path.join(IMAGES, name)}"]
    run(*copy, f"docker://{REGISTRY}/acme/{name}:debian", "--dest-tls-verify=false", "--dest-creds", login)
    return copy


def add_image(name, source=None):
    """Gives Docker the image too."""
    copy = push_image(name, source)
    Path("image.tar").unlink(missing_ok=True)
    run(*copy, f"docker-archive:image.tar:{name}:debian")
    run("docker", "load", "--input", "image.tar")
