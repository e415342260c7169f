//! The table as a part of the `http` block of nginx.
//!
//! The proxy's own configuration provides the file `muster-listen.conf` and the variable `$muster_secrets`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use model::{Name, Route, RoutingTable};

const HEAD: &str = "# Written by muster, which replaces any change.
map $http_upgrade $muster_connection { default upgrade; \"\" close; }
";

const PROXY_SETTINGS: &str = "  include muster-listen.conf;
  proxy_http_version 1.1;
  proxy_connect_timeout 2s;
  proxy_read_timeout 24h;
  proxy_send_timeout 24h;
  client_body_timeout 1h;
  send_timeout 1h;
  large_client_header_buffers 4 64k;
  proxy_buffer_size 64k;
  proxy_buffers 8 32k;
  proxy_busy_buffers_size 128k;
  proxy_temp_file_write_size 128k;
  underscores_in_headers on;
  proxy_set_header Host $http_host;
  proxy_set_header Upgrade $http_upgrade;
  proxy_set_header Connection $muster_connection;
  proxy_set_header X-Forwarded-For $remote_addr;
  proxy_set_header X-Forwarded-Host $http_host;
  proxy_set_header X-Forwarded-Port $server_port;
  proxy_set_header X-Forwarded-Proto $scheme;
  proxy_set_header X-Real-IP $remote_addr;
";

pub(super) fn configuration(table: &RoutingTable) -> String {
    let mut text = HEAD.to_owned();
    for (name, route) in &table.routes {
        let servers: String = table
            .backends(route)
            .iter()
            // Probes decide which copies are ready. nginx would take all out for one request that fails on each.
            .map(|(_, address)| format!("  server {address} max_fails=0;\n"))
            .collect();
        if !servers.is_empty() {
            text += &format!("upstream muster_{name} {{\n{servers}}}\n");
        }
    }
    let mut routes: Vec<_> = table.routes.iter().collect();
    routes.sort_by_key(|(_, route)| Reverse(route.precedence()));
    // The first server is the default, and of the others the first that matches wins.
    let mut seen = BTreeSet::new();
    let hosts = std::iter::once("").chain(routes.iter().map(|(_, route)| route.host.as_str()));
    for host in hosts.filter(|host| seen.insert(*host)) {
        text += &server(table, host, &routes);
    }
    text
}

/// `routes` are in the order of their precedence.
fn server(table: &RoutingTable, host: &str, routes: &[(&Name, &Route)]) -> String {
    // Plain names have a limit of length that only the main configuration can raise.
    let mut text = format!(
        "server {{\n  server_name \"~^{}$\";\n{PROXY_SETTINGS}",
        host.replace('.', "[.]").replace('*', ".+")
    );
    let routes = routes.iter().filter(|(_, route)| route.covers_host(host));
    match routes.clone().find_map(|(_, route)| route.tls_variables()) {
        // With a variable in their paths, missing files fail the handshake and not the whole configuration.
        Some([(certificate, _), (key, _)]) => {
            text += &format!(
                "  ssl_certificate $muster_secrets/{certificate};\n  ssl_certificate_key $muster_secrets/{key};\n"
            );
        }
        None => text += "  ssl_reject_handshake on;\n",
    }
    // nginx takes the longest prefix of a server, so a route is left out if one before it has all its requests.
    let mut taken: Vec<&Route> = Vec::new();
    for (name, route) in routes {
        if !taken.iter().any(|earlier| earlier.covers_path(&route.path)) {
            taken.push(route);
            text += &locations(table, name, route);
        }
    }
    if !taken.iter().any(|route| route.path == "/") {
        text += "  location / { return 404; }\n";
    }
    text + "}\n"
}

fn locations(table: &RoutingTable, name: &Name, route: &Route) -> String {
    let redirect = if route.tls_secret.is_some() {
        "if ($https = \"\") { return 308 https://$host$request_uri; } "
    } else {
        ""
    };
    let action = if table.backends(route).is_empty() {
        "add_header Retry-After 5 always; return 503;".to_owned()
    } else {
        let strips = route.strip_prefix && route.path != "/";
        format!("proxy_pass http://muster_{name}{};", if strips { "/" } else { "" })
    };
    let places = match route.path.as_str() {
        "/" => vec!["/".to_owned()],
        path => vec![format!("= \"{path}\""), format!("\"{path}/\"")],
    };
    places.iter().map(|place| format!("  location {place} {{ {redirect}{action} }}\n")).collect()
}
