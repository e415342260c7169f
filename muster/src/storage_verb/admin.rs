//! `muster storage admin`: creates an identity for admins who have no valid certificate left.

use crate::{environment::variables, serve_verb::reuse_addresses};
use anyhow::{Context, Result};
use cli::{Failure, GlobalFlags, Output, exit};
use node::{Config, NodeIdentityError};
use serde_json::json;
use std::{
    io::Write,
    path::{Path, PathBuf},
};

/// Flags of `muster storage admin`.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Data folder of a control node: the `--data` of `muster serve`
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// Folder for the new identity [default: DIR/admin]
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Name of the operator
    #[arg(long, value_name = "NAME", default_value = node::FIRST_OPERATOR)]
    name: identity::Name,
}

/// Creates a new identity and prints its folder.
pub(super) fn run(arguments: &Arguments, global: &GlobalFlags) -> Result<()> {
    let (name, folder) = (arguments.name.to_string(), make(arguments)?.display().to_string());
    let document = json!({ "operator": name, "identity": folder });
    let text = match global.output() {
        Output::Json => serde_json::to_string_pretty(&document)?,
        Output::Yaml => serde_saphyr::to_string(&document)?,
        Output::Name => folder,
        Output::Table | Output::Wide | Output::Markdown | Output::CloudInit => format!(
            "created a new identity of operator {name} in {folder}\n\
             next: `muster --identity {folder} control status`"
        ),
    };
    writeln!(std::io::stdout().lock(), "{}", text.trim_end()).context("write to standard output")
}

/// Creates the identity, and returns its folder.
fn make(arguments: &Arguments) -> Result<PathBuf> {
    let place = ("node.data".to_owned(), arguments.data.display().to_string());
    let mut config =
        Config::load(crate::packaged::node_settings(&arguments.data), variables(), [place])?;
    reuse_addresses(&mut config);
    let folder = arguments.out.clone().unwrap_or_else(|| arguments.data.join("admin"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match runtime.block_on(node::make_operator(&config, &arguments.name, &folder)) {
        Ok(()) => Ok(folder),
        Err(NodeIdentityError::Missing { path }) => Err(no_node(&path).into()),
        Err(error) => Err(error.into()),
    }
}

/// A locked-out admin must not be told to create a second cluster.
fn no_node(path: &Path) -> Failure {
    let message = format!(
        "{} is not the data folder of a control node: it has no copy of the control plane's authority",
        path.display()
    );
    let remedy = "name the folder of `muster serve --data`";
    Failure::of(exit::ERROR, "DATA_FOLDER", message, remedy).at("data")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_without_a_node_is_rejected_without_suggesting_bootstrap() {
        let place = tempfile::tempdir().unwrap();
        let (data, out) = (place.path().join("nope"), place.path().join("out"));
        let name = identity::Name::new(node::FIRST_OPERATOR).unwrap();
        let arguments = Arguments { data: data.clone(), out: Some(out.clone()), name };
        let error = make(&arguments).unwrap_err();
        let shown = error.downcast_ref::<Failure>().unwrap().to_json();
        assert_eq!(shown["error"]["reason"], "DATA_FOLDER");
        assert!(!shown.to_string().contains("bootstrap"), "{shown}");
        assert!(!data.exists() && !out.exists());
    }
}
