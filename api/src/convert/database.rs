//! Conversions of databases, and of references to their settings.

use super::{
    deployment::{targets_from_proto, targets_to_proto},
    field::{self, FieldContext, FieldResult},
};
use crate::{reason::bad_field, v1};
use model::{Admin, Database, DatabaseField, DatabaseServer, Name, TlsMode, Value};

const DEFAULT_PORT: u16 = 5432;

/// The words of the settings that variables can refer to.
pub const FIELDS: [(DatabaseField, &str); 10] = [
    (DatabaseField::Host, "host"),
    (DatabaseField::Port, "port"),
    (DatabaseField::Database, "database"),
    (DatabaseField::Schema, "schema"),
    (DatabaseField::User, "user"),
    (DatabaseField::Password, "password"),
    (DatabaseField::Url, "url"),
    (DatabaseField::Owner, "owner"),
    (DatabaseField::OwnerPassword, "ownerPassword"),
    (DatabaseField::OwnerUrl, "ownerUrl"),
];

pub(super) fn reference_to_proto(name: &Name, field: DatabaseField) -> v1::DatabaseRef {
    let word = FIELDS.iter().find(|(own, _)| *own == field).map_or("", |(_, word)| word);
    v1::DatabaseRef { name: name.to_string(), field: word.to_owned() }
}

pub(super) fn reference_from_proto(reference: &v1::DatabaseRef) -> FieldResult<Value> {
    let Some((field, _)) = FIELDS.into_iter().find(|(_, word)| *word == reference.field) else {
        return field::unknown_word("field", &FIELDS.map(|(_, word)| word).join(", "));
    };
    Ok(Value::DatabaseRef { name: field::name("name", &reference.name)?, field })
}

pub(super) fn to_proto(spec: &Database) -> v1::DatabaseSpec {
    let text = |name: &Option<Name>| name.as_ref().map(Name::to_string).unwrap_or_default();
    let server = match &spec.server {
        DatabaseServer::Application { deployment, application, port } => v1::DatabaseServer {
            deployment: deployment.to_string(),
            application: application.to_string(),
            port: text(port),
            address: String::new(),
        },
        DatabaseServer::Address { host, port } => {
            v1::DatabaseServer { address: model::socket_address(host, *port), ..Default::default() }
        }
    };
    let Database {
        admin: Admin { user: admin, secret, key },
        database,
        schema,
        owner,
        user,
        ca,
        ..
    } = spec.clone();
    v1::DatabaseSpec {
        targets: Some(targets_to_proto(&spec.targets)),
        server: Some(server),
        admin: Some(v1::DatabaseAdmin { secret: secret.to_string(), key, user: admin }),
        passwords: text(&spec.passwords),
        tls: spec.tls.as_str().to_owned(),
        database,
        schema,
        owner,
        user,
        ca,
        extensions: spec.extensions.0.clone(),
    }
}

fn optional(field: &str, text: &str) -> FieldResult<Option<Name>> {
    field::optional_name(field, Some(text).filter(|text| !text.is_empty()))
}

fn server(server: &v1::DatabaseServer) -> FieldResult<DatabaseServer> {
    let v1::DatabaseServer { deployment, application, port, address } = server;
    if address.is_empty() == (deployment.is_empty() && application.is_empty() && port.is_empty()) {
        return Err(bad_field(
            "",
            "a server is an application or an address",
            "set deployment and application, or only address",
        ));
    }
    if address.is_empty() {
        let (deployment, application) =
            (field::name("deployment", deployment)?, field::name("application", application)?);
        return Ok(DatabaseServer::Application {
            deployment,
            application,
            port: optional("port", port)?,
        });
    }
    let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)),
        None => (address.as_str(), Some(DEFAULT_PORT)),
    };
    let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    match port.filter(|_| inner.is_some() || !host.contains(':')) {
        Some(port) => Ok(DatabaseServer::Address { host: inner.unwrap_or(host).to_owned(), port }),
        None => Err(bad_field(
            "address",
            "the address is not valid",
            "write HOST, HOST:PORT or [IPV6]:PORT",
        )),
    }
}

pub(super) fn from_proto(spec: v1::DatabaseSpec) -> FieldResult<Database> {
    let modes = [TlsMode::Prefer, TlsMode::Disable, TlsMode::Require, TlsMode::VerifyFull];
    let Some(tls) = modes.into_iter().find(|mode| spec.tls.is_empty() || mode.as_str() == spec.tls)
    else {
        return field::unknown_word("tls", &modes.map(TlsMode::as_str).join(", "));
    };
    let or = |text: String, default: &str| if text.is_empty() { default.to_owned() } else { text };
    let admin = field::required("admin", spec.admin)?;
    Ok(Database {
        targets: targets_from_proto(spec.targets)?,
        server: server(&field::required("server", spec.server)?).within("server")?,
        admin: Admin {
            secret: field::name("secret", &admin.secret).within("admin")?,
            key: or(admin.key, "password"),
            user: or(admin.user, "postgres"),
        },
        passwords: optional("passwords", &spec.passwords)?,
        tls,
        ca: spec.ca,
        database: spec.database,
        schema: spec.schema,
        owner: spec.owner,
        user: spec.user,
        extensions: spec.extensions.into(),
    })
}
