//! The placeholders of configurations, and the stamps that follow from their values.

use super::{ConfigContent, ConfigVersion};
use crate::{
    Host, Name, Revision, State,
    placeholder::{LabelSources, Placeholder},
    retry::stable_hash,
};
use std::collections::BTreeSet;

/// A part of a text whose labels are filled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigPart {
    /// Final text.
    Text(String),
    /// The place of a secret's value.
    Secret {
        /// Name of the secret.
        name: Name,
        /// Key of the value.
        key: String,
    },
}

/// A part of a text as it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Piece<'a> {
    Text(&'a str),
    HostName,
    Label(Placeholder<'a>),
    /// The name and the key, which may be invalid before the check.
    Secret(&'a str, &'a str),
}

impl<'a> Piece<'a> {
    /// The placeholder that begins the text after a `${`, and the rest of that text.
    fn placeholder(text: &'a str) -> Option<(Self, &'a str)> {
        // The search ends at the next `$`, so that the work is linear.
        let (name, rest) = text.split_at(text.find(['}', '$', '\n'])?);
        let piece = match name.strip_prefix("secret.") {
            Some(value) => {
                let (secret, key) = value.split_once('.').unwrap_or((value, ""));
                Self::Secret(secret, key)
            }
            None if name == "host.name" => Self::HostName,
            None => Self::Label(Placeholder::parse(name)?),
        };
        Some((piece, rest.strip_prefix('}')?))
    }

    /// Splits a text. Files often are scripts, so any other `${..}` or `$${..}` stays as it is.
    pub(super) fn all_in(text: &'a str) -> Vec<Self> {
        let (mut all, mut rest) = (Vec::new(), text);
        while let Some((before, behind)) = rest.split_once("${") {
            let (parts, after) = match (Self::placeholder(behind), before.strip_suffix('$')) {
                (Some(_), Some(escaped)) => ([Self::Text(escaped), Self::Text("${")], behind),
                (Some((piece, after)), None) => ([Self::Text(before), piece], after),
                (None, _) => ([Self::Text(before), Self::Text("${")], behind),
            };
            all.extend(parts);
            rest = after;
        }
        all.push(Self::Text(rest));
        all
    }
}

impl ConfigContent {
    /// The texts that may have placeholders.
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        self.settings.values().chain(self.files.values().map(|file| &file.text)).map(String::as_str)
    }

    /// Its placeholders.
    pub(super) fn placeholders(&self) -> BTreeSet<Piece<'_>> {
        let all = self.texts().flat_map(Piece::all_in);
        all.filter(|piece| !matches!(piece, Piece::Text(_))).collect()
    }

    /// The secrets that it names, with their keys.
    pub fn secrets(&self) -> BTreeSet<(Name, String)> {
        let named = self.placeholders().into_iter().filter_map(|piece| match piece {
            Piece::Secret(name, key) => Some((Name::new(name).ok()?, key.to_owned())),
            _ => None,
        });
        named.collect()
    }
}

/// The value of a label. Operators set labels, so a value must not be able to leave its place in a file of root.
pub(super) fn label_value<'a>(
    sources: LabelSources<'a>,
    label: Placeholder<'a>,
) -> Result<&'a str, String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._:/@,+-".contains(letter);
    match sources.value(label) {
        Some((value, _)) if label.default == Some(value) || value.chars().all(is_plain) => {
            Ok(value)
        }
        Some(_) => Err(format!("the value of {} has other signs than ._:/@,+-", label.label)),
        None => Err(format!("the label {} is missing", label.label)),
    }
}

/// Makes the stamps of one version. The values of secrets stay out, because viewers read stamps.
pub(super) struct Stamper<'a> {
    pub(super) revision: Revision,
    pub(super) placeholders: BTreeSet<Piece<'a>>,
}

impl<'a> Stamper<'a> {
    pub(super) fn new(version: &'a ConfigVersion) -> Self {
        Self { revision: version.revision, placeholders: version.content.placeholders() }
    }

    pub(super) fn stamp(&self, sources: LabelSources<'_>, host: &Host) -> String {
        let values = self.placeholders.iter().filter_map(|piece| match *piece {
            Piece::HostName => Some(host.meta.name.as_str()),
            // No label has a line break.
            Piece::Label(label) => Some(sources.value(label).map_or("\n", |(value, _)| value)),
            Piece::Text(_) | Piece::Secret(..) => None,
        });
        format!("{}-{:x}", self.revision.0, stable_hash(values))
    }
}

/// The revision of the version from which a stamp was made.
pub(super) fn revision_of(stamp: &str) -> Option<u64> {
    stamp.split_once('-')?.0.parse().ok()
}

impl ConfigVersion {
    /// Whether a stamp is of this version, with whatever values.
    pub(super) fn has_stamp(&self, stamp: &str) -> bool {
        revision_of(stamp) == Some(self.revision.0)
    }
}

impl State {
    pub(super) fn label_sources<'a>(&'a self, tenant: &Name, host: &'a Host) -> LabelSources<'a> {
        let cluster = self.cluster_of(tenant, &host.meta.name);
        let cluster = cluster.and_then(|name| self.cluster(tenant, name));
        LabelSources { cluster, host: Some(host), kept: None }
    }

    /// Fills a text of a configuration for a host, apart from its secrets. Values are not searched for placeholders.
    ///
    /// # Errors
    /// A text that names the missing or unsafe label.
    pub fn config_parts(
        &self,
        tenant: &Name,
        host: &Host,
        text: &str,
    ) -> Result<Vec<ConfigPart>, String> {
        let (sources, mut parts) = (self.label_sources(tenant, host), Vec::new());
        for piece in Piece::all_in(text) {
            let text = match piece {
                Piece::Text(text) => text,
                Piece::HostName => host.meta.name.as_str(),
                Piece::Label(label) => label_value(sources, label)?,
                Piece::Secret(name, key) => {
                    let name = Name::new(name).map_err(|bad| bad.to_string())?;
                    parts.push(ConfigPart::Secret { name, key: key.to_owned() });
                    continue;
                }
            };
            match parts.last_mut() {
                Some(ConfigPart::Text(last)) => last.push_str(text),
                _ if text.is_empty() => {}
                _ => parts.push(ConfigPart::Text(text.to_owned())),
            }
        }
        Ok(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_placeholders_are_filled_or_escaped() {
        let marked = |text: &str| {
            String::from_iter(Piece::all_in(text).into_iter().map(|piece| match piece {
                Piece::Text(text) => text.to_owned(),
                Piece::HostName => "<host>".to_owned(),
                Piece::Label(label) => format!("<{}>", label.key),
                Piece::Secret(name, key) => format!("<{name} {key}>"),
            }))
        };
        for (text, filled) in [
            ("a${host.name}${secret.wifi.ca.crt}ü", "a<host><wifi ca.crt>ü"),
            ("${cluster.labels.ntp:-pool} ${X:-${host.labels.a}}", "<ntp> ${X:-<a>}"),
            ("$${host.name} $${HOME} ${HOME} $$", "${host.name} $${HOME} ${HOME} $$"),
            ("${host.name ${", "${host.name ${"),
        ] {
            assert_eq!(marked(text), filled);
        }
    }
}
