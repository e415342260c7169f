//! Files that SOPS has encrypted, and the places to which their values may go.
//!
//! Each text notes whether a decrypted value was filled into it. A source reads a project with stand-ins first, so a value
//! in the wrong place is an error before anything is decrypted, and also in a plan.

use super::{
    ProjectFiles,
    paths::normalise,
    report::Report,
    tree::{Content, Tree},
    variables::Filler,
};
use crate::sops::{EncryptedFile, ONLY_SOURCES_DECRYPT};

/// The file that `path` names and that has cipher text, with its plain text. `None` after an error.
pub(super) fn decrypt(
    files: &dyn ProjectFiles,
    path: &Tree,
    bytes: &[u8],
    report: &Report,
) -> Option<(EncryptedFile, Vec<u8>)> {
    let name = normalise(path.text());
    let (problem, remedy) = match EncryptedFile::parse(&name, bytes) {
        Ok(file) if file.is_plain() => (
            "has passed through SOPS, but none of its values is encrypted",
            "replace the values that Git has seen, and encrypt it with a rule of .sops.yaml whose `encrypted_regex` selects them",
        ),
        Ok(file) => match files.decrypt(&name, &file) {
            Some(plain) => return Some((file, plain)),
            None => {
                ("is encrypted by SOPS, and only a Git source decrypts it", ONLY_SOURCES_DECRYPT)
            }
        },
        Err(flaw) => flaw,
    };
    report.fail(path, format!("the file {} {problem}", path.shown()), remedy);
    None
}

impl Filler<'_> {
    /// Rejects the decrypted values in the keys of a Compose file other than its services.
    pub(super) fn check_decrypted(self, document: &mut Tree) {
        self.check_decrypted_keys(document, &["services", "secrets"]);
        document.each("secrets.*", &mut |secret| self.check_decrypted_keys(secret, &["content"]));
    }

    pub(super) fn check_decrypted_service(self, service: &mut Tree) {
        self.check_decrypted_keys(service, &["environment"]);
        service.each("environment", &mut |variables| {
            let Content::List(items) = &mut variables.content else { return };
            // The name of a variable is no secret.
            items.retain_mut(|item| {
                let before = item.decrypted_at.and_then(|at| item.text().get(..at));
                before.is_some_and(|before| before.contains('=')) || !self.reject_decrypted(item)
            });
        });
    }

    fn check_decrypted_keys(self, tree: &mut Tree, allowed: &[&str]) {
        let Some(entries) = tree.map_mut() else { return };
        entries.retain(|key, value| {
            key.starts_with("x-") && key != super::schema::EXTENSION
                || allowed.contains(&key.as_str())
                || !self.reject_decrypted(value)
        });
    }

    /// Rejects each decrypted value, and removes it, so that no further error follows. Returns whether the tree is one.
    pub(super) fn reject_decrypted(self, tree: &mut Tree) -> bool {
        match &mut tree.content {
            Content::Map(entries) => entries.retain(|_, value| !self.reject_decrypted(value)),
            Content::List(items) => items.retain_mut(|item| !self.reject_decrypted(item)),
            _ => {}
        }
        if tree.decrypted_at.is_some() {
            self.report.fail(
                tree,
                "a value that SOPS has encrypted works only in the values of `environment` and in `secrets`",
                "if it is no secret, set it in `variables` of spec.compose, or exempt it with `unencrypted_regex` of SOPS; \
                 in a command or health check that a shell runs, write $$NAME for a variable of `environment`",
            );
        }
        tree.decrypted_at.is_some()
    }
}
