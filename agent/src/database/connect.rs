//! Connects to PostgreSQL as its admin, with the TLS modes of its own clients.

use std::time::Duration;

use tokio_postgres::{Client, Config, config::SslMode, error::SqlState};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{Error, Request};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Names in statements must not find the functions of a user, and no statement waits long for the locks of one.
const SESSION: &str =
    "SET search_path = pg_catalog; SET lock_timeout = '30s'; SET client_min_messages = warning";

/// A connection to a database; `None` if there is no such database.
pub(super) async fn connect(request: &Request, database: &str) -> Result<Option<Client>, Error> {
    let mode = match request.tls.as_str() {
        "disable" => SslMode::Disable,
        "prefer" => SslMode::Prefer,
        _ => SslMode::Require,
    };
    let mut config = Config::new();
    config
        .host(&request.host)
        .port(request.port)
        .dbname(database)
        .ssl_mode(mode)
        .application_name("muster");
    config.user(&request.admin.name).password(&request.admin.password);
    let authorities = (request.tls == "verify-full").then_some(request.ca.as_str());
    let tls = identity::database_config(authorities)
        .map_err(|error| Error::Rejected(format!("cannot set up TLS: {error}")))?;
    let connected =
        tokio::time::timeout(CONNECT_TIMEOUT, config.connect(MakeRustlsConnect::new(tls))).await;
    let (client, connection) =
        match connected.map_err(|_| Error::Unreachable("it does not answer".to_owned()))? {
            Err(error) if error.code() == Some(&SqlState::INVALID_CATALOG_NAME) => return Ok(None),
            connected => connected?,
        };
    tokio::spawn(connection);
    client.batch_execute(SESSION).await?;
    Ok(Some(client))
}
