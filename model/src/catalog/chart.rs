//! Settings of a Helm chart: its values, its release, and how that release ends.

use crate::{
    Application, Digest, DriverKind, Labels, Name, Process, Rejection, Value,
    decide::check::{self, CheckResult},
    limits::{
        ANNOTATIONS_MAX_BYTES, CHART_ITEMS_MAX, CHART_TIMEOUT_MAX_MS, CHART_VALUES_MAX_BYTES,
        LABELS_MAX, PATH_MAX_BYTES,
    },
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Begins the name of a workload's variable with a secret value of its chart. The value's path follows.
pub const CHART_SECRET: &str = "MUSTER_VALUE ";
/// Begins the name of a workload's variable that says `number` or `boolean` about a secret value of its chart. The
/// name of the variable with that secret follows.
pub const CHART_SECRET_TYPE: &str = "MUSTER_TYPE ";
/// Begins the name of an order's variable with the text for `${NAME}` in stored values. That name follows.
pub const CHART_PLACEHOLDER: &str = "MUSTER_FILL ";

/// The reason of a chart with a pod that runs another image than its package carries.
pub const OTHER_IMAGE: &str = "OTHER_IMAGE";
/// The reason of a chart whose pods do not get the images of their package from the agent.
pub const NO_MIRROR: &str = "NO_MIRROR";
/// The reasons of a chart that runs nevertheless.
pub const CHART_FLAWS: [&str; 3] = ["DRIFT", OTHER_IMAGE, NO_MIRROR];

/// Most images that a package carries for one chart. Each is an artifact of its application.
const IMAGES_MAX: usize = 90;
/// Longest name of a release, as Helm has it.
const RELEASE_MAX_BYTES: usize = 53;
/// Highest index of a list in a path, as Helm has it.
const INDEX_MAX: usize = 65_536;
/// Most steps of a path.
const STEPS_MAX: usize = 32;

/// Settings of a chart. A value in it is JSON, or the digest of an artifact with that JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ChartSpec {
    /// Objects of values; later ones win.
    pub values: Vec<String>,
    /// Single values by path. They win over `values`.
    pub set: BTreeMap<String, String>,
    /// Values of secrets by path.
    pub secrets: BTreeMap<String, SecretKey>,
    /// Name of the release; empty: that of deployment and application.
    pub release: String,
    /// Labels of the namespace.
    pub namespace_labels: Labels,
    /// Annotations of the namespace.
    pub namespace_annotations: BTreeMap<String, String>,
    /// Longest wait for a hook, in ms; 0: Helm's default.
    pub timeout_ms: u64,
    /// Objects that others may change or delete.
    pub ignored_resources: Vec<IgnoredResource>,
    /// Whether its `crds` folders are left out.
    pub skip_crds: crate::Added<1734, bool>,
    /// The images that its package carries for its pods, each as `NAME[:TAG]@DIGEST`.
    pub images: crate::Added<1737, Vec<String>>,
}

/// A key of a secret.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SecretKey {
    /// Name of the secret.
    pub name: Name,
    /// Key within it.
    pub key: String,
}

/// Objects of a release that are not compared with its chart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IgnoredResource {
    /// Their kind, such as `ConfigMap`.
    pub kind: String,
    /// Their name.
    pub name: String,
    /// Their namespace; empty: any.
    pub namespace: String,
}

/// The end of a Helm release whose job is no longer to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ChartCleanup {
    /// Uninstall it.
    Uninstall {
        /// Whether its delete hooks are left out.
        skip_hooks: bool,
        /// Whether its volume claims are deleted too.
        delete_claims: bool,
    },
    /// Keep it, and end its pods.
    Suspend,
    /// Leave it as it is.
    Keep,
}

impl Default for ChartCleanup {
    fn default() -> Self {
        Self::Uninstall { skip_hooks: false, delete_claims: false }
    }
}

/// A step of the path of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathStep {
    /// A key of an object.
    Key(String),
    /// A position in a list.
    Index(usize),
}

/// Parses a path as Helm writes it, such as `hosts[0].name` or `labels.example\.com/team`.
pub fn value_path(text: &str) -> Option<Vec<PathStep>> {
    let (mut steps, mut key, mut letters) = (Vec::new(), String::new(), text.chars());
    // After `]` a key needs a dot before it.
    let mut is_closed = false;
    loop {
        let letter = letters.next();
        if matches!(letter, None | Some('.' | '[')) && !is_closed {
            steps
                .push(PathStep::Key(Some(std::mem::take(&mut key)).filter(|key| !key.is_empty())?));
        }
        match letter {
            None => break,
            Some('.') => is_closed = false,
            Some('[') => {
                let (digits, rest) = letters.as_str().split_once(']')?;
                steps.push(PathStep::Index(digits.parse().ok().filter(|at| *at <= INDEX_MAX)?));
                (letters, is_closed) = (rest.chars(), true);
            }
            Some(other) if is_closed || other.is_control() || "=,".contains(other) => return None,
            Some('\\') => key.push(letters.next()?),
            Some(other) => key.push(other),
        }
    }
    (steps.len() <= STEPS_MAX && text.len() <= PATH_MAX_BYTES).then_some(steps)
}

