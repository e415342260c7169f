//! A chart keeps the rows of PostgreSQL on a volume claim. They return after an update has ruined them, from a dump, and on
//! a new Kubernetes node. The claim outlives its deployment until an operator deletes it.

use super::{
    Steps, charts::kubernetes::Kubernetes, containers::Registry, database::image, tasks::apply,
    tenant, web::run,
};
use std::{fs, process::Command, thread};
use tests::{Cluster, CommandOutput, Process, free_addr, until, until_some};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/kubernetes/db");
const CLAIM: &str = "db/north/db/0/claim:db/data-db-0";
/// Its schedule makes no backup during the story.
const POLICY: &str = r#"
apiVersion: muster/v1
kind: BackupPolicy
metadata: {name: nightly}
spec:
  deployments: [db]
  schedule: "30 2 29 2 *"
  repository: rest:http://SERVER/sites
  password: backups
  retention: last=10
  dumps:
    db:
      application: db
      dump: [pg_dumpall, -U, postgres, --clean, --if-exists]
      load: [sh, -c, 'sed "1,/^CREATE ROLE postgres;/{/ROLE.* postgres;/d}" | psql -U postgres -v ON_ERROR_STOP=1']
"#;

struct Site {
    node: Kubernetes,
    cluster: Cluster,
    /// The address of the backup server.
    server: String,
}

impl Site {
    fn start() -> Self {
        let cluster = tenant(1);
        let (root, registry) = (cluster.root(), Registry::of(&cluster));
        let node = thread::scope(|scope| {
            let node = scope.spawn(move || Kubernetes::named(root, "first"));
            registry.push(&cluster, &image::build(root, &["1"])[0], "acme/postgres:1");
            node.join().unwrap()
        });
        Self { node, cluster, server: free_addr() }
    }

    fn ask(&self, line: &str) -> CommandOutput {
        run(&self.cluster, &Vec::from_iter(line.split(' ')))
    }

    #[track_caller]
    fn muster(&self, line: &str) -> String {
        self.ask(line).ok()
    }

    /// Runs a command as `host replace` prints it.
    fn import(&self, line: &str) {
        let authority = self.cluster.nodes[0].folder.join("admin/ca.pem");
        self.node.trust(&self.cluster.web_addr(0), &authority);
        self.node.reach(&self.cluster.client_addr(0));
        self.node.reach(&self.server);
        let line = line.replace("FILE", self.node.kubeconfig().to_str().unwrap());
        self.muster(&format!("{line} --wait=5m"));
    }

    fn deploy(&self, flags: &[&str]) {
        let image = format!("image={}/acme/postgres:1", self.cluster.web_addr(0));
        let words = ["deploy", CHART, "--cluster=north", "-n", "db", "--set", &image, "--wait=5m"];
        run(&self.cluster, &[&words[..], flags].concat()).ok();
    }

    /// Over TCP, the password that the chart has generated must be the one in the data.
    fn query(&self, sql: &str) -> CommandOutput {
        let psql = ["exec", "db", "--pod", "db-0", "--", "psql", "-XAtq", "-h", "127.0.0.1", "-c"];
        run(&self.cluster, &[&psql[..], &[sql]].concat())
    }

    fn fill_to(&self, rows: u32) {
        let numbers = format!("generate_series(count(*) + 1, {rows})");
        self.query(&format!("insert into orders select {numbers} from orders")).ok();
    }

    #[track_caller]
    fn rows(&self) -> u32 {
        self.muster("status db --wait=3m");
        self.query("select count(*) from orders").ok().trim().parse().unwrap()
    }

    fn uids(&self, objects: &str) -> String {
        let path = "jsonpath={.items[*].metadata.uid}";
        self.node.ask("kubectl", &["get", objects, "-n", "db", "-o", path])
    }

    fn lists_claim(&self) -> bool {
        self.muster("get volumes").contains(CLAIM)
    }

