//! `muster version`.

use std::process::ExitCode;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const COMMIT: &str = env!("BUILD_COMMIT");
/// Follows the name of the program. Scripts take the first word as the version.
pub(crate) const TEXT: &str = if model::PlantedBug::ARE_BUILT {
    concat!(
        env!("CARGO_PKG_VERSION"),
        " (commit ",
        env!("BUILD_COMMIT"),
        ") with dormant test faults"
    )
} else {
    concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("BUILD_COMMIT"), ")")
};

pub(crate) fn run(global: &cli::GlobalFlags) -> ExitCode {
    let printed = if global.output.is_structured() {
        cli::print(&serde_json::json!({ "version": VERSION, "commit": COMMIT }), global)
    } else {
        cli::print_text(&format!("muster {TEXT}\n"), global)
    };
    printed.map_or_else(|failure| failure.show(global.output), |()| ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    #[test]
    fn middle_number_of_the_version_is_the_feature_level() {
        assert_eq!(env!("CARGO_PKG_VERSION_MINOR"), model::FEATURE_LEVEL_MAX.to_string());
    }
}
