//! A Kubernetes node whose only way out is the web port of the control plane runs a chart with images of another
//! registry. It gets an update as a delta, follows a moved tag and its rollback, and restarts without the link. An
//! operator reaches its pods.

use super::{
    Steps,
    charts::kubernetes::Kubernetes,
    containers::{oci_layout, output},
    web::run,
};
use crate::{BINARY, system::chart_repositories::WebServer};
use artifact::Digest;
use serde_json::{Value, json};
use std::{fs, io::Read};
use tests::{Cluster, ClusterSettings, CommandOutput, until, until_some};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/kubernetes/shop");
const PROGRAM_BYTES: u64 = 8_000_000;

struct Site {
    node: Kubernetes,
    cluster: Cluster,
    /// The registry that only the control node reaches.
    outside: WebServer,
}

impl Site {
    fn start() -> Self {
        let (outside, mut settings) = (WebServer::start(), ClusterSettings::steady(1));
        let plain = format!("{:?}", [&outside.address]);
        settings.env.insert("MUSTER_ARTIFACTS__HTTP_REGISTRIES".into(), plain);
        let cluster = Cluster::start(BINARY, settings);
        cluster.cli(&["tenant", "create", "acme"]).ok();
        let [node] = Kubernetes::start(cluster.root());
        let (admin, web) = (cluster.nodes[0].folder.join("admin"), cluster.web_addr(0));
        node.trust(&web, &admin.join("ca.pem"));
        let kubeconfig = node.kubeconfig().display().to_string();
        let import = [
            "-t",
            "acme",
            "cluster",
            "import",
            "north",
            "--kubeconfig",
            &kubeconfig,
            "--mirror",
            "--wait=5m",
        ];
        let imported = cluster.run(&admin, &format!("https://{web}"), &import);
        assert!(
            imported.code == 0 && imported.stderr.contains("_default/hosts.toml"),
            "{}",
            imported.stderr
        );
        let root = cluster.root().join("image");
        fs::create_dir_all(root.join("www")).unwrap();
        fs::copy(output("sh", &["-c", "command -v busybox"]).trim(), root.join("busybox")).unwrap();
        let mut program = fs::File::open("/dev/urandom").unwrap().take(PROGRAM_BYTES);
        std::io::copy(&mut program, &mut fs::File::create(root.join("program")).unwrap()).unwrap();
        Self { node, cluster, outside }
    }

    /// Publishes a compressed image that serves this page. Returns its digest.
    fn publish(&self, repository: &str, tag: &str, page: &str) -> String {
        let at = |name: &str| self.cluster.root().join(name).display().to_string();
        fs::write(at("image/www/index.html"), page).unwrap();
        output("tar", &["-C", &at("image"), "-cf", &at("layer.tar"), "."]);
        oci_layout(at(page).as_ref(), &[at("layer.tar").into()], &json!({}));
        let (from, to) = (format!("oci:{}", at(page)), at(&format!("packed-{page}")));
        output(
            "skopeo",
            &["copy", "--insecure-policy", "--dest-compress", &from, &format!("dir:{to}")],
        );
        let manifest = fs::read(format!("{to}/manifest.json")).unwrap();
        let (digest, described): (_, Value) =
            (Digest::of(&manifest).to_string(), serde_json::from_slice(&manifest).unwrap());
        for part in [&described["config"], &described["layers"][0]] {
            let own = part["digest"].as_str().unwrap();
            self.outside.put(
                &format!("/v2/{repository}/blobs/{own}"),
                fs::read(format!("{to}/{}", &own[7..])).unwrap(),
            );
        }
        for name in [tag, &digest] {
            self.outside.put(&format!("/v2/{repository}/manifests/{name}"), manifest.clone());
        }
        digest
    }

    fn deploy(&self, tag: &str, values: &str, flags: &[&str]) -> CommandOutput {
        let image = format!("image={}/web:{tag}{values}", self.outside.address);
        let words =
            ["deploy", CHART, "--cluster", "north", "-n", "default", "--set", &image, "--wait=5m"];
        run(&self.cluster, &[&words[..], flags].concat())
    }

    /// The page of a pod, as Kubernetes itself shows it.
    fn page(&self, pod: &str) -> String {
        self.node.ask("kubectl", &["exec", pod, "--", "/busybox", "cat", "/www/index.html"])
    }

    fn uid(&self) -> String {
        self.node.field("pod/web-0", ".metadata.uid")
    }

    fn status(&self) -> String {
        run(&self.cluster, &["status", "shop"]).stdout
    }
}

