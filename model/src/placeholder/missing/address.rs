//! A label that gives no valid address counts as missing, so the job keeps the order that it has.

use super::{LabelCheck, MissingLabels, shown};
use crate::{
    catalog::lasting_address::{is_valid_value, placeholder},
    placeholder::LabelSources,
};

impl LabelCheck<'_> {
    pub(super) fn lacking_address(&self) -> Option<MissingLabels> {
        let label = placeholder(&self.workload.process.address)?;
        let sources = LabelSources { cluster: Some(self.cluster), host: None, kept: self.kept };
        let value = sources.value_at(self.workload.spec_revision, label)?;
        (!is_valid_value(value)).then(|| MissingLabels {
            cluster: self.cluster.meta.name.clone(),
            host: None,
            keys: vec![format!("{} with an IPv4 address", shown(label.key))],
            is_kept: false,
            secret: None,
        })
    }
}
