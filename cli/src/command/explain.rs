//! `muster explain` and `muster schema`: the fields of manifests, as this program knows them.

use crate::{
    client::load_schema, failure::Failure, global::Output, render::Printer,
    resource_kind::ResourceKind,
};
use manifest::describe::{self, Explanation};
use serde_json::json;

/// Longest line of a description, unless the terminal is narrower.
const WIDTH: usize = 100;

/// Arguments of `muster explain`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster explain\n  \
    muster explain deployment.spec.strategy\n  \
    muster explain package.spec.applications.ports")]
pub struct Arguments {
    /// A kind, or the path of one of its fields; without it, the kinds are listed
    #[arg(value_name = "KIND[.FIELD]...")]
    path: Option<String>,
}

pub(super) fn explain(arguments: &Arguments, printer: Printer) -> Result<(), Failure> {
    let path = arguments.path.as_deref().unwrap_or_default();
    // The short names of `muster get` work too.
    let (first, fields) = path.split_once('.').unwrap_or((path, ""));
    let kind = first.parse().ok().and_then(ResourceKind::manifest_kind);
    let path = kind.map_or(path.to_owned(), |kind| format!("{}.{fields}", kind.name()));
    let schema = load_schema()?;
    // People often leave out `spec`.
    let below_spec =
        |error| describe::explain(&schema, &path.replacen('.', ".spec.", 1)).map_err(|_| error);
    let explanation = describe::explain(&schema, &path)
        .or_else(below_spec)
        .map_err(|rejection| Failure::usage(rejection.message, &rejection.remedy))?;
    if printer.is_structured() {
        return printer.document(&json!(explanation));
    }
    let mut text = String::new();
    if !explanation.name.is_empty() {
        text = entry(&explanation, 0);
    }
    if !explanation.fields.is_empty() {
        text += if text.is_empty() { "KINDS:\n" } else { "\nFIELDS:\n" };
        let fields: Vec<_> = explanation.fields.iter().map(|field| entry(field, 2)).collect();
        text += &fields.join("\n");
    }
    printer.text(&text)
}

/// Prints JSON unless the flags ask for YAML, because editors expect it.
pub(super) fn schema(printer: Printer) -> Result<(), Failure> {
    let output = if printer.output == Output::Yaml { Output::Yaml } else { Output::Json };
    Printer { output, ..printer }.document(&describe::json_schema(&load_schema()?))
}

/// A line with name and type, and the description below it.
fn entry(field: &Explanation, indent: usize) -> String {
    let required = if field.required { ", required" } else { "" };
    let of = field.r#type.replace('`', "");
    let mut text = format!("{:indent$}{}  <{of}{required}>\n", "", field.name);
    let columns = rustix::termios::tcgetwinsize(std::io::stdout()).map(|size| size.ws_col.into());
    let width =
        columns.ok().filter(|columns| *columns > 0).map_or(WIDTH, |columns| WIDTH.min(columns));
    for paragraph in field.description.lines() {
        let mut line = String::new();
        for word in paragraph.split(' ').filter(|word| !word.is_empty()) {
            if !line.is_empty() && line.len() + 1 + word.len() > width {
                text += &(std::mem::take(&mut line) + "\n");
            }
            line += &" ".repeat(if line.is_empty() { indent + 4 } else { 1 });
            line += word;
        }
        text += &(line + "\n");
    }
    text
}