    fn replace_node(&mut self) {
        self.node.destroy();
        self.node = Kubernetes::named(self.cluster.root(), "second");
        until("the host is out of contact", 120, || self.muster("get host north").contains("LOST"));
        let replaced = self.ask("host replace north --yes");
        let said = replaced.stderr.clone() + &replaced.ok();
        let line = said.lines().find_map(|line| line.trim().strip_prefix("muster "));
        self.import(line.unwrap_or_else(|| panic!("no command is printed: {said}")));
        let first_answer = until_some("the database answers", 300, || {
            Some(self.query("select to_regclass('orders')")).filter(|answer| answer.code == 0)
        });
        assert_eq!(first_answer.stdout.trim(), "orders", "the chart has started without its data");
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        let job = "describe job db/north/db/0";
        for line in ["status", job, "get volumes", "get backups", "logs db --tail=30"] {
            let said = self.ask(line);
            println!("$ muster {line}\n{}{}", said.stdout, said.stderr);
        }
        for line in [
            "get pods,pvc,pv -A",
            "events -n db",
            "logs -n db db-0 --tail=30",
            "logs -n muster deployment/muster-agent --tail=100",
        ] {
            let mut kubectl = Command::new("kubectl");
            kubectl.args(line.split(' ')).env("KUBECONFIG", self.node.kubeconfig());
            let Ok(output) = kubectl.output() else { continue };
            let said = CommandOutput::of(&output);
            println!("$ kubectl {line}\n{}{}", said.stdout, said.stderr);
        }
    }
}

#[test]
fn chart_keeps_its_rows() {
    let programs = ["helm", "kubectl", "restic", "rclone", "skopeo", "busybox", "tar", "ldd"];
    if !prerequisites::require_programs(&programs)
        || !prerequisites::require(image::programs().is_some(), "install PostgreSQL")
        || !prerequisites::require(nix::unistd::Uid::effective().is_root(), "run as root")
    {
        return;
    }
    let (mut steps, mut site) = (Steps::begin("claims"), Site::start());
    let repository = site.cluster.root().join("repository");
    fs::create_dir(&repository).unwrap();
    let mut rclone = Command::new("rclone");
    rclone.args(["--config=/dev/null", "serve", "restic", "--addr", &site.server]).arg(&repository);
    let _server = Process::start("rclone", &mut rclone, &repository.with_extension("log"));
    // The node has a network of its own, which pods cannot leave.
    site.import("cluster import north --kubeconfig FILE --backups=/srv/claims --host-network");
    steps.done("a Kubernetes cluster of one node is imported");

    site.deploy(&[]);
    site.query("create table orders (id int primary key)").ok();
    site.fill_to(1_000);
    until("the claim is listed", 60, || site.lists_claim());
    let installed = site.uids("statefulsets,services,pvc");
    site.muster("secret set backups password=correct-horse-battery");
    apply(&site.cluster, &POLICY.replace("SERVER", &site.server)).ok();
    site.muster("backup run db --wait=3m");
    let backups = site.ask("get backups -o json").json();
    let backup = backups["items"][0]["newest"]["id"].as_str().unwrap();
    steps.done("a chart has rows on a claim, and a backup");

    site.fill_to(2_000);
    site.deploy(&["--set", "migration=delete from orders where id > 7"]);
    assert_eq!(site.rows(), 7);
    site.muster("rollback db --with-data --yes --wait=5m");
    assert_eq!(site.rows(), 2_000);
    steps.done("the hook of an update ruins the data, and a rollback brings it back");

    site.muster(&format!("volume restore db/north --backup {backup} --dump --yes --wait=5m"));
    assert_eq!(site.rows(), 1_000);
    assert_eq!(site.uids("statefulsets,services,pvc"), installed, "the release was uninstalled");
    steps.done("the dump of the backup is loaded");

    site.fill_to(3_000);
    site.muster("backup run db --wait=3m");
    site.replace_node();
    assert_eq!(site.rows(), 3_000);
    steps.done("the node is destroyed and replaced, and the rows are back");

    site.muster("delete deployment db --yes --wait=3m");
    until("the pod has ended", 60, || site.uids("pods").is_empty());
    assert!(site.lists_claim() && !site.uids("pvc").is_empty());
    site.muster(&format!("volume delete {CLAIM} --yes"));
    until("the claim is gone", 90, || !site.lists_claim() && site.uids("pvc").is_empty());
    steps.done("the claim outlives its deployment, until it is deleted");
}
