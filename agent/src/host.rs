//! The machine that the agent runs on: its hardware, addresses and data folders.

pub(crate) mod addresses;
pub(crate) mod cdi;
pub mod discover;
pub(crate) mod folder_id;
pub(crate) mod imported;
pub(crate) mod interpreters;
pub mod listeners;
pub mod local;
pub(crate) mod mounts;
pub mod naming;
pub mod restart;
pub(crate) mod route;
pub(crate) mod service;

use model::Component;

/// Adds a component at the front, because control accepts only so many.
pub(crate) fn add_component(facts: &mut model::Facts, kind: &str, name: &str, detail: &str) {
    let component = Component { kind: kind.to_owned(), name: cut(name), detail: cut(detail) };
    facts.components.insert(0, component);
    facts.components.truncate(model::limits::COMPONENTS_MAX);
}

/// Shortens a text to the length that control accepts.
pub(crate) fn cut(text: &str) -> String {
    let end = text.floor_char_boundary(model::limits::FACT_MAX_BYTES);
    text.get(..end).unwrap_or_default().to_owned()
}