impl ChartSpec {
    /// All its values that are no secrets.
    pub fn documents(&self) -> impl Iterator<Item = &String> {
        self.values.iter().chain(self.set.values())
    }

    /// [`ChartSpec::documents`], to change them.
    pub fn documents_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.values.iter_mut().chain(self.set.values_mut())
    }

    /// The digests of its values in the content store.
    pub fn stored(&self) -> impl Iterator<Item = Digest> {
        self.documents().filter_map(|text| text.parse().ok())
    }

    /// The names and digests of the images for its pods.
    pub fn pod_images(&self) -> impl Iterator<Item = (&str, Digest)> {
        self.images.iter().filter_map(|text| pinned_image(text))
    }

    /// [`ChartSpec::pod_images`], each with a role that stays when its tag changes.
    pub(crate) fn image_roles(&self) -> impl Iterator<Item = (String, Digest)> {
        let mut counts = BTreeMap::<&str, usize>::new();
        self.pod_images().map(move |(name, digest)| {
            let repository = without_tag(name);
            let count = counts.entry(repository).or_default();
            *count += 1;
            (format!("@{repository}#{count}"), digest)
        })
    }

    /// Its secrets as variables, so that they reach hosts and restart jobs like all others.
    pub(crate) fn secret_variables(&self) -> impl Iterator<Item = (String, Value)> {
        self.secrets.iter().map(|(path, SecretKey { name, key })| {
            let (name, key) = (name.clone(), key.clone());
            let value =
                Value::SecretRef { name, key, file: false.into(), path: Default::default() };
            (format!("{CHART_SECRET}{path}"), value)
        })
    }
}

/// Splits `NAME[:TAG]@DIGEST`.
pub fn pinned_image(text: &str) -> Option<(&str, Digest)> {
    let (name, digest) = text.split_once('@')?;
    Some((name, digest.parse().ok()?))
}

/// The name of an image without its tag and digest.
pub fn without_tag(image: &str) -> &str {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}

/// Whether a name from [`crate::Workload::image_uses`] is that of an image for pods.
pub fn is_use_by_pods(name: &str) -> bool {
    name.matches(['/', '#', '@']).nth(1) == Some("@")
}

/// Whether a text can be the name of a pod or of its container.
pub fn is_pod_name(text: &str) -> bool {
    let is_inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
    text.len() <= 253 && text.starts_with(char::is_alphanumeric) && text.chars().all(is_inner)
}

impl Process {
    /// The images that it needs beside that of its program: the contents of volumes, and those of a chart's pods.
    pub fn further_images(&self) -> impl Iterator<Item = Digest> {
        self.contents().chain(self.chart.pod_images().map(|(_, digest)| digest))
    }

    /// Name and namespace of the Helm release that an application has in a deployment.
    pub fn release_of(&self, deployment: &str, application: &str) -> (String, String) {
        let mut name = match self.chart.release.as_str() {
            "" if deployment == application => application.to_owned(),
            "" => format!("{deployment}-{application}"),
            given => given.to_owned(),
        };
        name.truncate(RELEASE_MAX_BYTES);
        let namespace = if self.namespace.is_empty() { "default" } else { &self.namespace };
        (name.trim_end_matches('-').to_owned(), namespace.to_owned())
    }
}

/// Checks the chart settings of an application. `at` ends with a dot.
pub(crate) fn check(application: &Application, at: &str) -> CheckResult {
    let chart: &ChartSpec = &application.process.chart;
    let invalid = |part: &str, message: String| -> Rejection {
        Code::ProcessInvalid.reject(message).at(format!("{at}{part}"))
    };
    if *chart == ChartSpec::default() {
        return Ok(());
    }
    if application.driver != DriverKind::Helm {
        let driver = application.driver;
        return Err(invalid(
            "values",
            format!("these settings are for charts, not for driver {driver}"),
        ));
    }
    let is_release = chart.release.split('.').all(|part| Name::new(part).is_ok());
    if !chart.release.is_empty() && (!is_release || chart.release.len() > RELEASE_MAX_BYTES) {
        let message = format!(
            "{} is not a release name: up to {RELEASE_MAX_BYTES} lower-case letters, digits, '-' and '.'",
            check::shown(&chart.release)
        );
        return Err(invalid("release_name", message));
    }
    let mut paths = chart.set.keys().chain(chart.secrets.keys());
    if let Some(path) = paths.find(|path| value_path(path).is_none()) {
        let message =
            format!("{} is not the path of a value, such as hosts[0].name", check::shown(path));
        return Err(invalid("set", message));
    }
    if !chart.secrets.values().all(|secret| check::label_word(&secret.key)) {
        return Err(invalid("secret_values", "the key of a secret is not valid".to_owned()));
    }
    if let Some(digest) = chart
        .stored()
        .find(|digest| !application.artifacts.values().any(|artifact| artifact == digest))
    {
        return Err(invalid("values", format!("{digest} is not an artifact of the application")));
    }
    if chart
        .ignored_resources
        .iter()
        .any(|resource| resource.kind.is_empty() || resource.name.is_empty())
    {
        return Err(invalid("ignored_resources", "a resource needs a kind and a name".to_owned()));
    }
    check_images(application, &format!("{at}images"))?;
    check_sizes(chart, at)?;
    check::labels(&chart.namespace_labels, &format!("{at}namespace_labels"), LABELS_MAX)?;
    check::range(chart.timeout_ms, 0, CHART_TIMEOUT_MAX_MS, &format!("{at}timeout"))
}

