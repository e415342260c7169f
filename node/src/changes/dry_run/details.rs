//! The details that a trial adds to the answer of the log.

use api::v1;

/// The parts of an answer that the log does not have.
#[derive(Debug, Default)]
pub(in crate::changes) struct DryRunDetails {
    /// The changed fields of each resource.
    pub(in crate::changes) fields: Vec<Vec<v1::FieldChange>>,
    pub(in crate::changes) warnings: Vec<v1::Warning>,
    pub(in crate::changes) forecast: Option<v1::Forecast>,
    pub(in crate::changes) required: Vec<v1::RequiredDeployment>,
    pub(in crate::changes) reports: Vec<v1::DeployReport>,
    pub(super) affected: Option<v1::AffectedDeployments>,
    pub(super) canary: Option<v1::ClusterNames>,
}

impl DryRunDetails {
    pub(in crate::changes) fn add_to(self, response: &mut v1::ApplyResponse) {
        for (outcome, fields) in response.outcomes.iter_mut().zip(self.fields) {
            outcome.changes = fields;
        }
        (response.warnings, response.forecast) = (self.warnings, self.forecast);
        (response.required, response.reports) = (self.required, self.reports);
        (response.affected, response.canary) = (self.affected, self.canary);
    }
}
