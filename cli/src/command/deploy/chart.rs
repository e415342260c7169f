//! The flags of `muster deploy` for Helm charts. They are written as for `helm install`.

use crate::{failure::Failure, parse};
use api::v1;
use manifest::chart::{Assignment, SetFlag, assignments, check_constraint, newest, scalar};
use serde_json::Value;
use std::{collections::BTreeMap, env, fs, io, path::PathBuf, time::Duration};

/// The place and the settings of a chart. Empty ones change nothing.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct ChartFlags {
    /// Version of the chart, or a constraint such as ^1.2 [default: the newest]
    #[arg(long, value_parser = |text: &str| check_constraint(text).map(|()| text.to_owned()))]
    version: Option<String>,
    /// Include pre-release versions
    #[arg(long)]
    devel: bool,
    /// URL of the chart's repository, which has index.yaml
    #[arg(long, value_name = "URL")]
    repo: Option<String>,
    /// File with values, or Compose file; - for standard input; repeat for more, and later files win
    #[arg(short = 'f', long = "values", visible_alias = "file", value_name = "FILE")]
    pub(super) values: Vec<String>,
    /// Values, such as image.tag=1.2,hosts={a,b}; repeat for more
    #[arg(long, value_name = "PATH=VALUE,..")]
    set: Vec<String>,
    /// Values as strings
    #[arg(long, value_name = "PATH=VALUE,..")]
    set_string: Vec<String>,
    /// Values in JSON
    #[arg(long, value_name = "PATH=JSON,..")]
    set_json: Vec<String>,
    /// Values read from files
    #[arg(long, value_name = "PATH=FILE,..")]
    set_file: Vec<String>,
    /// One literal string value
    #[arg(long, value_name = "PATH=VALUE", value_parser = parse::pair)]
    set_literal: Vec<(String, String)>,
    /// Value from a secret; repeat for more
    #[arg(long, value_name = "PATH=SECRET/KEY", value_parser = parse::env_secret)]
    set_secret: Vec<(String, (String, String))>,
    /// Name of the release [default: DEPLOYMENT-CHART, or their name if it is the same]
    #[arg(long, value_name = "NAME")]
    pub(super) release: Option<String>,
    /// Kubernetes namespace; it is created if it is missing [default: default]
    #[arg(short = 'n', long)]
    namespace: Option<String>,
    /// Label of the namespace; repeat for more
    #[arg(long, value_name = "K=V", value_parser = parse::pair)]
    namespace_label: Vec<(String, String)>,
    /// Annotation of the namespace; repeat for more
    #[arg(long, value_name = "K=V", value_parser = parse::pair)]
    namespace_annotation: Vec<(String, String)>,
    /// Timeout of a hook [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse::span)]
    hook_timeout: Option<Duration>,
    /// Install the chart again when its objects are changed on the cluster
    #[arg(long)]
    correct_drift: bool,
    /// Object that others may change or delete; repeat for more
    #[arg(long, value_name = "KIND/[NAMESPACE/]NAME", value_parser = ignored)]
    ignore_resource: Vec<v1::IgnoredResource>,
    /// Neither install nor update the CRDs in the chart's crds folders
    #[arg(long)]
    skip_crds: bool,
    /// Store the images of the chart's pods in the package, so that sites get them from muster; later deploys keep doing so
    #[arg(long)]
    pub(super) with_images: bool,
    /// Further image to store, such as one that only an operator names; repeat for more
    #[arg(long = "image", value_name = "IMAGE")]
    images: Vec<String>,
    // Both are always done.
    #[arg(long, hide = true)]
    create_namespace: bool,
    #[arg(short, long, hide = true)]
    install: bool,
}

impl ChartFlags {
    /// Adds the settings. A plain `--set` goes into `set`, where it may become a variable.
    pub(super) fn add_to(
        &self,
        mut settings: v1::ApplicationSettings,
    ) -> Result<v1::ApplicationSettings, Failure> {
        let secret =
            |(path, (name, key))| (path, v1::SecretRef { name, key, ..Default::default() });
        let mut chart = v1::Chart {
            secrets: self.set_secret.iter().cloned().map(secret).collect(),
            release: self.release.clone().unwrap_or_default(),
            namespace_labels: self.namespace_label.iter().cloned().collect(),
            namespace_annotations: self.namespace_annotation.iter().cloned().collect(),
            timeout_ms: self.hook_timeout.map_or(0, parse::ms),
            ignored_resources: self.ignore_resource.clone(),
            skip_crds: self.skip_crds,
            images: self.images.clone(),
            ..Default::default()
        };
        for (path, (value, is_typed)) in self.single_values()? {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            if is_typed && scalar(&text) == value && text.len() < 4_096 {
                settings.set.insert(path, text)
            } else {
                chart.set.insert(path, value.to_string())
            };
        }
        for path in &self.values {
            settings.values.push(values(path).map_err(|error| {
                let message = format!("--values {path}: {error}");
                Failure::usage(message, "name a readable YAML file with the values of the chart")
                    .at("values")
            })?);
        }
        (settings.namespace, settings.correct_drift) = (self.namespace.clone(), self.correct_drift);
        settings.chart = Some(chart).filter(|chart| *chart != v1::Chart::default());
        Ok(settings)
    }

