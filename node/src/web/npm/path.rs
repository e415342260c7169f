//! The paths of the npm registry.

use model::Name;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Target {
    Ping,
    WhoAmI,
    Login,
    Logout,
    Search,
    Package(String, Part),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Part {
    Whole,
    /// A version or a dist-tag.
    Version(String),
    /// The tarball of a version.
    Tarball(String),
    Tags,
    Tag(String),
    /// The package as a client has read it.
    Revision(String),
    RemovedTarball,
}

/// `None` for an unknown path. Clients write the slash of a scoped name with or without an escape.
pub(super) fn read(path: &str) -> Option<(Name, Target)> {
    let path =
        percent_encoding::percent_decode_str(path.strip_prefix("/npm/")?).decode_utf8().ok()?;
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let (tenant, rest) = parts.split_first()?;
    let target = match rest {
        [] | ["-", "ping"] => Target::Ping,
        ["-", "whoami"] => Target::WhoAmI,
        ["-", "user", "token", _] => Target::Logout,
        ["-", "user", user, ..] if user.starts_with("org.couchdb.user:") => Target::Login,
        ["-", "v1", "search"] => Target::Search,
        ["-", "package", rest @ ..] => match package(rest)? {
            (name, ["dist-tags"]) => Target::Package(name, Part::Tags),
            (name, ["dist-tags", tag]) => Target::Package(name, Part::Tag((*tag).to_owned())),
            _ => return None,
        },
        _ => {
            let (name, rest) = package(rest)?;
            let part = match rest {
                [] => Part::Whole,
                ["-rev", revision] => Part::Revision((*revision).to_owned()),
                ["-", .., "-rev", _] => Part::RemovedTarball,
                ["-", .., file] => {
                    let version = file.strip_prefix(name.rsplit('/').next()?)?.strip_prefix('-')?;
                    Part::Tarball(version.strip_suffix(".tgz")?.to_owned())
                }
                [version] => Part::Version((*version).to_owned()),
                _ => return None,
            };
            Target::Package(name, part)
        }
    };
    Some((Name::new(tenant).ok()?, target))
}

/// The name of a package at the start of a path, and the rest.
fn package<'a>(parts: &'a [&'a str]) -> Option<(String, &'a [&'a str])> {
    let (name, rest) = parts.split_at_checked(1 + usize::from(parts.first()?.starts_with('@')))?;
    Some((name.join("/"), rest)).filter(|(name, _)| artifact::npm::is_name(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scoped_names_are_read_in_each_spelling() {
        let tarball = Target::Package("@a/b".into(), Part::Tarball("1.0.0-rc.1".into()));
        for path in ["@a/b/-/b", "@a%2fb/-/b", "%40a%2Fb/-/@a/b"] {
            assert_eq!(
                read(&format!("/npm/acme/{path}-1.0.0-rc.1.tgz")).unwrap().1,
                tarball,
                "{path}"
            );
        }
        for path in [
            "../b",
            "@a",
            "@a/..",
            "b/-/c-1.0.0.tgz",
            "-/v1/login",
            "-/npm/v1/security/audits/quick",
            "%ff",
        ] {
            assert_eq!(read(&format!("/npm/acme/{path}")), None, "{path}");
        }
    }
}