fn check_images(application: &Application, field: &str) -> CheckResult {
    let images = &application.process.chart.images;
    if images.len() > IMAGES_MAX {
        return Err(check::too_many(field, images.len(), IMAGES_MAX));
    }
    let mut tags = BTreeMap::new();
    for text in images.iter() {
        let is_plain = text.len() <= PATH_MAX_BYTES && text.bytes().all(|c| c.is_ascii_graphic());
        let is_stored =
            |(_, pinned): &(&str, Digest)| application.artifacts.values().any(|a| a == pinned);
        let problem = match pinned_image(text).filter(|_| is_plain).filter(is_stored) {
            None => "is not the name of a stored image with its digest",
            Some((name, digest)) if name != without_tag(name) => {
                if *tags.entry(name).or_insert(digest) == digest {
                    continue;
                }
                "gives its tag a second digest"
            }
            Some(_) => continue,
        };
        let message = format!("{} {problem}", check::shown(text));
        return Err(Code::ProcessInvalid.reject(message).at(field));
    }
    Ok(())
}

fn check_sizes(chart: &ChartSpec, at: &str) -> CheckResult {
    for (part, number) in [
        ("values", chart.values.len()),
        ("set", chart.set.len()),
        ("secret_values", chart.secrets.len()),
        ("ignored_resources", chart.ignored_resources.len()),
    ] {
        if number > CHART_ITEMS_MAX {
            return Err(check::too_many(&format!("{at}{part}"), number, CHART_ITEMS_MAX));
        }
    }
    let ignored = chart
        .ignored_resources
        .iter()
        .flat_map(|resource| [&resource.kind, &resource.name, &resource.namespace]);
    let paths = chart.set.keys().chain(chart.secrets.keys());
    let bytes = chart.documents().chain(paths).chain(ignored).map(String::len).sum();
    if bytes > CHART_VALUES_MAX_BYTES {
        return Err(check::too_large(&format!("{at}values"), bytes, CHART_VALUES_MAX_BYTES));
    }
    let field = format!("{at}namespace_annotations");
    let bytes = chart.namespace_annotations.iter().map(|(key, text)| key.len() + text.len()).sum();
    if bytes > ANNOTATIONS_MAX_BYTES {
        return Err(check::too_large(&field, bytes, ANNOTATIONS_MAX_BYTES));
    }
    chart.namespace_annotations.keys().try_for_each(|key| check::label_key(key, &field))
}

#[cfg(test)]
mod tests {
    use super::{PathStep::*, *};

    #[test]
    fn image_keeps_its_role_when_its_tag_changes() {
        let digest = Digest([1; 32]);
        let images =
            ["shop:5000/web:1", "db", "shop:5000/web:2"].map(|name| format!("{name}@{digest}"));
        let chart = ChartSpec { images: images.to_vec().into(), ..ChartSpec::default() };
        let roles = Vec::from_iter(chart.image_roles().map(|(role, _)| role));
        assert_eq!(roles, ["@shop:5000/web#1", "@db#1", "@shop:5000/web#2"]);
        assert!(is_use_by_pods(&format!("shop/web{}", roles[0])));
        for other in ["shop/web", "shop/web/data@1", "shop/web#load", "~task/shop/web"] {
            assert!(!is_use_by_pods(other), "{other}");
        }
    }

    #[test]
    fn paths_are_read_as_helm_reads_them() {
        let key = |text: &str| Key(text.to_owned());
        assert_eq!(value_path("a-b.c__d").unwrap(), [key("a-b"), key("c__d")]);
        assert_eq!(value_path("a[0][2].b").unwrap(), [key("a"), Index(0), Index(2), key("b")]);
        assert_eq!(value_path(r"labels.a\.io/b").unwrap(), [key("labels"), key("a.io/b")]);
        for bad in
            ["", ".", "a.", "a..b", "[0]", "a[", "a[x]", "a[-1]", "a[0]b", "a[70000]", "a=b", "a\\"]
        {
            assert_eq!(value_path(bad), None, "{bad}");
        }
    }
}
