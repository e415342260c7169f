//! The same requests go to Traefik, nginx and `muster route resolve`.

use super::{addresses, apply, curl, example, manifest, output, run};
use serde_json::json;
use std::{fs, net::TcpListener, process::Command};
use tests::{Cluster, CommandOutput, Process, until};

/// Answers on each of its ports with the port's name and the path.
const ECHO: &str = "for (const name of ['a', 'b', 'c']) require('http')
  .createServer((request, answer) => answer.end(name + ' ' + request.url))
  .listen(process.env['PORT_' + name.toUpperCase()], '127.0.0.1')";

const LONG: &str = "a-host-name-that-is-longer-than-the-usual-buckets-of-nginx.north.example.org";

/// Name, host, path, port, and whether the prefix is stripped.
const ROUTES: [(&str, &str, &str, &str, bool); 9] = [
    ("any", "", "/any", "a", false),
    ("all-shops", "*.example.com", "/api/v1/old", "a", false),
    ("all-files", "*.example.com", "/files", "c", true),
    ("north", "*.north.example.com", "/files", "b", false),
    ("api", "api.example.com", "/api/", "b", false),
    ("api-v2", "api.example.com", "/api/v2", "c", true),
    ("signs", "api.example.com", "/a.b+c=d,e:f@g~h", "a", false),
    ("long", LONG, "/", "c", true),
    ("down", "api.example.com", "/down", "missing", false),
];

/// Host, path, the route that has to win, and the answer or its status.
const REQUESTS: [(&str, &str, &str, &str); 16] = [
    ("api.example.com", "/api", "api", "b /api 200"),
    ("API.example.com:8080", "/api/x?y=1", "api", "b /api/x?y=1 200"),
    ("api.example.com", "/apiary", "", "404"),
    ("api.example.com", "/api/v2/x?y=1", "api-v2", "c /x?y=1 200"),
    ("api.example.com", "/api/v2", "api-v2", "c / 200"),
    ("api.example.com", "/api/v1/old", "api", "b /api/v1/old 200"),
    ("api.example.com", "/files/x", "all-files", "c /x 200"),
    ("api.example.com", "/any", "any", "a /any 200"),
    ("api.example.com", "/a.b+c=d,e:f@g~h/", "signs", "a /a.b+c=d,e:f@g~h/ 200"),
    ("api.example.com", "/down", "down", "503"),
    ("a.b.example.com", "/api/v1/old", "all-shops", "a /api/v1/old 200"),
    ("a.north.example.com", "/files", "north", "b /files 200"),
    ("example.com", "/files", "", "404"),
    ("apixexample.com", "/api", "", "404"),
    ("10.0.0.1", "/any/x", "any", "a /any/x 200"),
    (LONG, "/any", "long", "c /any 200"),
];