    /// The values of all `--set` flags, in Helm's order. Each says whether it comes from `--set` itself.
    fn single_values(&self) -> Result<BTreeMap<String, (Value, bool)>, Failure> {
        let mut all = BTreeMap::new();
        let mut add = |Assignment { path, value }, is_typed| {
            let is_below = |other: &str| {
                other.strip_prefix(&path).is_some_and(|rest| rest.starts_with(['.', '[']))
            };
            all.retain(|other: &String, _| !is_below(other));
            all.insert(path, (value, is_typed));
        };
        for (name, flag, texts) in [
            ("set-json", SetFlag::Json, &self.set_json),
            ("set", SetFlag::Typed, &self.set),
            ("set-string", SetFlag::Text, &self.set_string),
            ("set-file", SetFlag::Text, &self.set_file),
        ] {
            let invalid = |why: String| {
                Failure::usage(format!("--{name} is not valid"), &why).at(name.replace('-', "_"))
            };
            for text in texts {
                for mut one in assignments(flag, text).map_err(invalid)? {
                    if name == "set-file" {
                        one.value = file_text(one.value.as_str().unwrap_or_default())
                            .map_err(invalid)?
                            .into();
                    }
                    add(one, name == "set");
                }
            }
        }
        for (path, text) in self.set_literal.iter().cloned() {
            add(Assignment { path, value: text.into() }, false);
        }
        Ok(all)
    }

    /// Says where a comma or braces in `--set` are not taken literally.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for all in self.set.iter().filter_map(|text| assignments(SetFlag::Typed, text).ok()) {
            let paths = all
                .iter()
                .map(|assignment| assignment.path.as_str())
                .collect::<Vec<_>>()
                .join(", ");
            if all.len() > 1 {
                warnings
                    .push(format!("--set has several values: {paths}; `\\,` is a literal comma"));
            }
            let lists = all.iter().filter(|assignment| assignment.value.is_array());
            warnings.extend(lists.map(|assignment| {
                format!("--set {} is a list; --set-literal keeps the braces", assignment.path)
            }));
        }
        warnings
    }

    fn constraint(&self) -> Option<&str> {
        self.version.as_deref().or(self.devel.then_some(">0.0.0-0"))
    }

    pub(super) fn has_repository(&self) -> bool {
        self.repo.is_some()
    }

    /// Whether a flag says where the chart is.
    pub(super) fn has_place(&self) -> bool {
        self.repo.is_some() || self.constraint().is_some()
    }

    /// The name of a chart that is not on this machine, as control nodes read it.
    pub(super) fn reference(&self, what: &str) -> Result<String, Failure> {
        let version =
            self.constraint().map(|constraint| format!(":{constraint}")).unwrap_or_default();
        let last = what.rsplit('/').next().unwrap_or_default();
        if !version.is_empty() && last.contains(':') {
            let message = format!("{what} already has a version");
            return Err(Failure::usage(message, "omit it, or omit --version").at("version"));
        }
        if what.starts_with("https://") || what.starts_with("http://") {
            let is_archive = what.contains(".tgz") || what.contains(".tar.gz");
            return Ok(format!("{what}{}", if is_archive { "" } else { &version }));
        }
        let alias = what.split_once('/').filter(|(_, name)| !name.contains('/'));
        let known = || alias.and_then(|(alias, name)| Some((helm_repository(alias)?, name)));
        let is_chart = self.has_place() || self.release.is_some();
        let has_settings =
            !self.values.is_empty() || !self.set.is_empty() || self.namespace.is_some();
        Ok(
            match self
                .repo
                .clone()
                .map(|url| (url, what))
                .or_else(|| known().filter(|_| is_chart || has_settings))
            {
                Some((url, name)) if url.starts_with("http") => {
                    format!("{}/{name}{version}", url.trim_end_matches('/'))
                }
                Some((url, name)) => format!(
                    "helm://{}/{name}{version}",
                    url.trim_start_matches("oci://").trim_end_matches('/')
                ),
                None if !last.contains(':')
                    && !what.starts_with("helm://")
                    && (is_chart || has_settings) =>
                {
                    format!("helm://{}{version}", what.trim_start_matches("oci://"))
                }
                None => format!("{what}{version}"),
            },
        )
    }

    /// Rejects `--version` for a file that has another one.
    pub(super) fn check_version(&self, what: &str, image: &v1::Image) -> Result<(), Failure> {
        let own = image.application.as_ref().map_or("", |application| &application.version);
        // The version of a pushed chart ends with its digest.
        let plain = own
            .rsplit_once('-')
            .filter(|(_, hash)| hash.len() == 8)
            .map_or(own, |(version, _)| version);
        match &self.version {
            Some(wanted)
                if wanted.replace('+', "-") != plain && newest([plain], wanted).is_none() =>
            {
                Err(Failure::usage(
                    format!("{what} has version {plain}, not {wanted}"),
                    "omit --version",
                )
                .at("version"))
            }
            _ => Ok(()),
        }
    }
}

