//! `guard --database`: the task that sets up or drops a database. It reads its request from the environment.
//!
//! A comment on each role says which resource and cluster made it, so that nothing of another owner is taken over.

mod connect;
pub(crate) mod readiness;
mod statements;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use guard::{GUARD, spec::ModuleSpec};
use model::{EXIT_UNREACHABLE, limits::SQL_NAME_MAX_BYTES};
use tokio_postgres::error::SqlState;

/// Argument of the process.
const DATABASE: &str = "--database";

/// The module that runs this process as a job.
pub(crate) fn module() -> ModuleSpec {
    ModuleSpec {
        name: "database".to_owned(),
        path: "/proc/self/exe".into(),
        args: vec![GUARD.to_owned(), DATABASE.to_owned()],
        ..ModuleSpec::default()
    }
}

/// Runs `guard --database`, or any process of [`guard::dispatch`]. Returns `None` for other arguments.
///
/// Call this first in `main`, before any thread or runtime starts.
pub fn dispatch(arguments: impl IntoIterator<Item = OsString>) -> Option<ExitCode> {
    let arguments: Vec<_> = arguments.into_iter().collect();
    if arguments == [GUARD, DATABASE] { Some(main()) } else { guard::dispatch(arguments) }
}

/// A role with its password.
struct Login {
    name: String,
    password: String,
}

struct Request {
    drops: bool,
    /// The comment on its roles.
    mark: String,
    host: String,
    port: u16,
    tls: String,
    ca: String,
    database: String,
    schema: String,
    admin: Login,
    owner: Login,
    user: Login,
    extensions: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    /// Only a change by an operator helps.
    #[error("{0}")]
    Rejected(String),
    #[error("{0}")]
    Unreachable(String),
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        const RETRYABLE: [SqlState; 10] = [
            SqlState::CANNOT_CONNECT_NOW,
            SqlState::TOO_MANY_CONNECTIONS,
            SqlState::ADMIN_SHUTDOWN,
            SqlState::CRASH_SHUTDOWN,
            SqlState::LOCK_NOT_AVAILABLE,
            SqlState::T_R_DEADLOCK_DETECTED,
            SqlState::OBJECT_IN_USE,
            SqlState::READ_ONLY_SQL_TRANSACTION,
            // Another setup created the same object first.
            SqlState::UNIQUE_VIOLATION,
            SqlState::DUPLICATE_DATABASE,
        ];
        let cause =
            std::error::Error::source(&error).and_then(|source| source.downcast_ref::<io::Error>());
        // A failed TLS handshake is invalid data.
        let is_network = cause.is_some_and(|cause| cause.kind() != io::ErrorKind::InvalidData);
        match error.as_db_error() {
            Some(said) if RETRYABLE.contains(said.code()) => {
                Self::Unreachable(said.message().to_owned())
            }
            Some(said) => Self::Rejected(said.message().to_owned()),
            None if is_network || error.is_closed() => {
                Self::Unreachable(storage::with_causes(&error))
            }
            None => Self::Rejected(storage::with_causes(&error)),
        }
    }
}

impl Request {
    fn from_env() -> Result<Self, Error> {
        let text = |word: &str| {
            std::env::var(format!("DATABASE_{word}"))
                .map_err(|_| Error::Rejected(format!("DATABASE_{word} is not set")))
        };
        let name = |word: &str| match text(word)? {
            name if (1..=SQL_NAME_MAX_BYTES).contains(&name.len()) => Ok(name),
            name => Err(Error::Rejected(format!(
                "the name {name:?} must be 1 to {SQL_NAME_MAX_BYTES} bytes long"
            ))),
        };
        let login = |role: &str, password: &str| match (name(role)?, text(password)?) {
            (name, password) if password.is_empty() => {
                Err(Error::Rejected(format!("the password of {name} is empty")))
            }
            (name, password) => Ok(Login { name, password }),
        };
        Ok(Self {
            drops: text("ACTION")? == "drop",
            mark: text("MARK")?,
            host: text("HOST")?,
            port: text("PORT")?.parse().unwrap_or_default(),
            tls: text("TLS")?,
            ca: text("CA")?,
            database: name("NAME")?,
            schema: name("SCHEMA")?,
            admin: login("ADMIN", "ADMIN_PASSWORD").map(|admin| Login {
                password: outbound::credential(admin.password.as_bytes())
                    .unwrap_or_default()
                    .to_owned(),
                ..admin
            })?,
            owner: login("OWNER", "OWNER_PASSWORD")?,
            user: login("USER", "PASSWORD")?,
            extensions: text("EXTENSIONS")
                .unwrap_or_default()
                .split_terminator(',')
                .map(str::to_owned)
                .collect(),
        })
    }
}

fn carry_out() -> Result<String, Error> {
    let request = Request::from_env()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Error::Unreachable(error.to_string()))?;
    let done = if request.drops {
        runtime.block_on(statements::drop_all(&request))
    } else {
        runtime.block_on(statements::create(&request))
    };
    done.map_err(|error| match error {
        Error::Unreachable(why) => {
            Error::Unreachable(format!("{}:{} is not available: {why}", request.host, request.port))
        }
        rejected => rejected,
    })
}

/// Runs the process.
fn main() -> ExitCode {
    let (line, code) = match carry_out() {
        Ok(line) => (line, 0),
        Err(Error::Rejected(line)) => (line, 1),
        Err(Error::Unreachable(line)) => (line, EXIT_UNREACHABLE as u8),
    };
    // The exit code says enough without it.
    drop(writeln!(io::stdout(), "{line}"));
    ExitCode::from(code)
}