/// Deploys the backend, and sets a certificate.
pub(super) fn prepare(cluster: &Cluster) {
    let folder = cluster.root().join("echo");
    fs::create_dir_all(folder.join("echo")).unwrap();
    let application = json!({ "schema_version": 1, "name": "echo", "version": "1.0.0", "ports": { "a": "auto", "b": "auto", "c": "auto" },
        "limits": { "memory_bytes": 256 << 20 }, "readiness_probe": { "tcp_socket": { "port": "c" }, "period_seconds": 1 } });
    fs::write(folder.join("application.json"), application.to_string()).unwrap();
    fs::write(folder.join("echo/package.json"), r#"{"name": "echo", "version": "1.0.0"}"#).unwrap();
    let program = format!("#!{}{ECHO}", output("sh", &["-c", "command -v node"]));
    fs::write(folder.join(format!("echo/package.exe.{}", std::env::consts::ARCH)), program)
        .unwrap();
    run(cluster, &["deploy", folder.to_str().unwrap(), "--cluster", "edge"]).ok();
    set_certificate(cluster, "bank.example.org").ok();
}

/// Sets the secret `bank-tls` to a new certificate. Its files are also those that nginx reads.
pub(crate) fn set_certificate(cluster: &Cluster, name: &str) -> CommandOutput {
    let root = cluster.root().to_str().unwrap();
    let script = "cd $0; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bank \
                  -addext subjectAltName=DNS:$1 -keyout TLS_BANK_TLS_KEY -out TLS_BANK_TLS_CRT";
    output("sh", &["-c", script, root, name]);
    let [certificate, key] =
        [format!("tls.crt={root}/TLS_BANK_TLS_CRT"), format!("tls.key={root}/TLS_BANK_TLS_KEY")];
    run(cluster, &["secret", "set", "bank-tls", "--from-file", &certificate, "--from-file", &key])
}

fn apply_routes(cluster: &Cluster) {
    let plain = ROUTES.map(|(name, host, path, port, strips)| {
        manifest("Route", name, &json!({ "host": host, "path": path, "deployment": "echo", "port": port, "stripPrefix": strips }))
    });
    let secure = [("bank", "bank-tls"), ("vault", "missing")].map(|(name, secret)| {
        manifest("Route", name, &json!({ "host": format!("{name}.example.org"), "deployment": "echo", "port": "a", "tlsSecret": secret }))
    });
    let manifests = plain.concat() + &secure.concat();
    let applied = apply(cluster, &manifests);
    let warnings: Vec<_> =
        applied.stderr.lines().filter(|line| line.contains("cannot work")).collect();
    assert!(
        matches!(warnings[..], [down, vault] if down.contains("no port missing") && vault.contains("no secret missing")),
        "{applied:?}"
    );
    assert!(apply(cluster, &manifests).ok().lines().all(|line| line.contains("unchanged")));
    assert!(run(cluster, &["get", "routes"]).ok().contains("no port missing"));
    let key =
        output("openssl", &["genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"]);
    let file = cluster.root().join("tls.key");
    fs::write(&file, key).unwrap();
    let other = run(cluster, &["secret", "set", "bank-tls", "--from-file", file.to_str().unwrap()]);
    assert!(other.code != 0 && other.stderr.contains("not the key of tls.crt"), "{other:?}");
    let twice = apply(
        cluster,
        &manifest(
            "Route",
            "twice",
            &json!({ "host": "API.example.com", "path": "/api", "deployment": "shop" }),
        ),
    );
    assert!(twice.code != 0 && twice.stderr.contains("route api already has"), "{twice:?}");
    until("the files have the routes", 30, || {
        fs::read_to_string(cluster.agents[0].folder.join("routes/nginx.conf"))
            .unwrap()
            .contains("vault")
    });
}

/// Starts nginx with the example's configuration, and returns its addresses for HTTP and HTTPS.
pub(crate) fn start_nginx(cluster: &Cluster) -> (Process, [String; 2]) {
    let root = cluster.root();
    let [http, https] = [(); 2]
        .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
        .map(|port| port.local_addr().unwrap().to_string());
    fs::write(root.join("muster-listen.conf"), format!("listen {http}; listen {https} ssl;"))
        .unwrap();
    let (root, routes) = (root.to_str().unwrap(), cluster.agents[0].folder.join("routes"));
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {root}/nginx-temp;"));
    let text = fs::read_to_string(example("nginx/nginx.conf")).unwrap();
    let text =
        text.replace("/run/secrets", root).replace("/muster-routes", routes.to_str().unwrap());
    let file = format!("{root}/nginx.conf");
    fs::write(
        &file,
        text.replace("http {", &format!("http {{ access_log off; {}", folders.concat())),
    )
    .unwrap();
    let mut nginx = Command::new("nginx");
    nginx.args([
        "-e",
        "stderr",
        "-c",
        &file,
        "-g",
        &format!("daemon off; master_process off; user root; pid {root}/nginx.pid;"),
    ]);
    (Process::start("nginx", &mut nginx, &cluster.root().join("nginx.log")), [http, https])
}

pub(super) fn compare(cluster: &Cluster) {
    apply_routes(cluster);
    let (_nginx, of_nginx) = start_nginx(cluster);
    let of_traefik = ["http", "https"].map(|port| addresses(cluster, "traefik", port).remove(0));
    for (proxy, [http, https]) in [("Traefik", of_traefik), ("nginx", of_nginx)] {
        let get = |host: &str, path: &str, flag: &str| {
            curl(&[flag, "--header", &format!("Host: {host}"), &format!("http://{http}{path}")])
        };
        until(proxy, 30, || get("x", "/any", "--get") == "a /any 200");
        for (host, path, _, wanted) in REQUESTS {
            let answer = get(host, path, "--get");
            assert!(answer.ends_with(wanted), "{proxy}: {host}{path}: {answer}");
        }
        assert!(get("api.example.com", "/down", "--include").contains("Retry-After: 5"), "{proxy}");
        assert!(
            get("bank.example.org", "/pay", "--include")
                .contains("Location: https://bank.example.org"),
            "{proxy}"
        );
        let (trusted, to) = (cluster.root().join("TLS_BANK_TLS_CRT"), format!("::{https}"));
        let answer = curl(&[
            "--cacert",
            trusted.to_str().unwrap(),
            "--connect-to",
            &to,
            "https://bank.example.org/pay",
        ]);
        assert_eq!(answer, "a /pay 200", "{proxy}");
    }
    for (host, path, route, wanted) in REQUESTS {
        let found = run(cluster, &["route", "resolve", &format!("{host}{path}")]);
        match wanted {
            "404" => assert!(found.stderr.contains("NO_ROUTE"), "{host}{path}: {found:?}"),
            "503" => assert!(found.stderr.contains("NO_READY_COPY"), "{host}{path}: {found:?}"),
            _ => assert!(
                found.ok().lines().nth(1).unwrap().starts_with(&format!("{route} ")),
                "{host}{path}"
            ),
        }
    }
}
