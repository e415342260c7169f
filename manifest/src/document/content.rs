//! Versions and fingerprints that follow from the content of a manifest and of the files that it names.
//!
//! Both are stored, and another value updates sites. So they hash the fields as they are written, without defaults, and
//! the encoding must stay the same in all releases.

mod passwords;

use super::{Document, Errors};
use crate::{
    Kind, content_fields,
    deploy::stored,
    field::Problem,
    image_fields,
    path::{child, locate, quoted},
    yaml::{Content, Node},
};
use api::{
    json::Schema,
    v1::{self, document::Draft},
};
use model::{Key, State};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

const PLACEHOLDER: &str = "${content.version}";

/// A field that names a file or folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPath {
    /// The field, such as `spec.applications[0].image`.
    pub field: String,
    /// The path, relative to the manifest.
    pub text: String,
    /// The meaning of its files.
    pub role: PathRole,
}

/// The meaning of named files. The positions and names are those of [`v1::ManifestImage`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathRole {
    /// An application image, a chart or Kubernetes resources.
    Image {
        /// Position of its application; 0 in a task.
        application: u32,
        /// Name of its migration, or empty.
        migration: String,
        /// Name of its application; `None` in a task.
        name: Option<String>,
    },
    /// The content of a volume.
    Content {
        /// Position of its application; 0 in a task.
        application: u32,
        /// The volume, as in `volumes[0]`.
        key: String,
    },
    /// The icon of a package.
    Icon,
}

/// Replaces `${content.version}` in packages and deployments. `version_of` gets each such package with its position, and
/// returns [`Document::version_for`], or `None` if it lacks the files. `tenant` is the default tenant.
///
/// A manifest that gets no version returns that error when it is read.
pub fn fill_content_versions(
    documents: &mut [Document],
    tenant: &str,
    mut version_of: impl FnMut(usize, &Document) -> Option<String>,
) {
    // For each tenant and name: the versions from content, and the others.
    let mut versions = BTreeMap::<(String, String), [BTreeSet<String>; 2]>::new();
    for (position, package) in documents.iter_mut().enumerate() {
        if package.kind() != Some(Kind::Package) {
            continue;
        }
        if package.wants_content_version() {
            let remedy = "apply it with `muster apply -f` of this release, or write a version";
            let lacks_files =
                ("the version depends on files that the request lacks".into(), remedy);
            let version = version_of(position, package);
            package.set_version(version.ok_or(lacks_files));
        }
        let name = package.name().unwrap_or_default().to_owned();
        let own = versions.entry((package.tenant_or(tenant), name)).or_default();
        own[usize::from(!package.has_content_version)].extend(package.version().map(str::to_owned));
    }
    let deployments = documents.iter_mut().filter(|own| own.kind() == Some(Kind::Deployment));
    for deployment in deployments.filter(|own| own.wants_content_version()) {
        // Without the field, its absence is the error.
        let Some(package) = deployment.spec_text("package").map(str::to_owned) else { continue };
        let name = quoted(&package);
        let all = versions.get(&(deployment.tenant_or(tenant), package));
        let found = all.and_then(|all| all.iter().find(|versions| !versions.is_empty()));
        deployment.set_version(match Vec::from_iter(found.into_iter().flatten()).as_slice() {
            [version] => Ok((*version).clone()),
            [] => Err((
                format!("{PLACEHOLDER} needs the package {name} among these manifests"),
                "apply the package together with its deployment, or write a stored version",
            )),
            _ => Err((
                format!("these manifests have several versions of the package {name}"),
                "keep one of them, or write the version that is meant",
            )),
        });
    }
}

impl Document {
    fn spec_text(&self, key: &str) -> Option<&str> {
        self.tree.get("spec")?.get(key)?.text()
    }

    fn version(&self) -> Option<&str> {
        self.spec_text("version")
    }

    /// The tenant that it names, or else `default`.
    pub fn tenant_or(&self, default: &str) -> String {
        let named = self.tree.get("metadata").and_then(|metadata| metadata.get("tenant")?.text());
        named.unwrap_or(default).to_owned()
    }

    /// Whether its version is still `${content.version}`.
    pub fn wants_content_version(&self) -> bool {
        self.version() == Some(PLACEHOLDER)
    }

    /// The version that has replaced `${content.version}`.
    pub fn content_version(&self) -> Option<&str> {
        self.version().filter(|_| self.has_content_version)
    }

