//! Makes a chart of Kubernetes resources.

use super::{Files, PackagedChart, packed};
use crate::container::CHART_PREREQUISITES;
use serde_json::json;
use std::{io, path::Path};

/// Renders each resource file, with values in place of `${NAME}`. It replaces within JSON texts, so a value stays
/// a text whatever it contains. Only fields that Kubernetes knows as numbers or booleans become such.
const TEMPLATE: &str = r#"{{- define "flatten" }}
{{- range $name, $value := .from }}
{{- $_ := set $.to (print $.prefix $name) $value }}
{{- if kindIs "map" $value }}
{{- range list "." "__" }}
{{- include "flatten" (dict "from" $value "to" $.to "prefix" (print $.prefix $name .)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- $values := dict }}
{{- include "flatten" (dict "from" .Values "to" $values "prefix" "") }}
{{- range $path, $_ := .Files.Glob "resources/*" }}
{{- $object := $.Files.Get $path | fromYaml }}
{{- $text := toJson $object }}
{{- $typed := "replicas|instances" }}
{{- if regexMatch "^([a-z]+/|.*[.]k8s[.]io/)?v[^/]*$" (toString $object.apiVersion) }}
{{- $typed = "replicas|m(?:in|ax)Replicas|parallelism|completions|backoffLimit|port|[a-z]+Port|number|runAs(?:User|Group|NonRoot)|fsGroup|[a-zA-Z]+(?:Seconds|Threshold|HistoryLimit)|max(?:Surge|Unavailable)|minAvailable|averageUtilization|suspend|hostNetwork|privileged|readOnly" }}
{{- end }}
{{- range $name, $value := $values }}
{{- $plain := kindIs "string" $value | ternary $value (toJson $value) }}
{{- if and (regexMatch "^(0|-?[1-9][0-9]*|true|false)$" $plain) (not (has $object.kind (list "ConfigMap" "Secret"))) }}
{{- $field := printf "\"(%s)\":\"%s\"" $typed (printf "${%s}" $name | regexQuoteMeta) }}
{{- $text = regexReplaceAll $field $text (print "\"${1}\":" $plain) }}
{{- end }}
{{- $json := toJson $plain | trimPrefix "\"" | trimSuffix "\"" | replace "$" "\\u0024" }}
{{- $text = replace (printf "${%s}" $name) $json $text }}
{{- end }}
---
{{ fromJson $text | toYaml }}
{{- end }}
"#;

impl PackagedChart {
    /// A chart that installs these resources, each given after its kind.
    ///
    /// # Errors
    /// If the name cannot be that of a folder.
    pub fn of_resources(name: &str, documents: &[(String, String)]) -> io::Result<Self> {
        if name.is_empty() {
            return Err(io::Error::other("its name has no letter or digit"));
        }
        let root = Path::new(name);
        let mut files = Files::from([(root.join("templates/resources.yaml"), TEMPLATE.into())]);
        for (at, (kind, document)) in documents.iter().enumerate() {
            let folder = match kind.as_str() {
                "CustomResourceDefinition" | "Namespace" => CHART_PREREQUISITES,
                _ => "resources",
            };
            files.insert(root.join(folder).join(format!("{at:04}.yaml")), document.clone().into());
        }
        let about = json!({ "apiVersion": "v2", "name": name, "version": "0.0.0" });
        files.insert(root.join("Chart.yaml"), about.to_string().into_bytes());
        Ok(Self { archive: packed(&files)?, metadata: about })
    }
}

/// A name for the resources at a path without links: that of the folder or file.
pub fn name_of_resources(path: &Path) -> String {
    let stem =
        path.file_stem().map(|stem| stem.to_string_lossy().to_lowercase()).unwrap_or_default();
    let name = stem.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    name.trim_matches('-').to_owned()
}
