//! Merges a service over those that its `extends` names.

use super::{CHAIN_MAX, Loader, Scope};
use crate::import::compose::{
    canonical::canonical,
    merge, paths,
    schema::SERVICE,
    tree::{Content, Tree, word},
};
use api::v1::FileRole;

impl Loader<'_> {
    /// Merges a service over those that it extends. `own` are the services of its file.
    pub(super) fn extend(&self, scope: &Scope, service: &mut Tree, own: &Tree) {
        let (mut chain, mut file) = (Vec::new(), Tree::default());
        while let Some(extends) = service.take("extends").filter(Tree::is_set) {
            file = extends.get("file").or(&file).clone();
            let name = extends.get("service").text();
            let base = if file.is_on() {
                self.service_of(scope, &file, name)
            } else {
                own.find(name).cloned()
            };
            let Some(base) = base else {
                let message = format!("there is no service `{}` to extend", word(name));
                return self.report.fail(&extends, message, "correct `service` or `file`");
            };
            if chain.len() == CHAIN_MAX || !self.report.afford(&extends, base.size()) {
                let message =
                    format!("the service extends itself, or more than {CHAIN_MAX} others");
                return self.report.fail(&extends, message, "remove one `extends`");
            }
            chain.push(std::mem::replace(service, base));
        }
        while let Some(over) = chain.pop() {
            merge::settle(service);
            let tag = over.tag;
            let over = Tree { tag: Default::default(), ..over };
            *service = Tree { tag, ..merge::merge(std::mem::take(service), over, &SERVICE) };
        }
    }

    /// A service of another file. The rest of that file need not be valid.
    fn service_of(&self, scope: &Scope, file: &Tree, name: &str) -> Option<Tree> {
        let mut files = scope.extended.borrow_mut();
        let services = files.entry(file.text().to_owned()).or_insert_with(|| {
            let all = self
                .documents(file, FileRole::Extends)
                .into_iter()
                .filter_map(|mut document| document.take("services"));
            let entries =
                |mut services: Tree| services.map_mut().map(std::mem::take).unwrap_or_default();
            file.with(Content::Map(all.flat_map(entries).collect()))
        });
        let mut service = services.find(name)?.clone();
        let lookup = |name: &str| self.variable(scope, name);
        self.filler(&lookup).fill("", &mut service);
        self.filler(&lookup).check_service(&mut service);
        let mut service = canonical(service, &SERVICE, &self.report);
        paths::each_of_service(&mut service, &mut |path| {
            self.resolve(&paths::parent(file.text()), path)
        });
        Some(service)
    }
}