    fn set_version(&mut self, version: Result<String, (String, &str)>) {
        let position = locate(&self.tree, None, "spec.version").position;
        let version = version.unwrap_or_else(|(message, remedy)| {
            let (path, remedy) = ("spec.version".to_owned(), remedy.to_owned());
            self.syntax_error = Some(Problem { position, path, message, remedy });
            "0".to_owned()
        });
        if let Some(field) = self.tree.get_mut("spec").and_then(|spec| spec.get_mut("version")) {
            field.content = Content::Text(version);
        }
        self.has_content_version = true;
    }

    /// The fields that name files. `tenant` is the default tenant.
    ///
    /// # Errors
    /// If the manifest is invalid.
    pub fn named_paths(&self, schema: &Schema, tenant: &str) -> Result<Vec<NamedPath>, Errors> {
        let mut draft = self.draft(schema, tenant)?;
        let names: Vec<String> = match &draft.draft {
            Some(Draft::Package(own)) => {
                own.applications.iter().map(|own| own.name.clone()).collect()
            }
            _ => Vec::new(),
        };
        let mut all = Vec::new();
        for field in image_fields(&mut draft) {
            let (application, migration) = (field.application, field.migration);
            let name = names.get(application as usize).cloned();
            let role = PathRole::Image { application, migration, name };
            all.push(NamedPath { field: field.path, text: field.text.clone(), role });
        }
        for field in content_fields(&mut draft) {
            let role = PathRole::Content { application: field.application, key: field.key };
            all.push(NamedPath { field: field.path, text: field.volume.content.clone(), role });
        }
        all.retain(|named| named.text.starts_with(['.', '/']));
        all.extend(self.icon_path().map(|text| NamedPath {
            field: "spec.icon".to_owned(),
            text: text.to_owned(),
            role: PathRole::Icon,
        }));
        Ok(all)
    }

    /// The content version of a package. `files` has a digest for the field of each of its [`Self::named_paths`].
    pub fn version_for(&self, files: &BTreeMap<String, String>) -> String {
        // Labels and annotations of a stored version can change.
        format!("content-{:.12}", hex::encode(self.hash(&["spec"], files)))
    }

    /// Identifies its effect. `files` is as in [`Self::version_for`].
    pub fn fingerprint(&self, files: &BTreeMap<String, String>) -> model::Digest {
        let fields = ["kind", "metadata.name", "metadata.labels", "metadata.annotations", "spec"];
        model::Digest(self.hash(&fields, files))
    }

    fn hash(&self, fields: &[&str], files: &BTreeMap<String, String>) -> [u8; 32] {
        let (mut hash, none) = (Sha256::new(), Node::default());
        for field in fields {
            let node = field.split('.').try_fold(&self.tree, |node, key| node.get(key));
            add_node(&mut hash, node.unwrap_or(&none), field, files);
        }
        hash.finalize().into()
    }

    /// Gives the `draft` of a package whose content version is stored the applications and the catalog entry of that
    /// version, and returns `true`. Its tags may have moved since, and its files may be packed differently here.
    pub fn keep_stored(&self, state: &State, draft: &mut v1::Document) -> bool {
        let (true, Some(Draft::Package(package))) = (self.has_content_version, &mut draft.draft)
        else {
            return false;
        };
        let Ok(Key::Package(tenant, name, version)) =
            api::resource::parse("resource", &package.resource)
        else {
            return false;
        };
        let Some(own) = stored(state, &tenant, name.as_str(), &version) else { return false };
        (package.applications, package.catalog) = (own.applications, own.catalog);
        true
    }
}

fn add_text(hash: &mut Sha256, tag: u8, text: &str) {
    hash.update([tag]);
    hash.update((text.len() as u64).to_be_bytes());
    hash.update(text.as_bytes());
}

