//! The SQL that creates and drops a schema with its roles. All of it but the database itself is one transaction.

use std::collections::BTreeSet;

use postgres_protocol::escape::{escape_identifier as quoted, escape_literal as literal};
use postgres_protocol::password::scram_sha_256;
use tokio_postgres::{Client, GenericClient, Transaction, error::SqlState};

use super::{Error, Request, connect::connect};

/// The comment on a database that muster created. Several resources may have schemas in it.
const OWN_DATABASE: &str = "created by muster";

/// The key of the advisory lock that lets one setup at a time change a database.
const LOCK: i64 = 0x6d75_7374_6572;

const IS_EMPTY: &str = "
    WITH own AS (SELECT oid, nspname FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema')
    SELECT NOT EXISTS (SELECT FROM own WHERE nspname <> 'public')
       AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid IN (SELECT oid FROM own))
       AND NOT EXISTS (SELECT FROM pg_largeobject_metadata)";

/// Describes everything outside the schema `$1` that dropping it with `CASCADE` could take along.
const OUTSIDE: &str = "
    WITH spaces AS (SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', $1)),
         tables AS (SELECT oid, relkind FROM pg_class WHERE relnamespace IN (TABLE spaces)),
         own AS (SELECT oid FROM tables)
    SELECT pg_describe_object(class, id, part) FROM (
        SELECT 'pg_class'::regclass AS class, oid AS id, 0 AS part FROM tables
        UNION ALL SELECT 'pg_class'::regclass, attrelid, attnum FROM pg_attribute
            WHERE attrelid IN (SELECT oid FROM tables WHERE relkind IN ('r', 'p', 'f', 'c')) AND attnum > 0 AND NOT attisdropped
        UNION ALL SELECT 'pg_constraint'::regclass, oid, 0 FROM pg_constraint WHERE connamespace IN (TABLE spaces)
        UNION ALL SELECT 'pg_proc'::regclass, oid, 0 FROM pg_proc WHERE pronamespace IN (TABLE spaces)
        UNION ALL SELECT 'pg_type'::regclass, oid, 0 FROM pg_type WHERE typnamespace IN (TABLE spaces) AND typtype IN ('d', 'r')
        UNION ALL SELECT 'pg_attrdef'::regclass, oid, 0 FROM pg_attrdef WHERE adrelid IN (TABLE own)
        UNION ALL SELECT 'pg_policy'::regclass, oid, 0 FROM pg_policy WHERE polrelid IN (TABLE own)
        UNION ALL SELECT 'pg_trigger'::regclass, oid, 0 FROM pg_trigger WHERE tgrelid IN (TABLE own) AND NOT tgisinternal
    ) AS objects";

/// A connection to a database that every server has.
async fn server(request: &Request) -> Result<Client, Error> {
    for name in ["postgres", "template1"] {
        if let Some(client) = connect(request, name).await? {
            return Ok(client);
        }
    }
    Err(Error::Rejected("the server has neither the database postgres nor template1".to_owned()))
}

/// The first column of a query about one name; `None` without a row.
async fn text(
    client: &impl GenericClient,
    query: &str,
    name: &str,
) -> Result<Option<String>, Error> {
    Ok(client.query_opt(query, &[&name]).await?.map(|row| row.try_get(0)).transpose()?)
}

/// The comment on a role; `None` if there is no such role.
async fn mark_of(client: &impl GenericClient, role: &str) -> Result<Option<String>, Error> {
    text(
        client,
        "SELECT coalesce(shobj_description(oid, 'pg_authid'), '') FROM pg_roles WHERE rolname = $1",
        role,
    )
    .await
}

async fn schema_owner(client: &impl GenericClient, schema: &str) -> Result<Option<String>, Error> {
    text(
        client,
        "SELECT pg_get_userbyid(nspowner)::text FROM pg_namespace WHERE nspname = $1",
        schema,
    )
    .await
}

/// Whether a role exists. One of another owner is an error.
async fn has_role(
    client: &impl GenericClient,
    request: &Request,
    role: &str,
) -> Result<bool, Error> {
    match mark_of(client, role).await? {
        Some(mark) if mark != request.mark => {
            let whose = if mark.starts_with("muster: ") {
                format!("it belongs to \"{mark}\"")
            } else {
                "muster did not create it".to_owned()
            };
            Err(Error::Rejected(format!(
                "the role {role} exists, and {whose}: choose another name, with ${{cluster.name}} if sites share the server"
            )))
        }
        mark => Ok(mark.is_some()),
    }
}

async fn begin(client: &mut Client) -> Result<Transaction<'_>, Error> {
    let transaction = client.transaction().await?;
    transaction.execute("SELECT pg_advisory_xact_lock($1)", &[&LOCK]).await?;
    Ok(transaction)
}

