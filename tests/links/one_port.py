"""Three control nodes behind nginx on port 443, and sites whose only way out is a proxy that inspects TLS."""

import os
import re
import socket
from pathlib import Path

from world import LOG_LINES, add_site, background, done, host_row, image, join, muster, shell, start_node, until, world

NAME, PUBLIC = "muster.example.com", "192.0.2.1"
MANUAL = (Path(__file__).resolve().parents[2] / "docs/proxies.md").read_text()
NODES = [1, 2, 3]


def listens(host, port):
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


def start_nginx():
    """Starts it with the lines of the manual. It sends each request to the next node."""
    here = os.getcwd()
    Path("hosts").write_text(f"127.0.0.1 localhost\n{PUBLIC} {NAME}\n")
    shell(f"ip address add {PUBLIC}/32 dev lo; mount --bind hosts /etc/hosts")
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout muster.key"
    shell(f"openssl req -x509 {key} -out muster.crt -subj /CN={NAME} -addext subjectAltName=DNS:{NAME} 2>/dev/null")
    server = re.search("```nginx\n(.*?)```", MANUAL, re.DOTALL)[1].replace("/etc/nginx", here).replace("127.0.0.1:7402", "nodes")
    nodes = "upstream nodes {" + "".join(f"server 127.0.0.{number}:7402;" for number in NODES) + "}"
    paths = "".join(f"{name}_temp_path {here}/{name};" for name in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    process = f"daemon off; master_process off; user root; pid {here}/pid;"
    Path("nginx.conf").write_text(f"{process} events {{}} http {{ access_log off; {paths} {nodes} {server} }}")
    background("nginx", ["nginx", "-e", "stderr", "-c", f"{here}/nginx.conf"])
    until("nginx listens", 30, lambda: listens(PUBLIC, 443))


def start_proxy(name, port, *flags):
    """Returns the variables of a machine at the site."""
    settings = ["--set", f"confdir={name}", "--set", "ssl_verify_upstream_trusted_ca=muster.crt"]
    background(name, ["mitmdump", "--listen-host", "192.168.1.1", "--listen-port", str(port), *settings, *flags], PYTHONUNBUFFERED="1")
    until("the proxy listens", 120, lambda: listens("192.168.1.1", port))
    return {"HTTPS_PROXY": f"http://192.168.1.1:{port}", "SSL_CERT_FILE": os.path.abspath(f"{name}/mitmproxy-ca-cert.pem")}


def run_commands(job, **options):
    for number in range(6):
        assert muster("exec", job, "--", "echo", f"secret-{number}", **options) == f"secret-{number}\n"
    assert len(muster("logs", job, **options).splitlines()) == LOG_LINES


with world():
    for number in NODES:
        start_node(number, f"10.0.0.{number}", f'[web]\naddr = "127.0.0.{number}:7402"\ntls = false\npublic_url = "https://{NAME}"\n')
    start_nginx()
    shell("ip link add to-shop type veth peer name uplink")
    add_site("shop", "uplink", 1)
    inspected = start_proxy("inspector", 3128)
    passed = start_proxy("passer", 3129, "--ignore-hosts", ".*")
    done("three nodes run behind nginx")

    join("till", f"https://{NAME}", site="shop", **inspected)
    join("scale", f"{NAME}:443", site="shop", **inspected)
    join("door", "10.0.0.2:7400", site="shop", **passed)
    join("office", "10.0.0.3:7400")
    for host, way in [("till", "tunnel"), ("scale", "tunnel"), ("door", "proxy"), ("office", "direct")]:
        assert host_row(host)["WAY"] == way, muster("get", "hosts", "-o", "wide")
    assert "/tunnel" in Path("inspector.log").read_text(), "the proxy has not looked into the connection"
    done("hosts join through the tunnel, through a proxy and directly")

    muster("deploy", image("1.0.0", 2_000_000), "--name", "till", "--cluster", "till", "--cluster", "scale", "--wait=3m")
    run_commands("till/till/till/0")
    done("they run jobs, and six of six commands")

    operator = {"site": "shop", "MUSTER_SERVER": f"https://{NAME}", **inspected}
    assert "scale" in muster("get", "hosts", **operator)
    run_commands("till/scale/till/0", **operator)
    done("the CLI works through the same proxy")
