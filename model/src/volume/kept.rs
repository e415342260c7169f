//! The names under which a restore keeps the data that it replaces: `replaced-REVISION-NAME`.

use crate::{Name, Revision, VolumeId};

impl VolumeId {
    /// Whether it has such a name.
    pub fn is_replaced(&self) -> bool {
        self.replaced_at().is_some()
    }

    /// The revision of the restore that has set this data aside.
    pub fn replaced_at(&self) -> Option<Revision> {
        let Self::Named(name) = self else { return None };
        let (revision, _) = name.as_str().strip_prefix("replaced-")?.split_once('-')?;
        revision.parse().ok().map(Revision)
    }

    /// The name for its data after the restore of a revision. Numbers above 1 give other names.
    pub fn kept_name(&self, revision: Revision, number: usize) -> String {
        let id = self.host_folder().map_or_else(|| self.to_string(), str::to_owned);
        let id = id.to_ascii_lowercase();
        let words = id.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let words = self.host_folder().map(|_| "host").into_iter().chain(words);
        let mut name = format!("replaced-{revision}-{}", Vec::from_iter(words).join("-"));
        let end = if number > 1 { format!("-{number}") } else { String::new() };
        name.truncate(Name::BYTES_MAX - end.len());
        name.trim_end_matches('-').to_owned() + &end
    }
}