/// Lets an admin that is no superuser, as on hosted servers, act for a role.
async fn join(transaction: &Transaction<'_>, role: &str) -> Result<(), Error> {
    if !transaction
        .query_one("SELECT pg_has_role($1::name, 'USAGE')", &[&role])
        .await?
        .try_get::<_, bool>(0)?
    {
        transaction.batch_execute(&format!("GRANT {} TO CURRENT_USER", quoted(role))).await?;
    }
    Ok(())
}

pub(super) async fn create(request: &Request) -> Result<String, Error> {
    let (server, name) = (server(request).await?, &request.database);
    for login in [&request.owner, &request.user] {
        has_role(&server, request, &login.name).await?;
    }
    let owner = text(
        &server,
        "SELECT pg_get_userbyid(datdba)::text FROM pg_database WHERE datname = $1",
        name,
    )
    .await?;
    let database = quoted(name);
    match &owner {
        Some(owner) if *owner == request.admin.name => {}
        Some(owner) => {
            return Err(Error::Rejected(format!(
                "the database {name} belongs to {owner}, not to the admin: choose another name"
            )));
        }
        None => {
            server.batch_execute(&format!("CREATE DATABASE {database}")).await?;
            let own = literal(OWN_DATABASE);
            server.batch_execute(&format!("COMMENT ON DATABASE {database} IS {own}; REVOKE ALL ON DATABASE {database} FROM PUBLIC")).await?;
        }
    }
    match create_schema(request).await {
        Err(Error::Rejected(why)) if owner.is_none() => {
            Err(Error::Rejected(match drop_database(&server, request).await {
                Ok(_) => why,
                Err(error) => format!("{why}; the new, empty database stays: {error}"),
            }))
        }
        created => {
            created.map(|()| format!("schema {} of database {name} is ready", request.schema))
        }
    }
}

async fn create_schema(request: &Request) -> Result<(), Error> {
    let gone = || Error::Unreachable("the database was dropped concurrently".to_owned());
    let mut client = connect(request, &request.database).await?.ok_or_else(gone)?;
    let transaction = begin(&mut client).await?;
    let [database, schema, owner, user] =
        [&request.database, &request.schema, &request.owner.name, &request.user.name]
            .map(|name| quoted(name));
    match schema_owner(&transaction, &request.schema).await? {
        Some(other) if other != request.owner.name => {
            return Err(Error::Rejected(format!(
                "the schema {} belongs to {other}: choose another name",
                request.schema
            )));
        }
        _ => {}
    }
    for login in [&request.owner, &request.user] {
        let role = quoted(&login.name);
        if !has_role(&transaction, request, &login.name).await? {
            transaction
                .batch_execute(&format!(
                    "CREATE ROLE {role} LOGIN; COMMENT ON ROLE {role} IS {}",
                    literal(&request.mark)
                ))
                .await?;
        }
        // The server may log statements, so it gets a verifier and never the password.
        let verifier = literal(&scram_sha_256(login.password.as_bytes()));
        let statements = format!(
            "ALTER ROLE {role} PASSWORD {verifier};
             ALTER ROLE {role} IN DATABASE {database} SET search_path = {schema}, public;
             GRANT CONNECT, TEMPORARY ON DATABASE {database} TO {role}"
        );
        transaction.batch_execute(&statements).await?;
    }
    join(&transaction, &request.owner.name).await?;
    // `pg_restore --clean` drops the schema and creates it again. Trusted extensions need the same right.
    let statements = format!(
        "GRANT CREATE ON DATABASE {database} TO {owner};
         CREATE SCHEMA IF NOT EXISTS {schema} AUTHORIZATION {owner};
         GRANT USAGE ON SCHEMA {schema} TO {user};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {user};
         GRANT USAGE, SELECT ON ALL SEQUENCES IN SCHEMA {schema} TO {user};
         ALTER DEFAULT PRIVILEGES FOR ROLE {owner} IN SCHEMA {schema} GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO {user};
         ALTER DEFAULT PRIVILEGES FOR ROLE {owner} IN SCHEMA {schema} GRANT USAGE, SELECT ON SEQUENCES TO {user}"
    );
    transaction.batch_execute(&statements).await?;
    if schema_owner(&transaction, "public").await?.is_some() {
        transaction.batch_execute(&format!("GRANT USAGE ON SCHEMA public TO {owner}")).await?;
    }
    if !request.extensions.is_empty() {
        // Outside the schema, so that a restore of that does not take them along.
        transaction.batch_execute("SET LOCAL search_path = public").await?;
    }
    for extension in request.extensions.iter().map(|name| quoted(name)) {
        transaction
            .batch_execute(&format!("CREATE EXTENSION IF NOT EXISTS {extension} CASCADE"))
            .await?;
    }
    Ok(transaction.commit().await?)
}