fn add_node(hash: &mut Sha256, node: &Node, path: &str, files: &BTreeMap<String, String>) {
    if let Some(digest) = files.get(path) {
        return add_text(hash, b'f', digest);
    }
    match &node.content {
        Content::Null | Content::Removed => add_text(hash, b'n', ""),
        Content::Text(text) => add_text(hash, b't', text),
        // `1.10` is not `1.1` where a string is meant, and not `"1.10"` among the values of a chart.
        Content::Plain(_, written) => add_text(hash, b'p', written),
        Content::List(items) => {
            add_text(hash, b'l', &items.len().to_string());
            for (index, item) in items.iter().enumerate() {
                add_node(hash, item, &format!("{path}[{index}]"), files);
            }
        }
        Content::Map(entries) => {
            let sorted: BTreeMap<_, _> = entries.iter().map(|(key, node)| (key, node)).collect();
            add_text(hash, b'm', &sorted.len().to_string());
            for (key, node) in sorted {
                add_text(hash, b'k', key);
                add_node(hash, node, &child(path, key), files);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{documents, tests::SCHEMA};

    const PACKAGE: &str = "apiVersion: muster/v1\nkind: Package\nmetadata: {name: shop}\nspec:\n  \
        version: ${content.version}\n  applications:\n  \
        - {name: web, version: 1.10, driver: container, numPartitions: 1, image: 'web:1'}\n";
    const DEPLOYMENT: &str = "apiVersion: muster/v1\nkind: Deployment\nmetadata: {name: shop}\n\
        spec:\n  package: shop\n  version: ${content.version}\n  targets: {clusters: [north]}\n";

    fn filled(texts: &[&str]) -> Vec<Document> {
        let file = |text: &&str| v1::ManifestFile { name: "f".into(), text: (*text).to_owned() };
        let mut all = documents(&Vec::from_iter(texts.iter().map(file))).unwrap();
        fill_content_versions(&mut all, "acme", |_, own| Some(own.version_for(&BTreeMap::new())));
        all
    }

    fn version(text: &str) -> String {
        filled(&[text])[0].content_version().unwrap().to_owned()
    }

    #[test]
    fn a_version_follows_from_the_spec_alone() {
        // Stored packages have this value.
        assert_eq!(version(PACKAGE), "content-d5a3839fcc4d");
        for (before, after, is_same) in [
            ("spec:", "# why\r\nspec:", true),
            ("name: web, version: 1.10", "version: 1.10,   name: \"web\"", true),
            ("{name: shop}", "{name: shop, labels: {a: b}}", true),
            ("1.10", "1.1", false),
            ("web:1", "web:2", false),
            ("numPartitions: 1", "numPartitions: 1, readinessProbe: null", false),
        ] {
            assert_eq!(
                version(&PACKAGE.replace(before, after)) == version(PACKAGE),
                is_same,
                "{after}"
            );
        }
    }

    #[test]
    fn a_deployment_gets_the_version_of_its_package() {
        let fixed = PACKAGE.replace(PLACEHOLDER, "'2'");
        for (packages, wanted) in
            [([PACKAGE, &fixed[..]], version(PACKAGE)), ([&fixed[..]; 2], "2".into())]
        {
            let all = filled(&[DEPLOYMENT, packages[0], packages[1]]);
            assert_eq!(all[0].content_version(), Some(wanted.as_str()));
            all[0].draft(&SCHEMA, "acme").unwrap();
        }
    }

    #[test]
    fn a_deployment_without_exactly_one_package_is_an_error_at_its_version() {
        let foreign = PACKAGE.replace("{name: shop}", "{name: shop, tenant: other}");
        let second = PACKAGE.replace("web:1", "web:2");
        for (texts, words) in [
            (&[DEPLOYMENT, &foreign[..]][..], "needs the package"),
            (&[DEPLOYMENT, PACKAGE, &second[..]][..], "several versions"),
        ] {
            let errors = filled(texts)[0].draft(&SCHEMA, "acme").unwrap_err();
            assert_eq!((errors[0].line, errors[0].field.as_str()), (6, "spec.version"));
            assert!(errors[0].message.contains(words), "{errors:?}");
        }
    }

    #[test]
    fn the_remedy_for_a_changed_version_names_the_placeholder() {
        let rejection = model::rejection::Code::PackageImmutable.reject("it is stored".to_owned());
        let fixed = PACKAGE.replace(PLACEHOLDER, "'2'");
        assert!(filled(&[&fixed])[0].locate(&rejection).remedy.contains(PLACEHOLDER));
    }

    #[test]
    fn compose_is_rejected_with_one_error_outside_a_source() {
        let text =
            DEPLOYMENT.replace("package: shop\n  version: ${content.version}", "compose: ./a");
        let errors = filled(&[&text])[0].draft(&SCHEMA, "acme").unwrap_err();
        assert_eq!((errors.len(), errors[0].field.as_str()), (1, "spec.compose"));
    }
}
