//! The name of an image as people write it: `nginx`, `shop/web:1.0`, `registry.example.com/web@sha256:..`.

use std::fmt;

/// The tag that a name without one means.
const TAG_DEFAULT: &str = "latest";
/// The registry that a name without one means to a container runtime.
const REGISTRY_DEFAULT: &str = "docker.io";

/// A registry's image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// `host[:port]` of the registry, if the name states one.
    pub registry: Option<String>,
    /// The repository.
    pub repository: String,
    /// The tag; empty with a digest alone.
    pub tag: String,
    /// The digest of the manifest, if the name states one.
    pub digest: Option<String>,
}

/// A text that names no image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an image is written [REGISTRY/]REPOSITORY[:TAG][@DIGEST]")]
pub struct ReferenceError;

impl Reference {
    /// Reads a name. As with Docker, the first part is a registry if it has a dot or a port, or is `localhost`.
    ///
    /// # Errors
    /// When the text has another form.
    pub fn read(text: &str) -> Result<Self, ReferenceError> {
        // As Helm writes it.
        let text = text.strip_prefix("oci://").unwrap_or(text);
        let (name, digest) = match text.split_once('@') {
            Some((name, digest)) => (name, Some(digest.to_owned())),
            None => (text, None),
        };
        let (registry, path) = match name.split_once('/') {
            Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => {
                (Some(first.to_owned()), rest)
            }
            _ => (None, name),
        };
        let (repository, tag) = match path.split_once(':') {
            Some((repository, tag)) => (repository, tag),
            None if digest.is_some() => (path, ""),
            None => (path, TAG_DEFAULT),
        };
        let is_part = |part: &str| {
            let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-".contains(c);
            !part.is_empty() && part.chars().all(inner)
        };
        let is_tag = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let is_host = |registry: &String| {
            let (host, port) = registry.rsplit_once(':').unwrap_or((registry, "0"));
            let inner = |c: char| c.is_ascii_alphanumeric() || ".-[]:".contains(c);
            host.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[')
                && host.chars().all(inner)
                && port.parse::<u16>().is_ok()
        };
        let fits = registry.as_ref().is_none_or(is_host)
            && repository.split('/').all(is_part)
            && tag.chars().all(is_tag);
        let tagged = !tag.is_empty() || digest.is_some();
        if !fits || !tagged || digest.as_ref().is_some_and(|digest| !digest.contains(':')) {
            return Err(ReferenceError);
        }
        let (repository, tag) = (repository.to_owned(), tag.to_owned());
        Ok(Self { registry, repository, tag, digest })
    }

    /// Its registry and repository as containerd names them.
    pub fn place(&self) -> (&str, String) {
        let is_default =
            |host: &&str| host.strip_prefix("index.").unwrap_or(host) == REGISTRY_DEFAULT;
        match self.registry.as_deref().filter(|host| !is_default(host)) {
            Some(registry) => (registry, self.repository.clone()),
            None if self.repository.contains('/') => (REGISTRY_DEFAULT, self.repository.clone()),
            None => (REGISTRY_DEFAULT, format!("library/{}", self.repository)),
        }
    }

    /// The last part of the repository: the usual name of the application.
    pub fn short_name(&self) -> &str {
        self.repository.rsplit('/').next().unwrap_or_default()
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(registry) = &self.registry {
            write!(f, "{registry}/")?;
        }
        f.write_str(&self.repository)?;
        if !self.tag.is_empty() {
            write!(f, ":{}", self.tag)?;
        }
        match &self.digest {
            Some(digest) => write!(f, "@{digest}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_docker_reads_them() {
        let read = |text: &str| {
            let read = Reference::read(text).unwrap();
            (read.registry.clone(), read.repository.clone(), read.tag.clone(), read.to_string())
        };
        let full = |text: &str| read(text).3;
        assert_eq!(full("nginx"), "nginx:latest");
        assert_eq!(full("shop/web:1.0"), "shop/web:1.0");
        assert_eq!(read("shop/web").0, None);
        assert_eq!(read("localhost/web").0.unwrap(), "localhost");
        assert_eq!(read("127.0.0.1:7402/dev/web:1.0").0.unwrap(), "127.0.0.1:7402");
        assert_eq!(read("registry.example.com/a/b").1, "a/b");
        assert_eq!(full("web@sha256:0a"), "web@sha256:0a");
        assert_eq!(full("web:1@sha256:0a"), "web:1@sha256:0a");
        assert_eq!(Reference::read("a/b/web:1").unwrap().short_name(), "web");
        for bad in ["", ":1", "Web", "a//b", "a b", "web:", "web:a/b", "web@x", "./web", "/web"] {
            assert!(Reference::read(bad).is_err(), "{bad}");
        }
    }
}