/// Drops what has the request's mark. Everything else was never its own.
pub(super) async fn drop_all(request: &Request) -> Result<String, Error> {
    let first = server(request).await?;
    let mut client = match connect(request, &request.database).await? {
        Some(client) => client,
        None => server(request).await?,
    };
    let transaction = begin(&mut client).await?;
    let mut dropped = Vec::new();
    for role in [&request.owner.name, &request.user.name] {
        if mark_of(&transaction, role).await?.as_ref() != Some(&request.mark) {
            continue;
        }
        join(&transaction, role).await?;
        if schema_owner(&transaction, &request.schema).await?.as_ref() == Some(role) {
            drop_schema(&transaction, &request.schema).await?;
            dropped.push(format!("schema {}", request.schema));
        }
        dropped.push(format!("role {role}"));
        let role = quoted(role);
        transaction
            .batch_execute(&format!(
                "REASSIGN OWNED BY {role} TO CURRENT_USER; DROP OWNED BY {role}; DROP ROLE {role}"
            ))
            .await?;
    }
    transaction.commit().await?;
    drop(client);
    if drop_database(&first, request).await? {
        dropped.push(format!("database {}", request.database));
    }
    Ok(if dropped.is_empty() {
        "nothing to drop".to_owned()
    } else {
        format!("dropped {}", dropped.join(", "))
    })
}

/// Drops a schema with its contents. Fails if that has changed another schema, so that the transaction is not committed.
async fn drop_schema(transaction: &Transaction<'_>, schema: &str) -> Result<(), Error> {
    let outside = || async {
        let rows = transaction.query(OUTSIDE, &[&schema]).await?;
        rows.iter().map(|row| row.try_get(0)).collect::<Result<BTreeSet<Option<String>>, _>>()
    };
    let before = outside().await?;
    transaction.batch_execute(&format!("DROP SCHEMA {} CASCADE", quoted(schema))).await?;
    let after = outside().await?;
    let lost: Vec<&str> = before.difference(&after).flatten().map(String::as_str).take(5).collect();
    if lost.is_empty() {
        Ok(())
    } else {
        Err(Error::Rejected(format!(
            "nothing was dropped, because other schemas depend on {schema}: {}; remove that, then use `muster retry database`",
            lost.join(", ")
        )))
    }
}

/// Drops the database if muster created it, it is empty, and nobody is connected to it.
async fn drop_database(server: &Client, request: &Request) -> Result<bool, Error> {
    let query = "SELECT coalesce(shobj_description(oid, 'pg_database'), '') FROM pg_database WHERE datname = $1";
    if text(server, query, &request.database).await?.as_deref() != Some(OWN_DATABASE) {
        return Ok(false);
    }
    let Some(client) = connect(request, &request.database).await? else { return Ok(false) };
    if !client.query_one(IS_EMPTY, &[]).await?.try_get::<_, bool>(0)? {
        return Ok(false);
    }
    drop(client);
    match server.batch_execute(&format!("DROP DATABASE {}", quoted(&request.database))).await {
        Err(error) if error.code() == Some(&SqlState::OBJECT_IN_USE) => Ok(false),
        dropped => Ok(dropped.map(|()| true)?),
    }
}
