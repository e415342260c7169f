//! The places at which a draft names images, and the contents of volumes.

use api::v1::{self, document::Draft, object_spec::Spec};

/// A field that names an image.
pub struct ImageField<'a> {
    /// Position of its application; 0 in a task.
    pub application: u32,
    /// Name of its migration; empty for the image of an application or a task.
    pub migration: String,
    /// Its path in the manifest.
    pub path: String,
    /// The name, path or digest.
    pub text: &'a mut String,
}

/// The fields of a draft that name images.
pub fn image_fields(document: &mut v1::Document) -> Vec<ImageField<'_>> {
    match &mut document.draft {
        Some(Draft::Object(v1::ObjectDraft {
            spec: Some(v1::ObjectSpec { spec: Some(Spec::Task(task)) }),
            ..
        })) => {
            vec![ImageField {
                application: 0,
                migration: String::new(),
                path: "spec.image".to_owned(),
                text: &mut task.image,
            }]
        }
        Some(Draft::Package(package)) => {
            package.applications.iter_mut().zip(0..).flat_map(of_application).collect()
        }
        _ => Vec::new(),
    }
}

fn of_application(
    (own, application): (&mut v1::Application, u32),
) -> impl Iterator<Item = ImageField<'_>> {
    let migrations = own.process.as_ref().map_or(&[][..], |process| &process.migrations);
    own.artifacts.iter_mut().filter_map(move |(role, text)| {
        let (migration, inner) = match role.as_str() {
            "main" => (String::new(), String::new()),
            role => (
                role.to_owned(),
                format!(
                    ".migrations[{}]",
                    migrations.iter().position(|migration| migration.name == role)?
                ),
            ),
        };
        Some(ImageField {
            application,
            migration,
            path: format!("spec.applications[{application}]{inner}.image"),
            text,
        })
    })
}

/// The fields of a draft that name images for the pods of charts. They keep their names, and get their digests
/// appended. Their `migration` is a key such as `images[0]`, which no migration has as its name.
pub fn pod_image_fields(document: &mut v1::Document) -> Vec<ImageField<'_>> {
    let Some(Draft::Package(package)) = &mut document.draft else { return Vec::new() };
    let mut fields = Vec::new();
    for (own, application) in package.applications.iter_mut().zip(0..) {
        let chart = own.process.as_mut().and_then(|process| process.chart.as_mut());
        for (at, text) in chart.into_iter().flat_map(|chart| &mut chart.images).enumerate() {
            let migration = format!("images[{at}]");
            let path = format!("spec.applications[{application}].{migration}");
            fields.push(ImageField { application, migration, path, text });
        }
    }
    fields
}

/// Gives the name of an image for pods its digest. A name without a tag or a digest means `latest`.
pub fn pin_image(text: &mut String, digest: &str) {
    let name = text.split_once('@').map_or(text.as_str(), |(name, _)| name);
    let tag = if text.as_str() == model::without_tag(text) { ":latest" } else { "" };
    *text = format!("{name}{tag}@{digest}");
}

/// A volume that has a `content`.
pub struct ContentField<'a> {
    /// Position of its application; 0 in a task.
    pub application: u32,
    /// Its name in the field `migration` of a [`v1::ManifestImage`], such as `volumes[0]`. No migration has such a name.
    pub key: String,
    /// The path of `content` in the manifest.
    pub path: String,
    /// The volume.
    pub volume: &'a mut v1::Volume,
}

impl ContentField<'_> {
    /// The entry of a request that gives this field a digest. `file` is the name of a content that is a single file.
    pub fn given(
        &self,
        document: u32,
        (digest, size_bytes): (String, u64),
        file: Option<String>,
    ) -> v1::ManifestImage {
        let application = file.map(|sub_path| {
            let volumes = vec![v1::Volume { sub_path, ..Default::default() }];
            let process = Some(v1::Process { volumes, ..Default::default() });
            v1::Application { process, ..Default::default() }
        });
        let image = Some(v1::Image { digest, size_bytes, application, ..Default::default() });
        v1::ManifestImage {
            document,
            application: self.application,
            migration: self.key.clone(),
            image,
        }
    }

    /// Puts the image of [`Self::given`] into the volume.
    pub fn fill(&mut self, image: &v1::Image) {
        self.volume.content.clone_from(&image.digest);
        let process = image.application.as_ref().and_then(|own| own.process.as_ref());
        if let Some(file) = process.and_then(|process| process.volumes.first())
            && self.volume.sub_path.is_empty()
        {
            self.volume.sub_path.clone_from(&file.sub_path);
        }
    }
}

/// The volumes of a draft that have a `content`.
pub fn content_fields(document: &mut v1::Document) -> Vec<ContentField<'_>> {
    let processes = match &mut document.draft {
        Some(Draft::Object(v1::ObjectDraft {
            spec: Some(v1::ObjectSpec { spec: Some(Spec::Task(task)) }),
            ..
        })) => vec![(0, "spec".to_owned(), &mut task.process)],
        Some(Draft::Package(package)) => {
            let all = package.applications.iter_mut().zip(0..);
            all.map(|(own, at)| (at, format!("spec.applications[{at}]"), &mut own.process))
                .collect()
        }
        _ => Vec::new(),
    };
    let mut fields = Vec::new();
    for (application, above, process) in processes {
        let volumes = process.iter_mut().flat_map(|process| &mut process.volumes).enumerate();
        for (position, volume) in volumes.filter(|(_, volume)| !volume.content.is_empty()) {
            let key = format!("volumes[{position}]");
            let path = format!("{above}.{key}.content");
            fields.push(ContentField { application, key, path, volume });
        }
    }
    fields
}
