//! Prometheus scrapes three control nodes with a viewer's token, and answers the queries of the Grafana dashboard.

use super::{
    servers::{get_json, serve},
    viewer_token,
};
use serde_json::{Value, json};
use std::{fs, process::Command};
use tests::{Cluster, Process, free_addr, until, until_some};

const DASHBOARD: &str = include_str!("../../../../docs/grafana-dashboard.json");

pub(super) struct Prometheus {
    addr: String,
    /// The API token of the viewer.
    pub(super) token: String,
    _process: Process,
}

impl Prometheus {
    /// The jobs `acme` and `twice` scrape the viewer's tenant. The jobs `other` and `all` ask for more than it may see.
    pub(super) fn start(cluster: &Cluster) -> Self {
        cluster.cli(&["tenant", "create", "other"]).ok();
        let (token, addr) = (viewer_token(cluster), free_addr());
        let targets: Vec<_> = (0..cluster.nodes.len()).map(|node| cluster.web_addr(node)).collect();
        let job = |name: &str, params: Value| {
            json!({
                "job_name": name, "scheme": "https", "params": params,
                "authorization": { "credentials": token },
                "tls_config": { "ca_file": cluster.nodes[0].folder.join("admin/ca.pem") },
                "static_configs": [{ "targets": targets }],
            })
        };
        let jobs = [
            job("acme", json!({ "tenant": ["acme"] })),
            job("twice", json!({ "tenant": ["acme"] })),
            job("other", json!({ "tenant": ["other"] })),
            job("all", json!({})),
        ];
        let config = json!({ "global": { "scrape_interval": "2s" }, "scrape_configs": jobs });
        fs::write(cluster.root().join("prometheus.yaml"), config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.current_dir(cluster.root()).arg(format!("--web.listen-address={addr}"));
        command.args(["--config.file=prometheus.yaml", "--storage.tsdb.path=prometheus"]);
        Self { _process: serve(cluster, "prometheus", &addr, &mut command), addr, token }
    }

    /// The present values of a query; none while Prometheus does not answer.
    fn values(&self, query: &str) -> Vec<f64> {
        let url = format!("http://{}/api/v1/query", self.addr);
        let Some(answer) = get_json(&url, &["--data-urlencode", &format!("query={query}")]) else {
            return Vec::new();
        };
        assert_eq!(answer["status"], "success", "{query}: {answer}");
        let value = |series: &Value| series["value"][1].as_str().unwrap().parse::<f64>().unwrap();
        answer["data"]["result"].as_array().unwrap().iter().map(value).collect()
    }

    pub(super) fn check_access(&self) {
        until("all nodes answer the viewer", 30, || self.values("sum(up{job='acme'})") == [3.0]);
        until("all nodes refuse it another tenant and the control plane", 30, || {
            let answer = get_json(&format!("http://{}/api/v1/targets", self.addr), &[]);
            let answer = answer.unwrap_or_default();
            let targets = answer["data"]["activeTargets"].as_array().into_iter().flatten();
            let errors = targets.filter_map(|target| target["lastError"].as_str());
            errors.filter(|error| error.contains("status 403")).count() == 6
        });
        assert!(self.values("{__name__=~'muster_.+',tenant!='acme'}").is_empty());
    }

    /// Every query has data. Although three nodes are scraped twice, each of the `sites` counts once.
    pub(super) fn check_dashboard(&self, sites: u32) {
        let sites = f64::from(sites);
        until("each copy is measured at one node", 30, || {
            self.values("sum(muster_deployment_measured_copies{job='acme'})") == [sites]
        });
        let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
        for panel in dashboard["panels"].as_array().unwrap() {
            let title = panel["title"].as_str().unwrap();
            let wanted = match title {
                "Clusters" | "Clusters by health" | "Measured hosts" => Some(sites),
                "Deployments" => Some(1.0),
                _ => None,
            };
            for target in panel["targets"].as_array().unwrap() {
                let query = target["expr"].as_str().unwrap().replace("$tenant", "acme");
                let values =
                    until_some(&format!("{title} has the right data: {query}"), 10, || {
                        let values = self.values(&query);
                        let is_right = wanted.is_none_or(|wanted| values == [wanted]);
                        (is_right && !values.is_empty()).then_some(values)
                    });
                let most = if panel["fieldConfig"]["defaults"]["unit"] == "percentunit" {
                    1.1
                } else {
                    1e12
                };
                assert!(
                    values.iter().all(|value| (0.0..=most).contains(value)),
                    "{title}: {values:?}"
                );
            }
        }
    }
}