#[test]
fn pods_get_their_images_and_their_operators_through_muster() {
    if !prerequisites::require_programs(&["helm", "kubectl", "skopeo", "busybox"])
        || !prerequisites::require(nix::unistd::Uid::effective().is_root(), "run as root")
    {
        return;
    }
    let mut steps = Steps::begin("images for pods");
    let site = Site::start();
    site.node.use_mirror();
    steps.done("the agent joins through the web port, and is the mirror of its node");

    site.publish("web", "1", "first");
    let pinned =
        format!("pinned={}/db@{}", site.outside.address, site.publish("db", "1", "pinned"));
    let values = site.cluster.root().join("values.yaml");
    fs::write(&values, pinned.replace('=', ": ")).unwrap();
    site.deploy("1", "", &["--with-images", "-f", values.to_str().unwrap()]).ok();
    assert_eq!([site.page("web-0"), site.page("pinned-0")], ["first", "pinned"]);
    assert!(!site.status().contains("NO_MIRROR"), "{}", site.status());
    steps
        .done("a chart runs images of a registry that the node cannot reach, by tag and by digest");

    site.publish("web", "2", "second");
    let image = format!("image={}/web:2", site.outside.address);
    let words = ["deploy", "--name=shop", "--keep-version", "--set", &image, "--wait=5m"];
    run(&site.cluster, &words).ok();
    assert_eq!(site.page("web-0"), "second");
    // The bytes that were sent also count the image of the other pod.
    let saved = until_some("the cost is known", 60, || {
        let status = run(&site.cluster, &["rollout", "status", "shop", "-o", "json"]).json();
        tests::number(&status["clusters"][0]["images"]["saved_bytes"]).filter(|saved| *saved > 0)
    });
    assert!(saved > PROGRAM_BYTES, "{saved}");
    steps.done(&format!("an update arrives as a delta, which saves {saved} bytes"));

    moved_tag(&site);
    steps.done("a moved tag restarts its pod with the new image, and a rollback with the old one");

    operator(&site);
    steps.done(
        "an operator lists the pods, runs a command, reaches a port, and reads the log of a crash",
    );

    let before = site.node.field("pod/web-0", ".status.containerStatuses[0].containerID");
    site.node.restart_without("/web");
    until("the pods run again", 240, || {
        let now =
            |pod, field| site.node.field(pod, &format!(".status.containerStatuses[0].{field}"));
        now("pod/web-0", "containerID") != before
            && ["pod/web-0", "pod/pinned-0"].iter().all(|pod| now(pod, "ready") == "true")
    });
    assert_eq!([site.page("web-0"), site.page("pinned-0")], ["second", "pinned"]);
    steps.done("the node restarts without its link and an image, and pods with the policy Always run again");

    site.node.reach(&site.cluster.web_addr(0));
    let (uid, flags) =
        (site.uid(), ["--unset", "images", "--set", "image=localhost/Absent:3", "--wait=5m"]);
    until("the site is back", 180, || run(&site.cluster, &["logs", "shop", "--tail=1"]).code == 0);
    let failed = run(&site.cluster, &[&["deploy", CHART], &flags[..]].concat());
    assert!(
        failed.code != 0 && site.status().contains("cannot pull localhost/Absent:3"),
        "{}",
        site.status()
    );
    assert_eq!((site.uid(), site.page("web-0")), (uid, "second".to_owned()));
    until("no pulling pod is left", 60, || {
        !site.node.ask("kubectl", &["get", "pods", "-A"]).contains("muster-pull")
    });
    steps.done("an update to an image that cannot exist fails, and the pod runs on");
}

fn moved_tag(site: &Site) {
    // With this policy the node would never ask for the tag again by itself.
    site.deploy("2", ",policy=IfNotPresent", &[]).ok();
    site.publish("web", "2", "moved");
    site.deploy("2", ",policy=IfNotPresent", &[]).ok();
    assert_eq!(site.page("web-0"), "moved");
    run(&site.cluster, &["rollback", "shop", "--wait=5m"]).ok();
    assert_eq!(site.page("web-0"), "second");
    site.publish("web", "2", "second");
    site.deploy("2", "", &[]).ok();
}

fn operator(site: &Site) {
    let muster = |words: &[&str]| run(&site.cluster, words);
    let in_web = |script: &str| {
        muster(&["exec", "shop", "--pod", "web", "--", "/busybox", "sh", "-c", script])
    };
    let answer = in_web("echo here; exit 7");
    assert_eq!((answer.code, answer.stdout.as_str()), (7, "here\n"), "{}", answer.stderr);
    let request = site.cluster.root().join("request");
    fs::write(&request, "GET / HTTP/1.0\r\n\r\n").unwrap();
    let forward = ["-t", "acme", "port-forward", "shop", "--pod", "web-0", "--stdio", "8080"];
    assert!(site.cluster.cli_with_input(&request, &forward).stdout.ends_with("second"));

    let other = ["run", "other", "--image=localhost/busybox:1", "--", "sleep", "600"];
    site.node.ask("kubectl", &other);
    assert!(muster(&["logs", "shop", "--pod", "other"]).stderr.contains("has no pod"));
    in_web("echo 'the last words' >/proc/1/fd/1; kill -9 $(/busybox cat /pid)");
    until("the crash is listed", 60, || {
        let described = muster(&["describe", "job", "shop/north/shop/0", "-o", "json"]).json();
        let pods = described["pods"].as_array().cloned().unwrap_or_default();
        assert!(pods.iter().all(|pod| pod["name"] != "other"));
        pods.iter().any(|pod| pod["name"] == "web-0" && pod["restarts"] == 1 && pod["ready"] == 1)
    });
    assert!(
        muster(&["logs", "shop", "--pod", "web", "--previous"]).ok().contains("the last words")
    );
    assert_eq!(muster(&["logs", "shop", "--pod", "web"]).ok(), "starts with second\n");
    assert!(muster(&["logs", "shop"]).ok().contains("REVISION"), "Helm's output");
    assert!(muster(&["audit"]).ok().contains("web-0"));
}
