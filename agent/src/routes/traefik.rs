//! The table as a dynamic configuration of Traefik 3, for its file provider.
//!
//! Traefik reads the file as a Go template, which finds the secret files of its own job by their variables.

use std::collections::BTreeSet;

use model::{Name, Route, RoutingTable};
use serde_json::{Value, json};

/// Attempts to connect, for each copy that may have ended. All requests share one round robin, so under load each
/// attempt picks a copy by chance. Traefik repeats no request of which it has sent a byte.
const ATTEMPTS_PER_COPY: usize = 20;
const ATTEMPTS_MAX: usize = 100;

/// A path that answers with a redirect once Traefik has read the file, for its readiness probe.
const READY_PATH: &str = "/.muster-ready";

/// `certificates` differs for other certificates: Traefik reads their files only when this one changes.
pub(super) fn configuration(table: &RoutingTable, certificates: &str) -> String {
    let mut text = "# Written by muster, which replaces any change.\n".to_owned();
    if !certificates.is_empty() {
        text += &format!("# Certificates: {certificates}\n");
    }
    let mut http = json!({ "serversTransports": { "muster": { "forwardingTimeouts": { "dialTimeout": "2s" } } } });
    http["middlewares"]["muster_ready_"] =
        json!({ "redirectRegex": { "regex": ".*", "replacement": "/" } });
    http["routers"]["muster_ready_"] = json!({
        "rule": format!("Path(`{READY_PATH}`)"), "priority": table.routes.len() + 1,
        "service": "noop@internal", "middlewares": ["muster_ready_"],
    });
    let mut routes: Vec<_> = table.routes.iter().collect();
    routes.sort_by_key(|(_, route)| route.precedence());
    for ((name, route), priority) in routes.into_iter().zip(1..) {
        add_route(&mut http, table, (name, route), priority);
    }
    // JSON is YAML.
    text += &format!("http: {http:#}\n").replace('\n', "\n ");
    text += "\n";
    let certificates: BTreeSet<_> =
        table.routes.values().filter_map(Route::tls_variables).collect();
    if !certificates.is_empty() {
        text += "{{ $section := \"tls:\\n  certificates:\" }}\n";
    }
    for [(certificate, _), (key, _)] in certificates {
        let (certificate, key) = (format!("env \"{certificate}\""), format!("env \"{key}\""));
        text += &format!(
            "{{{{ if and ({certificate}) ({key}) }}}}{{{{ $section }}}}{{{{ $section = \"\" }}}}\n"
        );
        text += &format!(
            "  - certFile: {{{{ {certificate} | quote }}}}\n    keyFile: {{{{ {key} | quote }}}}\n"
        );
        text += "{{ end }}\n";
    }
    text
}

/// No name of a route has `_`, so the names that are derived from it are unique.
fn add_route(
    http: &mut Value,
    table: &RoutingTable,
    (name, route): (&Name, &Route),
    priority: u32,
) {
    let mut middleware = |suffix: &str, settings: Value| {
        let own = format!("{name}_{suffix}");
        http["middlewares"][&own] = settings;
        own
    };
    let backends = table.backends(route);
    let mut balancer = json!({ "serversTransport": "muster" });
    let mut chain = Vec::new();
    if route.strip_prefix && route.path != "/" {
        chain.push(middleware("strip", json!({ "stripPrefix": { "prefixes": [route.path] } })));
    }
    if backends.is_empty() {
        chain.push(middleware(
            "later",
            json!({ "headers": { "customResponseHeaders": { "Retry-After": "5" } } }),
        ));
    } else {
        let attempts = (ATTEMPTS_PER_COPY * (backends.len() - 1)).clamp(1, ATTEMPTS_MAX);
        chain.push(middleware("retry", json!({ "retry": { "attempts": attempts } })));
        balancer["servers"] = backends
            .iter()
            .map(|(_, address)| json!({ "url": format!("http://{address}") }))
            .collect();
    }
    let mut plain =
        json!({ "rule": rule(route), "priority": priority, "service": name, "middlewares": chain });
    let mut secure = plain.clone();
    secure["tls"] = json!({});
    if route.tls_secret.is_some() {
        let redirect =
            json!({ "redirectScheme": { "scheme": "https", "port": "{{ env `PORT_HTTPS` }}" } });
        plain["middlewares"] = json!([middleware("https", redirect)]);
    }
    http["services"][name.as_str()] = json!({ "loadBalancer": balancer });
    http["routers"][name.as_str()] = plain;
    http["routers"][format!("{name}_tls")] = secure;
}

fn rule(route: &Route) -> String {
    let path = match route.path.as_str() {
        "/" => "PathPrefix(`/`)".to_owned(),
        path => format!("(Path(`{path}`) || PathPrefix(`{path}/`))"),
    };
    match route.host.strip_prefix('*') {
        Some(domain) => format!("HostRegexp(`^.+{}$`) && {path}", domain.replace('.', "[.]")),
        None if route.host.is_empty() => path,
        None => format!("Host(`{}`) && {path}", route.host),
    }
}