/// The URL that `helm repo add` gave a name on this machine.
fn helm_repository(name: &str) -> Option<String> {
    let set = |variable| env::var_os(variable).filter(|path| !path.is_empty()).map(PathBuf::from);
    let folder = || {
        set("HELM_CONFIG_HOME").or_else(|| {
            Some(
                set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?.join("helm"),
            )
        })
    };
    let text = fs::read_to_string(
        set("HELM_REPOSITORY_CONFIG").or_else(|| Some(folder()?.join("repositories.yaml")))?,
    )
    .ok()?;
    let all = manifest::yaml::to_json(manifest::text::split(&text).first()?).ok()?;
    let found =
        all["repositories"].as_array()?.iter().find(|repository| repository["name"] == name)?;
    found["url"].as_str().map(str::to_owned)
}

fn file_text(path: &str) -> Result<String, String> {
    fs::read_to_string(path)
        .map_err(|error| format!("name a text file: {path} cannot be read: {error}"))
}

/// The contents of a values file.
fn values(path: &str) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = match path {
        "-" => io::copy(&mut io::stdin(), &mut bytes),
        path => fs::File::open(path).and_then(|mut file| io::copy(&mut file, &mut bytes)),
    };
    read.map_err(|error| error.to_string())?;
    let text =
        manifest::text::decode(&bytes).map_err(|line| format!("line {line} is not valid UTF-8"))?;
    manifest::chart::values(&text).map_err(|error| error.to_string())?;
    Ok(text)
}

fn ignored(text: &str) -> Result<v1::IgnoredResource, &'static str> {
    let (kind, namespace, name) = match text.split('/').collect::<Vec<_>>()[..] {
        [kind, name] => (kind, "", name),
        [kind, namespace, name] => (kind, namespace, name),
        _ => return Err("write it like ConfigMap/settings"),
    };
    Ok(v1::IgnoredResource {
        kind: kind.to_owned(),
        name: name.to_owned(),
        namespace: namespace.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_flags_win_as_with_helm() {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        let flags = ChartFlags {
            set: texts(&["a.b=1,c=False,d=1", "a=null"]),
            set_string: texts(&["d=2"]),
            set_json: texts(&["c=[1]"]),
            ..ChartFlags::default()
        };
        let settings = flags.add_to(v1::ApplicationSettings::default()).unwrap();
        assert_eq!(serde_json::json!(settings.set), serde_json::json!({"a": "null", "c": "false"}));
        assert_eq!(settings.chart.unwrap().set, [("d".to_owned(), r#""2""#.to_owned())].into());
    }

    #[test]
    fn version_and_repository_become_one_name() {
        let name = |what, repo: Option<&str>, version: Option<&str>| {
            ChartFlags {
                repo: repo.map(Into::into),
                version: version.map(Into::into),
                ..ChartFlags::default()
            }
            .reference(what)
        };
        assert_eq!(
            name("web", Some("https://example.com/c/"), Some("^1")).unwrap(),
            "https://example.com/c/web:^1"
        );
        assert_eq!(
            name("oci://example.com/web", None, Some("1.0.0")).unwrap(),
            "helm://example.com/web:1.0.0"
        );
        assert_eq!(name("web:1.0", None, None).unwrap(), "web:1.0");
        assert!(name("web:1.0", None, Some("2.0")).is_err());
    }
}
